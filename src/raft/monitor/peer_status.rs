//! Peer status exchange (the `Greet` RPC).
//!
//! Once a second, managers exchange their wall clock, conditions and last step-down reason, and measure the
//! round trip. No disk is involved, so a manager with a hung disk still reports.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::sync::lock;
use quorate_base::time::Mono;
use quorate_base::{Clock, Timestamp};
use quorate_model::{Name, RaftId, Term};
use quorate_storage::LogStats;
use quorate_wire::raft as pb;

use crate::core::Core;
use crate::election::watchdog::{StepDown, StepDownReason};
use crate::monitor::clocks::ClockOffset;
use crate::monitor::conditions::{Conditions, Delays, network_problem, relevant_delay};
use crate::monitor::latency::{Latency, Samples, TimerUsage};
use crate::monitor::outcomes::Impairment;
use crate::node::Node;
use crate::read::confirm::is_quorum;
use crate::status::Metrics;
use crate::timing::{MAX_DELAY, MAX_FLUSH, Measured};
use crate::transport::repeat::Repeater;
use crate::types::Peer;

/// Interval between exchanges.
const INTERVAL: Duration = Duration::from_secs(1);
/// A peer that has not responded for this long has missed an exchange.
const OVERDUE: Duration = Duration::from_millis(1500);
/// How long a peer's conditions remain valid.
const CONDITIONS_CURRENT: Duration = Duration::from_secs(10);
/// Minimum interval at which a warning is logged again after its cause went away and returned.
const REMIND_RETURNED: Duration = Duration::from_secs(60);
/// Interval at which a persistent warning is logged again.
const REMIND: Duration = Duration::from_secs(3600);
/// How long a step-down or a rollback is reported.
pub(crate) const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// Local measurements and the status of each peer.
#[derive(Debug, Default)]
pub(crate) struct PeerStatuses {
    /// This machine's conditions, from the sampler.
    pub(crate) own: Conditions,
    flushes: Samples,
    /// The group commit count at the last sample.
    flushed: u64,
    others: BTreeMap<u64, PeerStatus>,
    /// When each warning was last logged.
    logged: BTreeMap<(String, Topic), Mono>,
}

#[derive(Debug, Default)]
struct PeerStatus {
    greetings: Arc<Repeater>,
    trips: Samples,
    recent_trips: Delays,
    /// What the peer reported about its machine, and when.
    conditions: Option<(Conditions, Mono)>,
    step_down: Option<StepDown>,
    commits_stalled: bool,
    /// Its configured zone; empty if it has none.
    zone: String,
}

impl PeerStatus {
    fn conditions(&self, now: Mono) -> Conditions {
        let current = self.conditions.filter(|(_, at)| now.since(*at) < CONDITIONS_CURRENT);
        current.map(|(conditions, _)| conditions).unwrap_or_default()
    }

    /// How late a message from the peer can be.
    fn delay(&self, now: Mono) -> Duration {
        self.recent_trips.estimate(now).max(self.conditions(now).scheduling_delay)
    }
}

/// What a notice is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// Excessive clock skew.
    Clock,
    /// A slow disk or network, a starved CPU, or fixed timers that are too short for them.
    Timers,
    /// The watchdog made a leader step down.
    StepDown,
    /// Another cluster has a member at this manager's address.
    Claimed,
    /// This manager, or another, went back in time.
    Rollback,
    /// A running manager has a blocked port, or does not keep up with the log.
    Availability,
}

/// A warning about a manager, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// The manager.
    pub manager: String,
    /// What it is about.
    pub topic: Topic,
    /// The problem and any remedy.
    pub message: String,
    /// How long ago it happened; `None` if it is ongoing.
    pub ago: Option<Duration>,
}

impl PeerStatuses {
    /// The measurements that timers follow.
    pub(crate) fn measured(&self, metrics: &Metrics, now: Mono) -> Measured {
        let delay_of = |id: u64| self.others.get(&id).map(|other| other.delay(now)).unwrap_or_default();
        let other_voters = metrics.membership_config.voter_ids().filter(|id| *id != metrics.id).map(delay_of);
        let leader = delay_of(metrics.vote.leader_id.voted_for);
        let flushes = self.others.values().map(|other| other.conditions(now).flush);
        Measured {
            delay: relevant_delay(self.own.scheduling_delay, leader, other_voters.collect()),
            own_flush: self.own.flush,
            slowest_flush: flushes.fold(self.own.flush, Duration::max),
        }
    }

    /// How late a message to or from any peer can be.
    pub(crate) fn longest_delay(&self, now: Mono) -> Duration {
        self.others.values().map(|other| other.delay(now)).fold(self.own.scheduling_delay, Duration::max)
    }

    /// Describes what is slow about member `id`. Slow links are reported for this node, which measured them.
    fn problems(&self, id: u64, metrics: &Metrics, now: Mono) -> Vec<String> {
        if id != metrics.id {
            return self.others.get(&id).map(|other| other.conditions(now).problems()).unwrap_or_default();
        }
        let links = self.others.iter().filter_map(|(id, other)| {
            let name = &metrics.membership_config.get_node(id)?.name;
            network_problem(name, other.recent_trips.recurring(now), [self.own, other.conditions(now)])
        });
        self.own.problems().into_iter().chain(links).collect()
    }

    /// Samples the flush latency. A hung flush is counted each time, because it would delay a vote.
    fn sample_flush(&mut self, log: &LogStats) {
        if log.groups != self.flushed || !log.flushing_for.is_zero() {
            self.flushed = log.groups;
            self.flushes.add(log.last_flush.max(log.flushing_for));
        }
    }
}

fn put_step_down(last: StepDown, now: Mono) -> pb::StepDown {
    let reason = match last.reason {
        StepDownReason::Flush => pb::Trouble::Flush,
        StepDownReason::Apply => pb::Trouble::Apply,
        StepDownReason::Stall => pb::Trouble::Stall,
        StepDownReason::Unreachable => pb::Trouble::Unreachable,
        StepDownReason::Commit => pb::Trouble::Commit,
    };
    pb::StepDown {
        term: last.term.0,
        trouble: reason.into(),
        count: last.count,
        ago_ms: u64::try_from(now.since(last.at).as_millis()).unwrap_or(u64::MAX),
    }
}

fn put_millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

fn get_conditions(reported: &pb::Greeting) -> Conditions {
    Conditions {
        flush: Duration::from_millis(reported.flush_ms.into()),
        flushing_for: Duration::from_millis(reported.flushing_ms.into()),
        longest_flush: Duration::from_millis(reported.longest_flush_ms.into()),
        scheduling_delay: Duration::from_millis(reported.scheduling_delay_ms.into()),
    }
}

/// Returns `None` for an unknown reason or an unrepresentable time.
fn get_step_down(reported: pb::StepDown, now: Mono) -> Option<StepDown> {
    let reason = match reported.trouble() {
        pb::Trouble::Unspecified => return None,
        pb::Trouble::Flush => StepDownReason::Flush,
        pb::Trouble::Apply => StepDownReason::Apply,
        pb::Trouble::Stall => StepDownReason::Stall,
        pb::Trouble::Unreachable => StepDownReason::Unreachable,
        pb::Trouble::Commit => StepDownReason::Commit,
    };
    let at = now.checked_sub(Duration::from_millis(reported.ago_ms))?;
    Some(StepDown { term: Term(reported.term), reason, count: reported.count, at })
}

impl Core {
    /// The status sent to peers.
    fn own_status(&self) -> pb::Greeting {
        let now = self.clock.monotonic();
        let step_down = *self.step_down.borrow();
        let own = lock(&self.peer_statuses).own;
        let leads = self.leadership.borrow().me;
        let impairment = *self.impairment.borrow();
        pb::Greeting {
            commits_stalled: leads && impairment == Some(Impairment::WritesStalled),
            probes: Some(self.probe_report()),
            zone: self.zone.clone().unwrap_or_default(),
            longest_flush_ms: put_millis(own.longest_flush),
            flush_ms: put_millis(own.flush),
            flushing_ms: put_millis(own.flushing_for),
            scheduling_delay_ms: put_millis(own.scheduling_delay),
            clock_ms: self.clock.now().as_millis(),
            step_down: step_down.map(|last| put_step_down(last, now)),
        }
    }

    /// Records a peer's status and returns ours.
    pub(crate) fn on_peer_status(&self, from: u64, greeting: Option<pb::Greeting>) -> pb::GreetResponse {
        let is_member = self.metrics().membership_config.get_node(&from).is_some();
        if let Some(reported) = greeting.filter(|_| is_member) {
            let now = self.clock.monotonic();
            lock(&self.peer_clocks).record_first(from, Timestamp::from_millis(reported.clock_ms), now);
            if let Some(last) = reported.step_down.and_then(|last| get_step_down(last, now)) {
                lock(&self.peer_statuses).others.entry(from).or_default().step_down = Some(last);
            }
            self.record_probe_report(from, reported.probes);
        }
        pb::GreetResponse { greeting: Some(self.own_status()) }
    }

    /// Exchanges status with all other members.
    async fn exchange_with_all(&self) {
        let metrics = self.metrics();
        let removed = self.removed.load(Ordering::Relaxed);
        let others: Vec<(&u64, &Peer)> =
            metrics.membership_config.nodes().filter(|(id, _)| **id != self.id && !removed).collect();
        let is_other = |id: u64| others.iter().any(|(other, _)| **other == id);
        lock(&self.peer_statuses).others.retain(|id, _| is_other(*id));
        lock(&self.peer_clocks).retain(is_other);
        for (id, _) in &others {
            let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == **id);
            lock(&self.peer_clocks).record_role(**id, is_voter);
        }
        let greet = async |(id, peer): &(&u64, &Peer)| {
            let greetings = lock(&self.peer_statuses).others.entry(**id).or_default().greetings.clone();
            // While the stream lasts, so does the connection that an earlier round has opened.
            let warm = async {
                if !greetings.is_streaming() {
                    self.peers.warm(&peer.addr, INTERVAL).await;
                }
            };
            futures::future::join(warm, self.exchange_status(&greetings, **id, peer)).await;
        };
        join_all(others.iter().map(greet)).await;
    }

    /// Has the ports probed while a member does not respond to its greetings.
    pub(super) fn doubt_ports_of_silent_members(&self) {
        let now = self.clock.monotonic();
        let is_silent = |other: &PeerStatus| other.conditions.is_none_or(|(_, at)| now.since(at) >= OVERDUE);
        let is_any_silent = lock(&self.peer_statuses).others.values().any(is_silent);
        if is_any_silent {
            self.doubt_ports();
        }
    }

    /// Exchanges status with one member. On failure its previous status is kept.
    async fn exchange_status(&self, greetings: &Repeater, id: u64, peer: &Peer) -> Option<()> {
        let addr = self.peers.locate(id, &peer.addr);
        let begun = self.clock.monotonic();
        let call =
            greetings.call(&self.peers, (id, &addr), pb::GreetRequest { greeting: Some(self.own_status()) });
        let response = tokio::time::timeout(self.read_timeout(), call).await.ok()?;
        let response = response.inspect_err(|status| self.peers.witness.check_rejection(status)).ok()?;
        let now = self.clock.monotonic();
        let mut reported = response.greeting?;
        self.record_probe_report(id, reported.probes.take());
        let took = now.since(begun);
        lock(&self.peer_clocks).record_response(id, Timestamp::from_millis(reported.clock_ms), took, now);
        let mut peer_statuses = lock(&self.peer_statuses);
        let known = peer_statuses.others.entry(id).or_default();
        known.trips.add(took);
        known.recent_trips.add(now, took);
        known.conditions = Some((get_conditions(&reported), now));
        if let Some(last) = reported.step_down.and_then(|last| get_step_down(last, now)) {
            known.step_down = Some(last);
        }
        known.commits_stalled = reported.commits_stalled;
        known.zone = reported.zone;
        Some(())
    }

    /// The round trip to the farthest member without the queues of a full link, but with the wait for a CPU.
    pub(crate) fn unloaded_round_trip(&self) -> Duration {
        let now = self.clock.monotonic();
        let statuses = lock(&self.peer_statuses);
        let trip =
            |other: &PeerStatus| other.recent_trips.shortest(now).max(other.conditions(now).scheduling_delay);
        statuses.others.values().map(trip).fold(statuses.own.scheduling_delay, Duration::max).min(MAX_DELAY)
    }

    /// What another member has recently reported about its machine.
    pub(crate) fn conditions_of(&self, id: u64) -> Conditions {
        let statuses = lock(&self.peer_statuses);
        statuses.others.get(&id).map(|other| other.conditions(self.clock.monotonic())).unwrap_or_default()
    }

    /// Whether the leader `id` has reported that its entries do not commit.
    pub(super) fn reports_stalled_commits(&self, id: u64) -> bool {
        lock(&self.peer_statuses).others.get(&id).is_some_and(|other| other.commits_stalled)
    }

    /// The zone of a member: the label of the node with its name, or else what it is configured with.
    pub(crate) fn zone_of(&self, id: u64, name: &str) -> Option<String> {
        let view = self.published.view();
        let node = Name::parse("name", name).ok().and_then(|name| view.node_named(&name));
        let configured = || match id == self.id {
            true => self.zone.clone(),
            false => lock(&self.peer_statuses).others.get(&id).map(|other| other.zone.clone()),
        };
        let label = node.and_then(|node| node.zone()).map(str::to_owned);
        label.or_else(configured).filter(|zone| !zone.is_empty())
    }

    /// How long a flush of another member takes, as far as timers allow for it.
    pub(crate) fn flush_time(&self, id: u64) -> Duration {
        self.conditions_of(id).flush.min(MAX_FLUSH)
    }

    /// The members with excessive skew, and their offsets from the median clock.
    pub(crate) fn skewed_clocks(&self) -> BTreeMap<u64, ClockOffset> {
        lock(&self.peer_clocks).skewed(self.id, self.clock.now(), self.clock.monotonic())
    }

    /// Converts an offset from our clock to one from the median clock.
    pub(crate) fn offset_from_median(&self, offset: ClockOffset) -> ClockOffset {
        offset.from(lock(&self.peer_clocks).median(self.clock.now(), self.clock.monotonic()))
    }

    /// Logs notices that are new or due for a reminder.
    fn report(&self, notices: Vec<Notice>) {
        let now = self.clock.monotonic();
        let mut peer_statuses = lock(&self.peer_statuses);
        let logged = &mut peer_statuses.logged;
        logged.retain(|(manager, topic), at| {
            let persists = notices.iter().any(|notice| notice.manager == *manager && notice.topic == *topic);
            now.since(*at) < if persists { REMIND } else { REMIND_RETURNED }
        });
        // The watchdog logs step-downs.
        for notice in notices.into_iter().filter(|notice| notice.topic != Topic::StepDown) {
            let Notice { manager, topic, message, .. } = notice;
            logged.entry((manager, topic)).or_insert_with_key(|(manager, _)| {
                tracing::warn!(manager, "{message}");
                now
            });
        }
    }
}

impl Node {
    /// The machine's `clock`, but showing the other managers' time while they contradict it.
    #[must_use]
    pub fn checked_clock(&self, clock: Clock) -> Clock {
        // Not the node itself: a clock that outlives it must not keep its store open.
        let peer_clocks = self.core.peer_clocks.clone();
        let timer = self.core.clock.clone();
        clock.corrected(move |own| lock(&peer_clocks).trusted(own, timer.monotonic()))
    }

    /// Whether the clocks of a quorum of voters show `time`.
    pub fn quorum_shows(&self, time: Timestamp) -> bool {
        let core = &self.core;
        let showing =
            lock(&core.peer_clocks).showing(time, core.id, core.clock.now(), core.clock.monotonic());
        is_quorum(core.metrics().membership_config.get_joint_config(), &showing)
    }

    /// How far the clocks of the other managers are ahead of this one's, by name.
    pub fn clock_offsets(&self) -> BTreeMap<String, ClockOffset> {
        let metrics = self.core.metrics();
        let now = self.core.clock.monotonic();
        let name = |id| metrics.membership_config.get_node(&id).map(|peer| peer.name.clone());
        let peer_clocks = lock(&self.core.peer_clocks);
        let offsets = peer_clocks.offsets(self.core.clock.now(), now);
        offsets.filter_map(|(id, offset)| Some((name(id)?, offset))).collect()
    }

    /// Measured latencies; `None` without peers or with too few samples.
    pub fn latency(&self) -> Option<Latency> {
        let metrics = self.core.metrics();
        let peer_statuses = lock(&self.core.peer_statuses);
        let trip =
            |(id, peer): (&u64, &Peer)| Some((peer_statuses.others.get(id)?.trips.p99()?, peer.name.clone()));
        let (round_trip, farthest) = metrics.membership_config.nodes().filter_map(trip).max()?;
        let flush = peer_statuses.flushes.p99().unwrap_or_default();
        Some(Latency { flush, round_trip, farthest })
    }

    /// The fraction of each timer that the measured latency uses.
    pub fn timer_usage(&self) -> Option<TimerUsage> {
        Some(self.latency()?.timer_usage(&self.timers()))
    }

    /// The last known watchdog step-down of each member.
    pub fn step_downs(&self) -> BTreeMap<RaftId, StepDown> {
        let own = self.core.step_down.borrow().map(|last| (RaftId(self.core.id), last));
        let peer_statuses = lock(&self.core.peer_statuses);
        let theirs =
            peer_statuses.others.iter().filter_map(|(id, other)| Some((RaftId(*id), other.step_down?)));
        theirs.chain(own).collect()
    }

    /// What is slow on each manager: its disk, its CPU or, on this one, the network.
    pub fn slowness(&self) -> Vec<Notice> {
        let core = &self.core;
        let metrics = core.metrics();
        let now = core.clock.monotonic();
        // Timers that adapt are never too short.
        let fixed = self.latency().filter(|_| !core.config.adaptive_timers);
        let too_short = fixed.and_then(|latency| latency.warning(&core.config.timers));
        let statuses = lock(&core.peer_statuses);
        let notice = |(id, peer): (&u64, &Peer)| {
            let mut problems = statuses.problems(*id, &metrics, now);
            if *id == core.id {
                problems.extend(too_short.clone());
            }
            let message = (!problems.is_empty()).then(|| problems.join("; "))?;
            Some(Notice { manager: peer.name.clone(), topic: Topic::Timers, message, ago: None })
        };
        metrics.membership_config.nodes().filter_map(notice).collect()
    }

    /// Current warnings: [slowness](Node::slowness), blocked ports, lag, clock skew, address conflicts, and
    /// step-downs in the last day.
    pub fn notices(&self) -> Vec<Notice> {
        let core = &self.core;
        let metrics = core.metrics();
        let now = core.clock.monotonic();
        let mut notices = self.slowness();
        notices.extend(core.blocked_port_notices());
        notices.extend(core.lag_notices());
        notices.extend(core.impairment_notice());
        notices.extend(core.claim_warning().map(|message| Notice {
            manager: core.peer.name.clone(),
            topic: Topic::Claimed,
            message,
            ago: None,
        }));
        notices.extend(core.rollback_notices());
        let step_downs = self.step_downs();
        let mut skewed = core.skewed_clocks();
        let overruled = lock(&core.peer_clocks).overruled(core.clock.now(), now);
        if let Some(offset) = overruled {
            skewed.remove(&core.id);
            notices.push(Notice {
                manager: core.peer.name.clone(),
                topic: Topic::Clock,
                message: format!("its clock is {offset} the others', so it uses their time; synchronize the clocks with NTP"),
                ago: None,
            });
        }
        for (id, Peer { name, .. }) in metrics.membership_config.nodes() {
            notices.extend(skewed.get(id).map(|offset| Notice {
                manager: name.clone(),
                topic: Topic::Clock,
                message: format!(
                    "its clock is {offset} the others': job delays and schedules may be wrong when it \
                     leads; synchronize it with NTP"
                ),
                ago: None,
            }));
            let last = step_downs.get(&RaftId(*id));
            notices.extend(last.filter(|last| now.since(last.at) < REMEMBERED).map(|last| Notice {
                manager: name.clone(),
                topic: Topic::StepDown,
                message: format!("gave up its leadership in term {}: {}", last.term, last.reason),
                ago: Some(now.since(last.at)),
            }));
        }
        notices
    }
}

/// Runs the periodic exchange.
pub(crate) async fn run(node: Node) -> Result<(), Infallible> {
    let core = &node.core;
    let mut step_down = node.step_down();
    loop {
        let round = async {
            let cluster_time = node.view().now();
            lock(&core.peer_clocks).record_cluster_time(cluster_time, core.clock.monotonic());
            core.exchange_with_all().await;
            lock(&core.peer_statuses).sample_flush(&node.log_stats());
            core.report(node.notices());
            core.tick(INTERVAL).await;
        };
        tokio::select! {
            biased;
            // Report a step-down immediately. `core` keeps the sender alive.
            _ = step_down.changed() => {}
            () = round => {}
        }
    }
}

#[cfg(test)]
mod tests;
