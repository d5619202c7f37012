//! The lease under which a fenced task runs, and how the nodes of its standby copies extend it (ADR 0066).
//!
//! Agents, network daemons, the leader and the simulator all decide by this module. A moment is the `Duration` since some
//! origin of one machine's monotonic clock, so no two machines compare their times.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Covers clock drift and the time that a stop takes to be enforced.
const MARGIN: Duration = Duration::from_secs(5);
/// The longest grace period after a lapse under `survive`, by which the state machine waits for an agent before 0.5.0.
const SURVIVAL_GRACE: Duration = Duration::from_secs(5);
/// The one that agents give. It ends early enough for the margin to cover it and its enforcement.
const PROMPT_GRACE: Duration = Duration::from_secs(2);
/// By how much packets reach a briefly fenced task for longer than its node can be silent without being marked down.
const BRIEF_EXCESS: Duration = Duration::from_secs(1);
/// The kernel enforces that by itself, and the successor's container has yet to be created afterwards.
const BRIEF_MARGIN: Duration = Duration::from_millis(250);
/// The leader's [`fencing_delay`] for a briefly fenced task, which cannot write its synchronous disk any more (ADR 0079).
pub const BRIEF_DELAY: Duration = BRIEF_EXCESS.saturating_add(BRIEF_MARGIN);

/// How long a fenced task may run after its agent sent a heartbeat that the leader confirmed. Finding the successor of a
/// frozen leader can take more than one node lease.
#[must_use]
pub fn instance_lease(node_lease: Duration) -> Duration {
    node_lease.saturating_mul(3)
}

/// How long a task may run after it asked for a confirmation. It is the most that is left of a grant when the node is
/// marked down, so confirmations up to that moment delay no failover.
#[must_use]
pub fn extension(node_lease: Duration) -> Duration {
    instance_lease(node_lease).saturating_sub(node_lease)
}

/// The longest time from a lapse to SIGKILL, given the grace periods of the task's containers.
#[must_use]
pub fn lapse_grace(periods: impl Iterator<Item = Duration>, is_for_survival: bool) -> Duration {
    let longest = periods.max().unwrap_or_default();
    if is_for_survival { longest.min(SURVIVAL_GRACE) } else { longest }
}

/// The part of the [`lapse_grace`] that agents give.
#[must_use]
pub fn prompt_grace(periods: impl Iterator<Item = Duration>, is_for_survival: bool) -> Duration {
    let grace = lapse_grace(periods, is_for_survival);
    if is_for_survival { grace.min(PROMPT_GRACE) } else { grace }
}

/// The leader's [`fencing_delay`] for a task that only `survive` fences, if its agent gives the [`prompt_grace`].
#[must_use]
pub fn prompt_delay(node_lease: Duration) -> Duration {
    fencing_delay(node_lease, Duration::ZERO)
}

/// How long a successor waits after the task's node was marked down, and after the task was last confirmed.
#[must_use]
pub fn fencing_delay(node_lease: Duration, lapse_grace: Duration) -> Duration {
    extension(node_lease).saturating_add(lapse_grace).saturating_add(MARGIN)
}

/// How long a node starts no successor after it has confirmed a task.
#[must_use]
pub fn promised_span(node_lease: Duration, lapse_grace: Duration, is_brief: bool) -> Duration {
    if is_brief { node_lease.saturating_add(BRIEF_DELAY) } else { fencing_delay(node_lease, lapse_grace) }
}

/// The lease of one fenced task. Nodes are named by the numbers of their IDs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstanceLease {
    /// When the leader's last grant ends.
    pub granted: Duration,
    /// The only other nodes on which a successor could start, as of that grant. `None` if it could start anywhere.
    pub successors: Option<BTreeSet<u32>>,
    /// When each one's last confirmation ends.
    pub confirmed: BTreeMap<u32, Duration>,
    /// Whether the task is cut off at [`Self::brief_deadline`], well before it must stop.
    pub is_brief: bool,
}

impl InstanceLease {
    /// When the task must begin to stop. `None` if nothing can succeed it.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        let Some(successors) = &self.successors else { return Some(self.granted) };
        let confirmations =
            successors.iter().map(|node| self.confirmed.get(node).copied().unwrap_or_default());
        Some(confirmations.min()?.max(self.granted))
    }

    /// When packets must no longer reach a briefly fenced task. `None` if nothing can succeed it.
    ///
    /// Unlike the lease, this resumes with the next grant or confirmation. A grant counts only if it names the task's
    /// successors, which it no longer does once a copy has been promoted.
    #[must_use]
    pub fn brief_deadline(&self, node_lease: Duration) -> Option<Duration> {
        let Some(successors) = &self.successors else { return Some(Duration::ZERO) };
        let span = node_lease.saturating_add(BRIEF_EXCESS);
        let shorten = |end: Duration, full_span: Duration| end.saturating_add(span).saturating_sub(full_span);
        let confirmations =
            successors.iter().map(|node| self.confirmed.get(node).copied().unwrap_or_default());
        let confirmed = shorten(confirmations.min()?, extension(node_lease));
        Some(confirmed.max(shorten(self.granted, instance_lease(node_lease))))
    }

    /// Whether the task must not run.
    #[must_use]
    pub fn is_lapsed(&self, now: Duration) -> bool {
        self.deadline().is_some_and(|deadline| now >= deadline)
    }

    /// Takes a leader's grant. A run that has outlived its lease gets none, because a grant is for the whole node, and this
    /// task may have been replaced.
    pub fn grant(
        &mut self,
        until: Duration,
        successors: Option<BTreeSet<u32>>,
        is_running: bool,
        now: Duration,
    ) {
        if !(is_running && self.is_lapsed(now)) {
            self.granted = self.granted.max(until);
            self.successors = successors;
        }
    }

    /// The nodes to ask now. There are none while the grant outlasts what they could give.
    #[must_use]
    pub fn nodes_to_ask(&self, node_lease: Duration, now: Duration) -> Vec<u32> {
        // A brief fence leaves time to miss only one grant, of which there are five in a node lease.
        let patience = if self.is_brief { node_lease * 3 / 10 } else { node_lease };
        let lacks_grant =
            now.saturating_add(instance_lease(node_lease)) > self.granted.saturating_add(patience);
        let is_due = lacks_grant && !self.is_lapsed(now);
        self.successors.iter().flatten().copied().filter(|_| is_due).collect()
    }

    /// Takes a confirmation. It counts from the request, so a delay or a replay gains nothing. It never revives a lease:
    /// after a lapse, a promotion may have been committed of which `node` has not heard.
    pub fn confirm(&mut self, node: u32, asked_at: Duration, node_lease: Duration, now: Duration) {
        if asked_at <= now && !self.is_lapsed(now) {
            let until = self.confirmed.entry(node).or_default();
            *until = asked_at.saturating_add(extension(node_lease)).max(*until);
        }
    }
}

/// What a node knows when it is asked to confirm another node's task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Witness {
    /// Whether it has been assigned a task of the same slot.
    pub has_successor: bool,
    /// Whether it has heard a leader within a node lease.
    pub has_leader: bool,
    /// Whether the asking node is down, as far as this one has heard.
    pub is_asker_down: bool,
    /// Whether the leader has reported that this node has no complete copy of any of the asker's data.
    pub lacks_complete_copy: bool,
    /// Whether the task is briefly fenced, and a synchronous disk of this node is still connected to the asker.
    pub receives_writes: bool,
}

impl Witness {
    /// Whether it confirms. If so, it must start no task of that slot for the [`fencing_delay`].
    ///
    /// A leader alone is no reason to refuse: when a quorum returns, the asker may be the last to find it.
    #[must_use]
    pub const fn confirms(self) -> bool {
        let is_worth_keeping = self.lacks_complete_copy || self.receives_writes;
        let is_failing_over = self.has_leader && self.is_asker_down && !is_worth_keeping;
        !self.has_successor && !is_failing_over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE_LEASE: Duration = secs(5);

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn granted(successors: Option<&[u32]>) -> InstanceLease {
        let mut lease = InstanceLease::default();
        lease.grant(secs(15), successors.map(|nodes| nodes.iter().copied().collect()), false, secs(0));
        lease
    }

    #[test]
    fn a_task_outlasts_its_grant_only_while_every_possible_successor_confirms() {
        assert_eq!(granted(Some(&[])).deadline(), None);
        for (successors, deadline) in
            [(None, 15), (Some(&[2][..]), 24), (Some(&[2, 3]), 22), (Some(&[2, 4]), 15)]
        {
            let mut lease = granted(successors);
            lease.confirm(2, secs(14), NODE_LEASE, secs(14));
            lease.confirm(3, secs(12), NODE_LEASE, secs(14));
            assert_eq!(lease.deadline(), Some(secs(deadline)), "{successors:?}");
        }
    }

    #[test]
    fn replayed_reordered_and_late_confirmations_gain_nothing() {
        let mut lease = granted(Some(&[2]));
        for (asked_at, now) in [(10, 11), (10, 19), (8, 19), (99, 19), (19, 20)] {
            lease.confirm(2, secs(asked_at), NODE_LEASE, secs(now));
            assert_eq!(lease.deadline(), Some(secs(20)), "asked at {asked_at}, received at {now}");
        }
    }

    #[test]
    fn nobody_is_asked_while_grants_arrive_or_after_a_lapse() {
        let asked = [5, 6, 15].map(|now| granted(Some(&[2])).nodes_to_ask(NODE_LEASE, secs(now)));
        assert_eq!(asked, [vec![], vec![2], vec![]]);
    }

    #[test]
    fn a_lapsed_run_must_end_before_a_grant_counts() {
        for is_running in [true, false] {
            let mut lease = granted(None);
            lease.grant(secs(75), Some(BTreeSet::new()), is_running, secs(60));
            assert_eq!(lease.is_lapsed(secs(60)), is_running);
        }
    }

    #[test]
    fn the_leader_waits_longer_than_the_agent_takes() {
        for lease in [3, 5, 600].map(secs) {
            assert!(lease + fencing_delay(lease, secs(10)) > instance_lease(lease) + secs(10));
            let killed = instance_lease(lease) + prompt_grace([secs(10)].into_iter(), true);
            assert!(lease + prompt_delay(lease) >= killed + secs(3));
        }
    }

    #[test]
    fn a_brief_fence_closes_before_any_successor_may_start() {
        let mut lease = InstanceLease { is_brief: true, ..granted(Some(&[2])) };
        assert_eq!(lease.brief_deadline(NODE_LEASE), Some(secs(6)));
        assert!(NODE_LEASE + BRIEF_DELAY > secs(6));
        assert_eq!([1, 2].map(|now| lease.nodes_to_ask(NODE_LEASE, secs(now))), [vec![], vec![2]]);

        lease.confirm(2, secs(4), NODE_LEASE, secs(5));
        assert_eq!(lease.brief_deadline(NODE_LEASE), Some(secs(10)));
        assert!(secs(4) + promised_span(NODE_LEASE, secs(2), true) > secs(10));

        lease.grant(secs(24), None, true, secs(9));
        assert_eq!(lease.brief_deadline(NODE_LEASE), Some(Duration::ZERO), "it was replaced");
        assert_eq!(granted(Some(&[])).brief_deadline(NODE_LEASE), None);
    }

    #[test]
    fn a_long_grace_period_does_not_delay_a_promised_failover() {
        let delay =
            |is_promised| fencing_delay(NODE_LEASE, lapse_grace([secs(120)].into_iter(), is_promised));
        assert_eq!([delay(true), delay(false)], [secs(20), secs(135)]);
    }
}
