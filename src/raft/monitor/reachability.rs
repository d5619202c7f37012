//! Which ports of each manager the others can connect to, and what follows from that. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::read::confirm::is_quorum;
use crate::types::Peer;

/// Consecutive failed probes after which a port counts as blocked. Fewer can be lost packets.
pub(crate) const BLOCKED_AFTER: u32 = 5;

/// A port that a leader must serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Api,
    Agent,
    Raft,
}

impl Port {
    pub(crate) const ALL: [Port; 3] = [Port::Api, Port::Agent, Port::Raft];

    /// The address that `peer` advertises for this port.
    pub(crate) fn address(self, peer: &Peer) -> &str {
        match self {
            Port::Api => &peer.api_addr,
            Port::Agent => &peer.agent_addr,
            Port::Raft => &peer.addr,
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Port::Api => "API",
            Port::Agent => "agent",
            Port::Raft => "Raft",
        })
    }
}

/// Lists ports of `peer` for a message.
pub(crate) fn describe(ports: &BTreeSet<Port>, peer: &Peer) -> String {
    let described: Vec<String> =
        ports.iter().map(|port| format!("{port} port {}", port.address(peer))).collect();
    described.join(", ")
}

/// One manager's consecutive failed probes, by member and port. Open ports have no entry.
pub(crate) type Report = BTreeMap<(u64, Port), u32>;

/// The current reports. A manager that is down or busy has none, and so abstains.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reachability {
    /// The voters; two sets during a membership change.
    pub(crate) configs: Vec<BTreeSet<u64>>,
    pub(crate) reports: BTreeMap<u64, Report>,
}

impl Reachability {
    fn voters(&self) -> BTreeSet<u64> {
        self.configs.iter().flatten().copied().collect()
    }

    /// Forgets the failures at the ports of `id` beyond the last `max`, because it was not running at their time.
    pub(crate) fn limit_failures(&mut self, id: u64, max: u32) {
        let all = self.reports.values_mut().flatten();
        for (_, failures) in all.filter(|((member, _), _)| *member == id) {
            *failures = max.min(*failures);
        }
    }

    fn failures(&self, from: u64, to: u64, port: Port) -> u32 {
        self.reports.get(&from).and_then(|report| report.get(&(to, port))).copied().unwrap_or(0)
    }

    /// The ports of `id` at which most of the other reporting voters have failed at least `min` times.
    fn ports_with_failures(&self, id: u64, min: u32) -> BTreeSet<Port> {
        let mut witnesses = self.voters();
        witnesses.retain(|voter| *voter != id && self.reports.contains_key(voter));
        let most_fail = |port: &Port| {
            let failing = witnesses.iter().filter(|witness| self.failures(**witness, id, *port) >= min);
            failing.count() * 2 > witnesses.len()
        };
        Port::ALL.into_iter().filter(most_fail).collect()
    }

    /// The ports of `id` that are blocked for most of the others.
    pub(crate) fn blocked(&self, id: u64) -> BTreeSet<Port> {
        self.ports_with_failures(id, BLOCKED_AFTER)
    }

    /// The ports of `id` that are blocked, or may turn out to be.
    pub(crate) fn failing(&self, id: u64) -> BTreeSet<Port> {
        self.ports_with_failures(id, 1)
    }

    /// The ports of `to` that are blocked for `from`.
    pub(crate) fn blocked_for(&self, from: u64, to: u64) -> BTreeSet<Port> {
        Port::ALL.into_iter().filter(|port| self.failures(from, to, *port) >= BLOCKED_AFTER).collect()
    }

    /// The voters that can be elected and would serve better than `id`, whose `closed` ports do not work.
    ///
    /// Each has every open port of `id` and at least one more, so leadership cannot move in a circle. One failed
    /// probe counts against them, because a firewall rule reaches the machines one after the other.
    pub(crate) fn better_than(&self, id: u64, closed: &BTreeSet<Port>) -> BTreeSet<u64> {
        let mut voters = self.voters();
        voters.retain(|voter| {
            let failing = self.failing(*voter);
            let serves_more = failing.is_subset(closed) && failing != *closed;
            *voter != id && serves_more && self.reaches_quorum(*voter)
        });
        voters
    }

    fn reaches_quorum(&self, id: u64) -> bool {
        let mut reached = self.voters();
        reached.retain(|voter| self.failures(id, *voter, Port::Raft) == 0);
        self.reports.contains_key(&id) && is_quorum(&self.configs, &reached)
    }

    /// How many of the `healthy` members may fail, whichever they are, so that the rest can still elect a leader that clients and agents reach.
    pub(crate) fn tolerance(&self, healthy: &BTreeSet<u64>) -> usize {
        let healthy = &self.voters() & healthy;
        // A port that is blocked everywhere is closed between the managers on purpose.
        let closed =
            healthy.iter().map(|id| self.blocked(*id)).reduce(|all, one| &all & &one).unwrap_or_default();
        let can_serve =
            |id: &u64| self.blocked(*id).iter().all(|port| *port == Port::Raft || closed.contains(port));
        let serving: BTreeSet<u64> = healthy.iter().copied().filter(can_serve).collect();
        let mut survivors = BTreeSet::from([healthy]);
        let mut tolerated = 0;
        loop {
            survivors = survivors.iter().flat_map(without_one).collect();
            if survivors.is_empty() || !survivors.iter().all(|rest| self.can_elect(rest, &serving)) {
                return tolerated;
            }
            tolerated += 1;
        }
    }

    /// Whether one of `voters` that is `serving` is linked to a quorum of them. A link must work in both directions, because either
    /// end may have the longer log.
    fn can_elect(&self, voters: &BTreeSet<u64>, serving: &BTreeSet<u64>) -> bool {
        let reaches = |from, to| self.failures(from, to, Port::Raft) < BLOCKED_AFTER;
        voters.intersection(serving).any(|&leader| {
            let linked =
                voters.iter().copied().filter(|&other| reaches(leader, other) && reaches(other, leader));
            is_quorum(&self.configs, &linked.collect())
        })
    }
}

/// Every subset that lacks one member.
fn without_one(members: &BTreeSet<u64>) -> Vec<BTreeSet<u64>> {
    members.iter().map(|lost| members - &BTreeSet::from([*lost])).collect()
}

#[cfg(test)]
pub(crate) mod tests;
