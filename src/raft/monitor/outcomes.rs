//! Judges a manager by outcomes: whether a leader's entries commit, and whether a follower applies them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_base::sync::lock;
use tokio::sync::watch;

use crate::core::Core;
use crate::monitor::peer_status::{Notice, Topic};
use crate::node::Node;
use crate::read::confirm::is_quorum;
use crate::status::Metrics;
use crate::types::LogId;

/// How long a follower may take to apply a committed entry, in a cluster of normal speed. A read waits no longer.
const LAGGING_AFTER: Duration = Duration::from_secs(2);
/// How long a manager may be without a leader. An election takes less.
const LEADERLESS_AFTER: Duration = Duration::from_secs(5);
/// How long a leader may commit nothing, in a cluster of normal speed. A better voter has taken over by then.
const WRITES_STALLED_AFTER: Duration = Duration::from_secs(5);
/// For how long a member counts as receiving after it has reported that. It covers repeated retransmissions.
const RECEIVING_FOR: Duration = Duration::from_secs(2);

/// Why a running manager should get no requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impairment {
    /// It does not apply what the leader commits.
    Lagging,
    /// It has had no leader for longer than an election takes.
    Leaderless,
    /// Its leader's writes do not commit.
    WritesStalled,
}

/// How long each outcome has been awaited. Time is counted in samples, so a pause of the process adds nothing.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    leaderless_for: Duration,
    /// The committed index that this follower has to apply next.
    awaited: u64,
    awaited_for: Duration,
    committed: u64,
    matched: BTreeMap<u64, u64>,
    commit_stalled_for: Duration,
}

impl Outcomes {
    fn sample_follower(&mut self, applied: u64, committed: u64, interval: Duration) {
        if applied >= self.awaited {
            self.awaited = committed;
            self.awaited_for = Duration::ZERO;
        } else {
            self.awaited_for += interval;
        }
    }

    /// A quorum that is receiving a large entry, or catching up, is slow but not stalled.
    fn sample_leader(&mut self, metrics: &Metrics, receiving: BTreeSet<u64>, interval: Duration) {
        let committed = index(metrics.cluster_committed);
        let replication = metrics.replication.iter().flatten();
        let matched: BTreeMap<u64, u64> = replication.map(|(id, matched)| (*id, index(*matched))).collect();
        let is_ahead = |id: &u64| matched.get(id).is_some_and(|now| *now > committed);
        let has_advanced = |id: &u64| matched.get(id) > self.matched.get(id);
        let mut advancing = receiving;
        advancing.extend(matched.keys().copied().filter(|id| is_ahead(id) || has_advanced(id)));
        let is_waiting = metrics.last_log_index.unwrap_or(0) > committed && committed == self.committed;
        let is_stalled = is_waiting && !is_quorum(metrics.membership_config.get_joint_config(), &advancing);
        self.commit_stalled_for =
            if is_stalled { self.commit_stalled_for + interval } else { Duration::ZERO };
        self.committed = committed;
        self.matched = matched;
    }
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

impl Core {
    /// Adds a sample that stands for `interval`, and publishes the impairment.
    pub(super) fn sample_outcomes(&self, interval: Duration) {
        let metrics = self.metrics();
        let leadership = self.leadership.borrow().clone();
        let applied = self.published.view().applied().index.0;
        let receiving = self.receiving_voters(RECEIVING_FOR);
        let impairment = {
            let mut outcomes = lock(&self.outcomes);
            match &leadership.leader {
                None => {
                    let leaderless_for = outcomes.leaderless_for + interval;
                    *outcomes = Outcomes { leaderless_for, ..Outcomes::default() };
                    (leaderless_for >= self.timing.extend(LEADERLESS_AFTER)).then_some(Impairment::Leaderless)
                }
                Some(_) if leadership.me => {
                    outcomes.leaderless_for = Duration::ZERO;
                    outcomes.sample_leader(&metrics, receiving, interval);
                    let is_stalled = outcomes.commit_stalled_for >= self.timing.extend(WRITES_STALLED_AFTER);
                    is_stalled.then_some(Impairment::WritesStalled)
                }
                Some(leader) => {
                    outcomes.leaderless_for = Duration::ZERO;
                    outcomes.commit_stalled_for = Duration::ZERO;
                    outcomes.sample_follower(applied, index(metrics.cluster_committed), interval);
                    let is_late = outcomes.awaited_for >= self.timing.extend(LAGGING_AFTER);
                    if is_late || self.peers.witness.finding().is_some() {
                        Some(Impairment::Lagging)
                    } else {
                        self.reports_stalled_commits(leader.id.0).then_some(Impairment::WritesStalled)
                    }
                }
            }
        };
        self.impairment.send_if_modified(|known| std::mem::replace(known, impairment) != impairment);
    }

    /// The voters at which fragments of entries have arrived `within` this time.
    fn receiving_voters(&self, within: Duration) -> BTreeSet<u64> {
        let now = self.clock.monotonic();
        let is_receiving = |id: &u64| self.peers.receiving_at(*id).is_some_and(|at| now.since(at) < within);
        self.membership().voter_ids().filter(is_receiving).collect()
    }

    /// How long this leader's entries have made no progress towards a quorum.
    pub(crate) fn commit_stalled_for(&self) -> Duration {
        lock(&self.outcomes).commit_stalled_for
    }

    /// Whether proposals wait behind a large entry that is on its way to a quorum.
    pub(crate) fn is_transferring(&self) -> bool {
        let limit = self.propose_timeout();
        self.commit_stalled_for() < limit && !self.receiving_voters(limit).is_empty()
    }

    pub(super) fn impairment_notice(&self) -> Option<Notice> {
        let impairment = (*self.impairment.borrow())?;
        let message = match impairment {
            // The rollback has a notice of its own, with the right remedy.
            Impairment::Lagging if self.peers.witness.finding().is_some() => return None,
            Impairment::Lagging => {
                "it does not apply what the leader commits, so it is not ready; check its disk, and whether large \
                 packets from the leader reach it"
            }
            Impairment::WritesStalled if self.leadership.borrow().me => {
                "it leads, but its writes do not commit, and no other voter could do better; check the managers' disks, \
                 and whether large packets pass between them"
            }
            Impairment::WritesStalled | Impairment::Leaderless => return None,
        };
        let manager = self.peer.name.clone();
        Some(Notice { manager, topic: Topic::Availability, message: message.to_owned(), ago: None })
    }
}

impl Node {
    /// Subscribes to the reason why this manager should get no requests, if there is one.
    pub fn impairment(&self) -> watch::Receiver<Option<Impairment>> {
        self.core.impairment.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(250);

    #[test]
    fn a_follower_lags_by_the_age_of_an_entry_and_not_by_their_number() {
        let mut stuck = Outcomes::default();
        let mut busy = Outcomes::default();
        for step in 0..9 {
            stuck.sample_follower(100, 101, STEP);
            busy.sample_follower(step * 1000, step * 1000 + 900, STEP);
        }
        assert_eq!((stuck.awaited_for, busy.awaited_for), (STEP * 8, Duration::ZERO));
    }
}
