//! Decides which hosts are worked on now: changes at once, failures after a back-off, and the rest in a slow rotation
//! that finds edits by others. The number of requests grows with the number of hosts only when something changes.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::{Backoff, Mono};

use super::plan::{Step, Work};

const FIRST_RETRY: Duration = Duration::from_secs(1);
/// For attempts that cost the provider nothing.
const LOCAL_RETRIES: Backoff = Backoff::doubling(FIRST_RETRY, Duration::from_secs(30));
/// The minimum time between two audits of one host.
const HOST_AUDIT_INTERVAL: Duration = Duration::from_secs(30);

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Nothing is left that the cluster can do.
    Done,
    /// The provider may be down, or limiting requests.
    Failed,
    /// It failed before any request to the provider.
    NotSent,
}

#[derive(Debug)]
struct Entry {
    work: Work,
    due: Mono,
    /// How the last attempt at this goal ended, or `Done` if the state says so.
    last: Option<Outcome>,
    is_running: bool,
    failures: u32,
}

impl Entry {
    fn new(work: Work, is_settled: bool, now: Mono) -> Self {
        // A route that is removed and deployed again keeps its records, since resolvers also cache their absence.
        let grace_seconds = if work.step == Step::Remove { work.ttl_seconds } else { 0 };
        let due = now.saturating_add(Duration::from_secs(grace_seconds.into()));
        Self { work, due, last: is_settled.then_some(Outcome::Done), is_running: false, failures: 0 }
    }

    fn has_goal_of(&self, work: &Work) -> bool {
        self.work.step == work.step
            && self.work.wanted == work.wanted
            && self.work.zone_revision == work.zone_revision
    }

    fn is_audit(&self) -> bool {
        self.last == Some(Outcome::Done)
    }

    fn is_retry(&self) -> bool {
        self.last == Some(Outcome::Failed)
    }
}

/// The back-off of a zone. Its failed hosts take turns, one at a time, until a change or a retry succeeds.
#[derive(Debug)]
struct Outage {
    retries: u32,
    /// `None` while a retry runs.
    next_retry: Option<Mono>,
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    hosts: BTreeMap<String, Entry>,
    /// By provider.
    next_audit: BTreeMap<String, Mono>,
    /// By zone.
    outages: BTreeMap<String, Outage>,
}

impl Schedule {
    /// Takes the current plan, and returns the work to start.
    pub(super) fn start(&mut self, plan: Vec<Work>, now: Mono) -> Vec<Work> {
        self.follow(plan, now);
        self.next_audit.retain(|_, at| *at > now);
        let mut running = BTreeMap::<String, usize>::new();
        for entry in self.hosts.values().filter(|entry| entry.is_running) {
            *running.entry(entry.work.stored.zone.clone()).or_default() += 1;
        }
        let mut due =
            Vec::from_iter(self.hosts.values_mut().filter(|entry| !entry.is_running && entry.due <= now));
        // Hosts that have visitors come before new ones.
        due.sort_by_key(|entry| {
            let is_new = !entry.is_audit() && entry.work.stored.addresses.is_empty();
            (entry.is_audit(), is_new, entry.due)
        });
        let mut started = Vec::new();
        for entry in due {
            let zone = &entry.work.stored.zone;
            let limits = entry.work.limits;
            let count = running.entry(zone.clone()).or_default();
            if *count >= limits.concurrency {
                continue;
            }
            if entry.is_audit() {
                if self.next_audit.contains_key(&entry.work.provider) {
                    continue;
                }
                self.next_audit
                    .insert(entry.work.provider.clone(), now.saturating_add(limits.audit_interval));
            } else if let Some(outage) = self.outages.get_mut(zone) {
                if entry.is_retry() {
                    if outage.next_retry.take_if(|at| *at <= now).is_none() {
                        continue;
                    }
                    outage.retries = outage.retries.saturating_add(1);
                } else if entry.last.is_none() {
                    // A failover must not inherit the long pauses of a host that fails for good.
                    outage.retries = 0;
                }
            }
            *count += 1;
            entry.is_running = true;
            started.push(entry.work.clone());
        }
        started
    }

    pub(super) fn finish(&mut self, host: &str, outcome: Outcome, now: Mono) {
        let Some(entry) = self.hosts.get_mut(host) else { return };
        let zone = &entry.work.stored.zone;
        let limits = entry.work.limits;
        if outcome == Outcome::Failed {
            let outage = self.outages.entry(zone.clone()).or_insert(Outage { retries: 0, next_retry: None });
            let pause = Backoff::doubling(FIRST_RETRY, limits.max_retry_interval).nominal(outage.retries);
            outage.next_retry = Some(now.saturating_add(pause));
        } else if entry.is_retry() || (entry.last.is_none() && outcome == Outcome::Done) {
            // An audit proves too little: a provider that refuses writes still allows reads.
            self.outages.remove(zone);
        }
        let pause = match outcome {
            Outcome::Done => HOST_AUDIT_INTERVAL.max(limits.audit_interval),
            Outcome::Failed => FIRST_RETRY,
            Outcome::NotSent => LOCAL_RETRIES.nominal(entry.failures),
        };
        entry.due = now.saturating_add(pause);
        entry.failures = if outcome == Outcome::Done { 0 } else { entry.failures.saturating_add(1) };
        entry.last = Some(outcome);
        entry.is_running = false;
    }

    /// A running entry keeps its work, so that two changes of one host never overlap.
    fn follow(&mut self, plan: Vec<Work>, now: Mono) {
        let mut old = std::mem::take(&mut self.hosts);
        for work in plan {
            let host = work.stored.host.clone();
            let entry = match old.remove(&host) {
                Some(entry) if entry.is_running => entry,
                Some(entry) if entry.has_goal_of(&work) => Entry { work, ..entry },
                // Even if the state agrees with the new goal: a failed attempt may have written part of the old one.
                Some(_) => Entry::new(work, false, now),
                None => {
                    let is_settled = work.is_done();
                    Entry::new(work, is_settled, now)
                }
            };
            self.hosts.insert(host, entry);
        }
        self.hosts.extend(old.into_iter().filter(|(_, entry)| entry.is_running));
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;
    use quorate_dns::Limits;
    use quorate_state::pb::DnsHost;

    use super::*;

    /// A host that is published at 192.0.2.1.
    fn work(host: &str, wanted: u8) -> Work {
        let zone = host.split_once('.').unwrap().1.into();
        let addresses = vec!["192.0.2.1".into()];
        Work {
            step: Step::Publish,
            wanted: [std::net::IpAddr::from([192, 0, 2, wanted])].into(),
            stored: DnsHost { host: host.into(), zone, addresses, ttl_seconds: 30, ..Default::default() },
            zone_revision: 1,
            provider: "rfc2136".into(),
            limits: Limits::OWN_SERVER,
            ttl_seconds: 30,
            node_addresses: Default::default(),
        }
    }

    fn started(schedule: &mut Schedule, plan: &[Work], now: Mono) -> Vec<String> {
        schedule.start(plan.to_vec(), now).into_iter().map(|work| work.stored.host).collect()
    }

    #[test]
    fn a_new_leader_starts_with_changes_then_audits_in_turn_and_removes_after_a_ttl() {
        let mut schedule = Schedule::default();
        let now = Clock::system().monotonic();
        let after = |seconds| now.saturating_add(Duration::from_secs(seconds));
        let plan =
            [work("a.z", 1), work("b.z", 1), work("c.z", 2), Work { step: Step::Remove, ..work("d.z", 1) }];
        assert_eq!(started(&mut schedule, &plan, now), ["c.z", "a.z"]);
        assert!(started(&mut schedule, &plan, after(9)).is_empty());
        assert_eq!(started(&mut schedule, &plan, after(10)), ["b.z"]);
        assert_eq!(started(&mut schedule, &plan, after(30)), ["d.z"]);
    }

    #[test]
    fn a_new_goal_waits_for_a_running_attempt_but_not_for_a_back_off() {
        let mut schedule = Schedule::default();
        let now = Clock::system().monotonic();
        assert_eq!(started(&mut schedule, &[work("a.z", 2)], now), ["a.z"]);
        assert!(started(&mut schedule, &[work("a.z", 1)], now).is_empty());
        schedule.finish("a.z", Outcome::Failed, now);
        assert!(started(&mut schedule, &[work("a.z", 2)], now).is_empty());
        assert_eq!(started(&mut schedule, &[work("a.z", 1)], now), ["a.z"]);
    }

    fn at_desec(host: &str, wanted: u8) -> Work {
        Work { provider: "desec".into(), limits: Limits::DESEC, ..work(host, wanted) }
    }

    /// Runs the plan for a day in which every attempt ends at once. Returns the number of attempts, and the time.
    fn run_a_day(schedule: &mut Schedule, plan: &[Work], outcome: Outcome) -> (usize, Mono) {
        let mut now = Clock::system().monotonic();
        let mut attempts = 0;
        for _ in 0..24 * 60 {
            now = now.saturating_add(Duration::from_mins(1));
            for host in started(schedule, plan, now) {
                schedule.finish(&host, outcome, now);
                attempts += 1;
            }
        }
        (attempts, now)
    }

    #[test]
    fn idle_zones_share_a_few_audits_and_a_change_does_not_wait() {
        let mut schedule = Schedule::default();
        let mut plan = Vec::from_iter((0..50).map(|i| at_desec(&format!("h{i}.zone{}", i % 5), 1)));
        let (attempts, now) = run_a_day(&mut schedule, &plan, Outcome::Done);
        assert_eq!(attempts, 48);
        plan[7] = at_desec("h7.zone2", 2);
        assert_eq!(started(&mut schedule, &plan, now), ["h7.zone2"]);
    }

    #[test]
    fn a_failing_zone_backs_off_as_a_whole_and_recovers_with_one_success() {
        let mut schedule = Schedule::default();
        let plan = Vec::from_iter((0..50).map(|i| at_desec(&format!("h{i}.z"), 2)));
        let (attempts, now) = run_a_day(&mut schedule, &plan, Outcome::Failed);
        assert!((140..200).contains(&attempts), "{attempts}");

        let later = now.saturating_add(Limits::DESEC.max_retry_interval);
        let [first] = started(&mut schedule, &plan, later).try_into().unwrap();
        schedule.finish(&first, Outcome::Done, later);
        assert_eq!(started(&mut schedule, &plan, later).len(), Limits::DESEC.concurrency);
    }

    #[test]
    fn a_failover_is_retried_soon_beside_a_host_that_fails_for_good() {
        let mut schedule = Schedule::default();
        let mut plan = vec![at_desec("refused.z", 2)];
        let (_, now) = run_a_day(&mut schedule, &plan, Outcome::Failed);
        plan.push(at_desec("shop.z", 2));
        let mut attempts = 0;
        for second in 0..10 {
            let now = now.saturating_add(Duration::from_secs(second));
            for host in started(&mut schedule, &plan, now) {
                schedule.finish(&host, Outcome::Failed, now);
                attempts += usize::from(host == "shop.z");
            }
        }
        assert!(attempts >= 2, "{attempts}");
    }

    #[test]
    fn a_stuck_zone_delays_no_other() {
        let mut schedule = Schedule::default();
        let now = Clock::system().monotonic();
        let mut plan = Vec::from_iter((0..100).map(|i| work(&format!("h{i}.stuck"), 2)));
        assert_eq!(started(&mut schedule, &plan, now).len(), Limits::OWN_SERVER.concurrency);
        plan.push(work("a.z", 2));
        assert_eq!(started(&mut schedule, &plan, now), ["a.z"]);
    }
}
