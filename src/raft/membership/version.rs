//! Keeps managers that are too old out of the cluster, and finds the members that keep it below the version floor.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_model::{ClusterVersion, RaftId};

use crate::codec::get_member;
use crate::core::Core;
use crate::error::MembershipError;
use crate::membership::roster::Member;
use crate::node::Node;
use crate::types::Peer;

/// The names of the members that keep the cluster below [`ClusterVersion::FLOOR`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FloorBlockers {
    /// Those that run an older release.
    pub older: Vec<String>,
    /// Those that do not respond, and have not joined with a newer one.
    pub absent: Vec<String>,
    older_ids: BTreeSet<RaftId>,
}

impl Core {
    /// Refuses a manager that could not read what the cluster writes: it would stop at the first such entry.
    pub(crate) fn refuse_if_too_old(&self, peer: &Peer) -> Result<(), MembershipError> {
        let version = self.published.view().settings().version.0;
        let Peer { name, version: binary, supports, .. } = peer;
        if *supports >= version.max(ClusterVersion::FLOOR.0) {
            return Ok(());
        }
        tracing::warn!(name, binary, supports, version, "refused a manager that is too old");
        let name = name.clone();
        Err(match *supports < ClusterVersion::FLOOR.0 {
            true => MembershipError::BelowFloor { name },
            false => MembershipError::TooOld { name, binary: binary.clone(), supports: *supports, version },
        })
    }

    /// Whether another voter last joined with a release below the floor. Only such a manager can serve as the leader
    /// of a cluster that has one.
    pub(crate) fn has_voter_below_floor(&self) -> bool {
        let membership = self.membership();
        let mut others = membership.voter_ids().filter(|id| *id != self.id);
        // A member that has never joined has version 0.
        let is_older = |peer: &Peer| (1..ClusterVersion::FLOOR.0).contains(&peer.supports);
        others.any(|id| membership.get_node(&id).is_some_and(is_older))
    }
}

impl Node {
    /// Asks the members whose records are below the floor what they run. One that was just upgraded is about to correct
    /// its record, and does not count.
    pub async fn floor_blockers(&self) -> FloorBlockers {
        let core = &self.core;
        let membership = core.membership();
        let is_below = |peer: &Peer| peer.supports < ClusterVersion::FLOOR.0;
        let asked = membership.nodes().filter(|(id, peer)| **id != core.id && is_below(peer));
        let asked: Vec<_> = asked.map(|(id, peer)| running_as(core, *id, peer)).collect();
        let mut blockers = FloorBlockers::default();
        for (id, name, running) in join_all(asked).await {
            match running {
                None => blockers.absent.push(name),
                Some(peer) if is_below(&peer) => {
                    blockers.older.push(name);
                    blockers.older_ids.insert(id);
                }
                Some(_) => {}
            }
        }
        for names in [&mut blockers.older, &mut blockers.absent] {
            names.sort();
            names.dedup();
        }
        blockers
    }

    /// Transfers leadership to a voter that runs an older release, if this node leads and one keeps up. Returns whether it
    /// has done so.
    pub async fn hand_over_to_older(&self, blockers: &FloorBlockers) -> bool {
        let core = &self.core;
        // A removal of that voter ends first.
        let _one = core.changing.lock().await;
        let members = core.monitored_roster(core.silence()).members;
        let can_lead = |id: u64| {
            blockers.older_ids.contains(&RaftId(id)) && members.get(&id).is_some_and(Member::is_keeping_up)
        };
        let leads = core.leadership.borrow().me;
        leads && core.hand_over(|| core.best_voter(can_lead)).await
    }
}

/// The member's ID and name, and what it advertises if it responds.
async fn running_as(core: &Core, id: u64, listed: &Peer) -> (RaftId, String, Option<Peer>) {
    let addr = core.peers.address(id).unwrap_or_else(|| listed.addr.clone());
    let member = core.identify(&addr).await.and_then(|response| response.member);
    // After a restore, the manager there may still belong to the previous epoch.
    let running = member.map(get_member).filter(|(found, _)| *found == id).map(|(_, peer)| peer);
    (RaftId(id), listed.name.clone(), running)
}
