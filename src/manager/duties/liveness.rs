//! Agent leases, tracked in the leader's memory and never in the log.
//!
//! A new leader gives every node a full lease, so a leader change never moves a task. Thousands of agents may take
//! longer than that to reconnect, so the grace period extends, up to a limit, while they keep arriving.
//!
//! Time does not count against a lease while the leader is starved of CPU, or while backpressure from the log stops
//! it from reading the agent's stream.
//!
//! Hundreds of simultaneous expiries suggest a problem with the network or the leader, and rescheduling everything
//! would add load. Only a limited number of nodes expire per lease period, longest silent first.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{
    sync::lock,
    time::{Clock, Mono},
};
use quorate_model::{NodeId, NodeStatus};
use quorate_state::State;

/// Maximum grace period of a new leader, in leases.
const MAX_LEASES: u32 = 6;
/// Nodes that may be counted as lost within one lease; in a large cluster, one in [`ONE_IN`].
const MAX_LOST: usize = 25;
/// See [`MAX_LOST`].
const ONE_IN: usize = 50;
/// Interval between checks for scheduling delays.
const TICK: Duration = Duration::from_millis(100);
/// Timer lateness that is considered normal.
const SLACK: Duration = Duration::from_millis(20);

/// The last contact with each agent in this term.
///
/// Times are measured from the start of the term and exclude process stalls.
#[derive(Debug)]
pub struct Liveness {
    clock: Clock,
    since: Mono,
    heard: Mutex<Contacts>,
}

#[derive(Debug, Default)]
struct Contacts {
    last: BTreeMap<NodeId, Duration>,
    /// Nodes whose streams are not being read, with a count of guards.
    unread: BTreeMap<NodeId, usize>,
    /// Nodes reported overdue within the last lease period, and when.
    lost: BTreeMap<NodeId, Duration>,
    /// The most recent first contact from any node in this term.
    arrival: Duration,
    /// The total duration of process stalls.
    late: Duration,
}

impl Contacts {
    /// The start of the node's current silence.
    fn silent_since(&self, node: NodeId, now: Duration) -> Duration {
        if self.unread.contains_key(&node) {
            return now;
        }
        self.last.get(&node).copied().unwrap_or_default()
    }
}

impl Contacts {
    /// Rate-limits `overdue`, which pairs each node with its silence. Returns the nodes to mark lost and the delay
    /// until more may be.
    fn lose(
        &mut self,
        mut overdue: Vec<(Duration, NodeId)>,
        now: Duration,
        lease: Duration,
        ready: usize,
    ) -> (Vec<NodeId>, Option<Duration>) {
        let most = MAX_LOST.max(ready / ONE_IN);
        self.lost.retain(|_, at| now.saturating_sub(*at) < lease);
        overdue.sort_unstable_by(|one, other| other.cmp(one));
        for (_, node) in &overdue {
            if self.lost.len() < most {
                self.lost.entry(*node).or_insert(now);
            }
        }
        let all = overdue.len();
        let lost: Vec<NodeId> =
            overdue.into_iter().map(|(_, node)| node).filter(|node| self.lost.contains_key(node)).collect();
        let oldest = self.lost.values().min().filter(|_| lost.len() < all);
        (lost, oldest.map(|at| lease.saturating_sub(now.saturating_sub(*at))))
    }
}

/// Suspends a node's lease until dropped.
#[derive(Debug)]
#[must_use]
pub struct Unread {
    liveness: Arc<Liveness>,
    node: NodeId,
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.liveness.heard(self.node);
        let unread = &mut lock(&self.liveness.heard).unread;
        match unread.get_mut(&self.node) {
            Some(others) if *others > 1 => *others -= 1,
            _ => drop(unread.remove(&self.node)),
        }
    }
}

/// The result of checking leases.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Silence {
    /// Ready nodes whose leases have expired and that may be marked lost now.
    pub overdue: Vec<NodeId>,
    /// How long until the next node may be overdue; `None` = no other node is ready.
    pub next: Option<Duration>,
}

impl Liveness {
    /// Starts tracking a new term.
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        Self { since: clock.monotonic(), clock, heard: Mutex::default() }
    }

    /// Measures process stalls for as long as it is polled.
    pub(super) async fn track_stalls(&self) -> Result<(), Infallible> {
        loop {
            let due = self.clock.monotonic().saturating_add(TICK + SLACK);
            self.clock.sleep(TICK).await;
            self.record_stall(self.clock.monotonic().since(due));
        }
    }

    /// Excludes a stall from all leases.
    fn record_stall(&self, late: Duration) {
        lock(&self.heard).late += late;
    }

    /// Time since the term began, excluding stalls.
    fn now(&self, heard: &Contacts) -> Duration {
        self.clock.monotonic().since(self.since).saturating_sub(heard.late)
    }

    /// Renews the node's lease.
    pub fn heard(&self, node: NodeId) {
        let mut heard = lock(&self.heard);
        let now = self.now(&heard);
        if heard.last.insert(node, now).is_none() {
            heard.arrival = now;
        }
    }

    /// Suspends the node's lease while its stream is not being read. Dropping the guard renews it.
    pub fn unread(self: &Arc<Self>, node: NodeId) -> Unread {
        *lock(&self.heard).unread.entry(node).or_default() += 1;
        Unread { liveness: self.clone(), node }
    }

    /// Time since the last contact with the node, or since the term began if there was none.
    #[must_use]
    pub fn quiet(&self, node: NodeId) -> Duration {
        let heard = lock(&self.heard);
        let now = self.now(&heard);
        now.saturating_sub(heard.silent_since(node, now))
    }

    /// Checks the lease of every ready node.
    #[must_use]
    pub fn silence(&self, view: &State) -> Silence {
        let lease = view.settings().node_lease;
        let mut heard = lock(&self.heard);
        let now = self.now(&heard);
        let grace_start = heard.arrival.min(lease * (MAX_LEASES - 1));
        let (mut overdue, mut next, mut ready) = (Vec::new(), None, 0_usize);
        for node in view.nodes().filter(|n| n.status == NodeStatus::Ready) {
            ready += 1;
            let quiet = now.saturating_sub(heard.silent_since(node.id, now).max(grace_start));
            if quiet >= lease {
                overdue.push((quiet, node.id));
            } else {
                next = sooner(next, Some(lease.saturating_sub(quiet)));
            }
        }
        let (overdue, more) = heard.lose(overdue, now, lease, ready);
        Silence { overdue, next: sooner(next, more) }
    }
}

fn sooner(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Timestamp;
    use quorate_model::Resources;
    use quorate_state::lab::Lab;

    #[test]
    fn no_node_is_judged_while_agents_still_come_to_a_new_leader() {
        let mut lab = Lab::new();
        let capacity = Resources { cpu_millis: 1000, memory_bytes: 1 << 30 };
        let nodes: Vec<NodeId> = (1..=20).map(|n| lab.node(n, capacity).unwrap()).collect();
        let (lease, clock) = (lab.state.settings().node_lease, Clock::manual(Timestamp::EPOCH));
        let liveness = Liveness::new(clock.clone());
        let overdue = nodes.iter().take(19).map(|node| {
            liveness.heard(*node);
            assert!(clock.advance(lease / 2));
            liveness.silence(&lab.state).overdue.len()
        });
        let (overdue, most) = (overdue.collect::<Vec<_>>(), 2 * MAX_LEASES as usize - 1);
        assert!(overdue[..most].iter().all(|count| *count == 0), "{overdue:?}");
        assert!(overdue[most..].iter().all(|count| *count > 0), "there is an end to it: {overdue:?}");
        // Once nobody arrives any more, one lease is enough.
        let liveness = Liveness::new(clock.clone());
        liveness.heard(nodes[0]);
        assert!(clock.advance(lease));
        assert_eq!(liveness.silence(&lab.state).overdue.len(), nodes.len());
    }

    #[test]
    fn leader_stalls_do_not_count_against_leases() {
        let mut lab = Lab::new();
        let node = lab.node(1, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
        let (lease, clock) = (lab.state.settings().node_lease, Clock::manual(Timestamp::EPOCH));
        let liveness = Liveness::new(clock.clone());
        liveness.heard(node);
        assert!(clock.advance(lease * 3));
        liveness.record_stall(lease * 3 - lease / 2);
        assert_eq!(liveness.quiet(node), lease / 2);
        assert_eq!(liveness.silence(&lab.state), Silence { overdue: vec![], next: Some(lease / 2) });
        assert!(clock.advance(lease / 2));
        assert_eq!(liveness.silence(&lab.state).overdue, [node]);
    }

    #[test]
    fn of_very_many_that_fall_silent_together_some_get_another_lease() {
        let mut lab = Lab::new();
        let capacity = Resources { cpu_millis: 1000, memory_bytes: 1 << 30 };
        let nodes: Vec<NodeId> = (1..=3 * MAX_LOST as u32).map(|n| lab.node(n, capacity).unwrap()).collect();
        let (lease, clock) = (lab.state.settings().node_lease, Clock::manual(Timestamp::EPOCH));
        let liveness = Liveness::new(clock.clone());
        let (long, brief) = nodes.split_at(10);
        nodes.iter().for_each(|node| liveness.heard(*node));
        assert!(clock.advance(lease / 10));
        brief.iter().for_each(|node| liveness.heard(*node));
        assert!(clock.advance(lease * 2));
        let first = liveness.silence(&lab.state);
        assert_eq!((first.overdue.len(), first.next), (MAX_LOST, Some(lease)));
        assert!(long.iter().all(|node| first.overdue.contains(node)), "the longest silent first");
        assert_eq!(liveness.silence(&lab.state), first, "to look again changes nothing");
        // All are heard again but one.
        assert!(clock.advance(lease / 2));
        nodes.iter().skip(1).for_each(|node| liveness.heard(*node));
        assert_eq!(liveness.silence(&lab.state).overdue, [nodes[0]]);
    }

    #[test]
    fn lease_is_suspended_while_the_stream_is_unread() {
        let mut lab = Lab::new();
        let node = lab.node(1, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
        let (lease, clock) = (lab.state.settings().node_lease, Clock::manual(Timestamp::EPOCH));
        let liveness = Arc::new(Liveness::new(clock.clone()));
        liveness.heard(node);
        let (one, other) = (liveness.unread(node), liveness.unread(node));
        assert!(clock.advance(lease * 3));
        drop(one);
        assert!(clock.advance(lease * 3));
        assert_eq!(liveness.silence(&lab.state), Silence { overdue: vec![], next: Some(lease) });
        drop(other);
        assert!(clock.advance(lease / 2));
        assert_eq!(liveness.quiet(node), lease / 2, "from then on it counts");
        assert!(clock.advance(lease / 2));
        assert_eq!(liveness.silence(&lab.state).overdue, [node]);
    }

    #[test]
    fn a_node_that_this_term_never_heard_is_unheard_since_the_term_began() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let liveness = Liveness::new(clock.clone());
        assert!(clock.advance(Duration::from_secs(3)));
        liveness.heard(NodeId(1));
        assert!(clock.advance(Duration::from_secs(1)));
        assert_eq!(liveness.quiet(NodeId(1)), Duration::from_secs(1));
        assert_eq!(liveness.quiet(NodeId(2)), Duration::from_secs(4));
    }
}
