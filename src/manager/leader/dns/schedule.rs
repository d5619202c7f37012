//! Decides which hosts are worked on now: changes at once, failures after a back-off, and the rest in a slow rotation
//! that finds edits by others and stays within providers' rate limits.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::{Backoff, Mono};

use super::plan::{Step, Work};

const MAX_RUNNING_PER_ZONE: usize = 16;
const RETRIES: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(30));
/// The minimum time between two audits of one host.
const HOST_AUDIT_INTERVAL: Duration = Duration::from_secs(30);
/// The minimum time between two audits in one zone.
const ZONE_AUDIT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Entry {
    work: Work,
    due: Mono,
    /// Whether the last attempt, or else the state, says that the work is done.
    is_settled: bool,
    is_running: bool,
    failures: u32,
}

impl Entry {
    fn new(work: Work, is_settled: bool, now: Mono) -> Self {
        // A route that is removed and deployed again keeps its records, since resolvers also cache their absence.
        let grace_seconds = if work.step == Step::Remove { work.ttl_seconds } else { 0 };
        let due = now.saturating_add(Duration::from_secs(grace_seconds.into()));
        Self { work, due, is_settled, is_running: false, failures: 0 }
    }

    fn has_goal_of(&self, work: &Work) -> bool {
        self.work.step == work.step
            && self.work.wanted == work.wanted
            && self.work.zone_revision == work.zone_revision
    }

    /// A conflict can last for good, so it is rechecked at the pace of audits.
    fn is_audit(&self) -> bool {
        self.is_settled || (self.failures > 0 && self.work.stored.conflict)
    }
}

#[derive(Debug, Default)]
pub(super) struct Schedule {
    hosts: BTreeMap<String, Entry>,
    /// By zone.
    next_audit: BTreeMap<String, Mono>,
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
            let count = running.entry(zone.clone()).or_default();
            if *count >= MAX_RUNNING_PER_ZONE || (entry.is_audit() && self.next_audit.contains_key(zone)) {
                continue;
            }
            if entry.is_audit() {
                self.next_audit.insert(zone.clone(), now.saturating_add(ZONE_AUDIT_INTERVAL));
            }
            *count += 1;
            entry.is_running = true;
            started.push(entry.work.clone());
        }
        started
    }

    pub(super) fn finish(&mut self, host: &str, succeeded: bool, now: Mono) {
        let Some(entry) = self.hosts.get_mut(host) else { return };
        let pause = if succeeded { HOST_AUDIT_INTERVAL } else { RETRIES.nominal(entry.failures) };
        entry.due = now.saturating_add(pause);
        entry.failures = if succeeded { 0 } else { entry.failures.saturating_add(1) };
        entry.is_settled = succeeded;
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
        schedule.finish("a.z", false, now);
        assert!(started(&mut schedule, &[work("a.z", 2)], now).is_empty());
        assert_eq!(started(&mut schedule, &[work("a.z", 1)], now), ["a.z"]);
    }

    #[test]
    fn a_stuck_zone_delays_no_other() {
        let mut schedule = Schedule::default();
        let now = Clock::system().monotonic();
        let mut plan = Vec::from_iter((0..100).map(|i| work(&format!("h{i}.stuck"), 2)));
        assert_eq!(started(&mut schedule, &plan, now).len(), MAX_RUNNING_PER_ZONE);
        plan.push(work("a.z", 2));
        assert_eq!(started(&mut schedule, &plan, now), ["a.z"]);
    }
}
