//! How fit a node is to hold an address, as a VRRP priority.
//!
//! Each standing has a band of priorities, and the holder is at the top of its band. So the address moves only to a node
//! of better standing, and stays on a poor one while there is no better.

use std::time::Duration;

use quorate_base::Mono;
use quorate_model::recorded::ports::{ClosedPort, REACHES_NO_TASK};

use crate::{Desired, Fault, Status};

const BAND: u8 = 50;
/// The difference between the priorities of standbys, by which one of them takes over first.
const RANK_STEP: u8 = 8;
const LAST_RANK: u8 = 5;
/// How long a standby and the holder can be without a leader before their maps count as stale. The holder is last, so
/// that the address stays where it is when the quorum is lost.
const STANDBY_PATIENCE: Duration = Duration::from_secs(5);
const HOLDER_PATIENCE: Duration = Duration::from_secs(20);
/// A standby rises this much later than the holder, for the same reason.
const RISE_DELAY: Duration = Duration::from_secs(5);

/// From worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    /// Its gateway or its hook fails.
    Broken,
    /// Its machine is shutting down.
    Stopping,
    /// It gets no map, so it may send requests to tasks that are gone.
    Stale,
    Drained,
    Serving,
}

impl Standing {
    const ALL: [Self; 5] = [Self::Broken, Self::Stopping, Self::Stale, Self::Drained, Self::Serving];

    pub(super) fn priority(self, holds: bool, rank: u8) -> u8 {
        let top = self as u8 * BAND + BAND - 1;
        if holds { top } else { top - 1 - rank.min(LAST_RANK) * RANK_STEP }
    }

    pub(super) fn of_priority(priority: u8) -> Option<Self> {
        Self::ALL.get(usize::from(priority / BAND)).copied()
    }
}

/// What a standing follows from.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub(super) holds: bool,
    pub(super) is_broken: bool,
    pub(super) is_stopping: bool,
    pub(super) is_drained: bool,
    pub(super) has_leader: bool,
}

/// Follows a node's standing over time.
#[derive(Debug)]
pub(super) struct Tracker {
    pub(super) current: Option<Standing>,
    last_leader: Option<Mono>,
    better_since: Option<Mono>,
}

impl Tracker {
    /// Continues from the standing that an earlier daemon left.
    pub(super) fn new(inherited: Option<Standing>, now: Mono) -> Self {
        let last_leader = (inherited > Some(Standing::Stale)).then_some(now);
        Self { current: inherited, last_leader, better_since: None }
    }

    /// Whether the node has been without a leader for longer than an election takes.
    pub(super) fn is_out_of_touch(&self, now: Mono) -> bool {
        self.last_leader.is_none_or(|at| now.since(at) >= STANDBY_PATIENCE)
    }

    pub(super) fn update(&mut self, facts: Facts, now: Mono) -> Standing {
        if facts.has_leader {
            self.last_leader = Some(now);
        }
        let patience = if facts.holds { HOLDER_PATIENCE } else { STANDBY_PATIENCE };
        let deserved = match facts {
            Facts { is_broken: true, .. } => Standing::Broken,
            Facts { is_stopping: true, .. } => Standing::Stopping,
            _ if self.last_leader.is_none_or(|at| now.since(at) >= patience) => Standing::Stale,
            Facts { is_drained: true, .. } => Standing::Drained,
            _ => Standing::Serving,
        };
        if let Some(current) = self.current.filter(|current| deserved > *current && !facts.holds)
            && now.since(*self.better_since.get_or_insert(now)) < RISE_DELAY
        {
            return current;
        }
        self.better_since = None;
        *self.current.insert(deserved)
    }
}

/// Why this node's gateway would fail visitors. The managers judge the same reports, but a node cannot wait for them.
pub(super) fn gateway_fault(desired: &Desired, status: &Status) -> Option<String> {
    let is_about_gateway = |warning: &&String| ClosedPort::parse(warning).is_some_and(|port| port.is_gateway);
    if let Some(fault) = status.problem.as_ref().or_else(|| status.warnings.iter().find(is_about_gateway)) {
        return Some(fault.clone());
    }
    let others =
        desired.map.peers.values().filter(|peer| !peer.down && peer.name != desired.node.name).count();
    let unreachable =
        status.tunnel_faults.values().filter(|fault| matches!(fault, Fault::Dead | Fault::Lossy)).count();
    if unreachable * 2 > others {
        return Some("its tunnels to most other nodes fail".to_owned());
    }
    // No other node could do worse. Tasks that are reached and fail would do so for every node.
    if status.traffic.reaches_no_task {
        return Some(REACHES_NO_TASK.to_owned());
    }
    // A single certificate can be missing because it is not issued yet, which is no fault of this node.
    let awaits_secrets = desired.tls.is_none() && !desired.has_gateway_secrets();
    awaits_secrets.then(|| "its gateway has not received its certificates".to_owned())
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;

    use super::*;

    #[test]
    fn only_a_better_standing_outranks_the_holder() {
        for holder in Standing::ALL {
            assert_eq!(Standing::of_priority(holder.priority(true, 0)), Some(holder));
            for standby in Standing::ALL {
                for rank in [0, 1, u8::MAX] {
                    let priority = standby.priority(false, rank);
                    assert_eq!(priority >= holder.priority(true, 3), standby > holder);
                    assert_eq!(Standing::of_priority(priority), Some(standby));
                }
            }
        }
    }

    /// The first second at which the standby is the better node. Each is without a leader during its range of seconds.
    fn first_move(holder_outage: std::ops::Range<u64>, standby_outage: std::ops::Range<u64>) -> Option<u64> {
        let start = Clock::system().monotonic();
        let mut holder = Tracker::new(Some(Standing::Serving), start);
        let mut standby = Tracker::new(Some(Standing::Serving), start);
        (0..100).find(|second| {
            let now = start.saturating_add(Duration::from_secs(*second));
            let of_holder =
                Facts { holds: true, has_leader: !holder_outage.contains(second), ..Facts::default() };
            let of_standby = Facts { has_leader: !standby_outage.contains(second), ..Facts::default() };
            standby.update(of_standby, now) > holder.update(of_holder, now)
        })
    }

    #[test]
    fn the_address_leaves_a_stale_node_but_stays_through_restarts_and_a_lost_quorum() {
        assert_eq!(first_move(0..10, 0..0), None, "the agent restarts");
        assert_eq!(first_move(0..63, 3..60), None, "the quorum is lost and returns");
        assert_eq!(first_move(0..100, 0..0), Some(20), "the agent stays away");
    }
}
