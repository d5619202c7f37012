//! Keeps leadership away from a manager whose ports are blocked.
//!
//! A leader dials its followers, so its heartbeats continue while no client, agent or manager can connect to it.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_base::time::Mono;

use crate::core::Core;
use crate::election::watchdog::{StepDownReason, step_down};
use crate::error::FatalError;
use crate::monitor::accept_queues;
use crate::monitor::port_probes::next_doubt;
use crate::monitor::reachability::{Reachability, describe};
use crate::node::Node;

/// The poll interval.
const INTERVAL: Duration = Duration::from_millis(100);
/// For how many probes the reports must agree. Right after a partition they still show its failures.
const CONFIRMING_PROBES: u32 = 3;
/// The pause between attempts while the ports stay blocked. A transfer that fails costs an election.
const COOLDOWN: Duration = Duration::from_secs(10);

/// What a leader knows at one moment.
#[derive(Debug)]
struct Evidence {
    reachability: Reachability,
    /// When the oldest of the peers' reports arrived.
    as_of: Mono,
    /// See [`accept_queues::overflows`].
    overflows: Option<u64>,
}

/// How long another voter must look better before it takes over.
#[derive(Debug, Clone, Copy)]
struct Patience {
    usual: Duration,
    /// While overload can explain the failed probes. A leader change would add to it.
    overloaded: Duration,
}

/// One episode of failing ports.
#[derive(Debug, Default)]
struct Episode {
    /// Since when another voter has looked better, and the overflow count at that time.
    suspicion: Option<(Mono, Option<u64>)>,
    attempted_at: Option<Mono>,
}

impl Episode {
    /// The voters to which leader `me` should hand over now, if any.
    fn successors(&mut self, me: u64, evidence: &Evidence, patience: Patience, now: Mono) -> BTreeSet<u64> {
        let reachability = &evidence.reachability;
        if reachability.better_than(me, &reachability.failing(me)).is_empty() {
            self.suspicion = None;
            return BTreeSet::new();
        }
        let (since, overflows) = *self.suspicion.get_or_insert((now, evidence.overflows));
        let wait = if evidence.overflows == overflows { patience.usual } else { patience.overloaded };
        let is_confirmed = evidence.as_of >= since.saturating_add(wait);
        let is_cooling_down = self.attempted_at.is_some_and(|at| now.since(at) < COOLDOWN);
        if !is_confirmed || is_cooling_down {
            return BTreeSet::new();
        }
        reachability.better_than(me, &reachability.blocked(me))
    }
}

impl Core {
    /// Whether this node should let another voter succeed the last leader, because its own ports are blocked or
    /// the cluster is below the version floor.
    pub(crate) fn defers_election(&self) -> bool {
        if self.has_voter_below_floor() {
            return true;
        }
        let reachability = self.reachability();
        let blocked = reachability.blocked(self.id);
        if blocked.is_empty() {
            return false;
        }
        let last_leader = self.metrics().current_leader;
        reachability.better_than(self.id, &blocked).into_iter().any(|voter| Some(voter) != last_leader)
    }
}

/// Runs until the node stops.
pub(crate) async fn watch(node: Node) -> Result<(), FatalError> {
    let core = &node.core;
    let mut episode = Episode::default();
    let mut doubts = core.doubts.subscribe();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let as_of = core.oldest_report();
        let reachability = core.reachability();
        if reachability.failing(core.id).is_empty() {
            episode = Episode::default();
            next_doubt(&mut doubts).await;
            continue;
        }
        let leadership = core.leadership.borrow().clone();
        let Some(as_of) = as_of.filter(|_| leadership.me) else {
            episode.suspicion = None;
            continue;
        };
        let evidence = Evidence { reachability, as_of, overflows: accept_queues::overflows() };
        let patience =
            Patience { usual: core.probe_retry() * CONFIRMING_PROBES, overloaded: core.config.stalled_after };
        let mut successors = episode.successors(core.id, &evidence, patience, core.clock.monotonic());
        let roster = core.monitored_roster(core.silence());
        successors.retain(|id| roster.can_succeed(*id, &evidence.reachability));
        if successors.is_empty() {
            continue;
        }
        let ports = describe(&evidence.reachability.blocked(core.id), &core.peer);
        let term = leadership.term;
        tracing::warn!(
            term = term.0,
            ports,
            "other managers cannot connect to the leader; transferring leadership"
        );
        step_down(&node, term, StepDownReason::Unreachable, |id| successors.contains(&id)).await;
        episode.attempted_at = Some(core.clock.monotonic());
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::*;
    use crate::monitor::reachability::tests::network;

    const BLOCKED: &str = "23>1:agr";
    const PATIENCE: Patience =
        Patience { usual: Duration::from_secs(1), overloaded: Duration::from_secs(10) };

    /// The seconds at which leader 1 hands over. `seen` gives the faults, the second of the oldest report and the
    /// overflow count.
    fn transfers(seen: impl Fn(u64) -> (&'static str, u64, u64)) -> Vec<u64> {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let at = |second| start.saturating_add(Duration::from_secs(second));
        let mut episode = Episode::default();
        let mut transfers = Vec::new();
        for second in 0..15 {
            let (faults, reported, overflows) = seen(second);
            let evidence = Evidence {
                reachability: network(3, faults),
                as_of: at(reported),
                overflows: Some(overflows),
            };
            if !episode.successors(1, &evidence, PATIENCE, at(second)).is_empty() {
                episode.attempted_at = Some(at(second));
                transfers.push(second);
            }
        }
        transfers
    }

    #[test]
    fn a_transfer_follows_the_confirmation_and_is_repeated_only_after_the_cooldown() {
        assert_eq!(transfers(|now| (BLOCKED, now, 7)), [1, 11]);
    }

    #[test]
    fn old_reports_and_passing_failures_confirm_nothing() {
        assert!(transfers(|_| (BLOCKED, 0, 0)).is_empty());
        assert!(transfers(|now| (if now.is_multiple_of(2) { BLOCKED } else { "" }, now, 0)).is_empty());
        assert!(transfers(|now| ("23>1:agr?", now, 0)).is_empty());
    }

    #[test]
    fn a_leader_whose_accept_queue_overflows_gets_more_time() {
        assert_eq!(transfers(|now| (BLOCKED, now, now)), [10]);
    }
}
