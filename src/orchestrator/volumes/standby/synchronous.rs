//! Keeps the standby of a group that is on a synchronous disk. The two nodes copy by themselves, so this only chooses them.
//!
//! A disk has one standby at a time. Replacing one therefore costs a full copy, and leaves the data without any until that ends.

use std::{slice, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{Node, NodeStatus, disk::SyncState};
use quorate_state::{
    pb::DiskPair,
    volume::{
        self,
        standby::{self, Set},
    },
};

use super::{Next, Obstacle, Protected, is_moving, release, room::Drawback};
use crate::volumes::{Moment, destination};

/// How long the node of a standby may be down before another gets one. That is enough for a reboot.
const RETURN_PATIENCE: Duration = Duration::from_secs(60);
/// How long a standby stays on a node that is drained for maintenance.
const DRAIN_PATIENCE: Duration = Duration::from_secs(600);
/// How long a node may be down while its standby still gets its writes. That is enough for an upgrade of its agent.
const AGENT_PATIENCE: Duration = Duration::from_secs(15);
/// The longest that writes wait for a standby that is lost: until the kernel notices, and the cluster has recorded it.
pub const STALL: Duration = Duration::from_secs(4);

/// Why the standby of a pair lacks writes, as a phrase that follows "its standby copy". `None` if it is in sync.
#[must_use]
pub fn shortfall(pair: &DiskPair) -> Option<String> {
    let standby = pair.standby.as_ref()?;
    let node = &standby.node;
    let error = pair.disks().find(|disk| !disk.error.is_empty());
    let cause = error.map(|disk| format!(" (on {}: {})", disk.node, disk.error)).unwrap_or_default();
    Some(match pair.state() {
        SyncState::InSync => return None,
        _ if standby.fault().is_damage() => {
            format!("on {node} {}, and is built anew{cause}", standby.fault().phrase())
        }
        SyncState::Syncing if pair.is_doubted => {
            format!(
                "on {node} is catching up, and is compared after an unclean stop: {}%{cause}",
                pair.percent
            )
        }
        SyncState::Stale if standby.is_preparing => format!("on {node} is being prepared{cause}"),
        SyncState::Syncing => format!("on {node} is catching up: {}%{cause}", pair.percent),
        SyncState::Stale | SyncState::Unspecified if pair.synced_ms > 0 => {
            format!("on {node} is stale, and gets no writes{cause}")
        }
        SyncState::Stale | SyncState::Unspecified => {
            format!("on {node} is incomplete, and not connected{cause}")
        }
    })
}

impl<'a> Protected<'a, '_> {
    /// The next step for an available group on this pair.
    pub(super) fn maintain_pair(&self, pair: &DiskPair, at: Moment) -> Next<'a> {
        let (view, group) = (self.view, self.group);
        let sets = standby::sets(view, group);
        // Such a disk takes room, and its fault bars its node from the next standby.
        let is_left_over = |set: &&Set<'_>| {
            set.is_synchronous() && !set.is_standby_of(pair) && set.is_expendable(Some(pair))
        };
        if let Some(left_over) = sets.iter().find(is_left_over) {
            return release(self.namespace, slice::from_ref(left_over));
        }
        let current = sets.iter().find(|set| set.is_standby_of(pair));
        if let Some(current) =
            current.filter(|set| self.keeps(set, &sets, at) && !self.is_out_of_reach(pair, at))
        {
            return self.tidy_beside(current, &sets, at);
        }
        // A primary that cannot be mounted may need its standby's data.
        if !pair.primary().is_mounted {
            return Next::Rest;
        }
        match self.create(&sets, at) {
            Next::Blocked(_) if current.is_some_and(|set| set.is_in_sync() && set.fault().is_none()) => {
                Next::Rest
            }
            replacement => replacement,
        }
    }

    /// Whether a standby has been unconnected for long, although both nodes are up.
    fn is_out_of_reach(&self, pair: &DiskPair, at: Moment) -> bool {
        let nodes = pair.disks().filter_map(|disk| volume::node(self.view, &disk.node));
        let link_changed = Timestamp::from_millis(pair.link_changed_ms.max(pair.synced_ms));
        let since = nodes.map(|node| node.status_since).fold(link_changed, Timestamp::max);
        let is_unconnected = pair.state() == SyncState::Stale && !pair.primary().is_connected;
        // Until then, the two do not try to connect.
        let is_prepared = !pair.is_on_trial && pair.standby.as_ref().is_some_and(|disk| !disk.is_preparing);
        is_unconnected && is_prepared && at.now.since(since.max(at.takeover)) >= RETURN_PATIENCE
    }

    /// Whether the standby stays where it is.
    fn keeps(&self, set: &Set<'_>, sets: &[Set<'_>], at: Moment) -> bool {
        let Some(node) = volume::node(self.view, set.node()) else { return false };
        let down_for = at.now.since(node.status_since.max(at.takeover));
        let is_lost = node.status == NodeStatus::Down && down_for >= RETURN_PATIENCE;
        let is_evacuated = node
            .drain
            .as_ref()
            .is_some_and(|drain| drain.move_volumes || at.now.since(drain.started_at) >= DRAIN_PATIENCE);
        let is_allowed = self.is_candidate(set.node()) && destination::excluded(self.group, node).is_none();
        let lacks_room = || {
            node.takes_tasks()
                && self.drawback(node, set.copies.first().copied()) == Drawback::NoRoom
                && self.is_outranked(set, sets, at)
        };
        is_allowed && set.fault().is_none() && !is_lost && !is_evacuated && !lacks_room()
    }

    /// Once the standby is in sync, any other copy is only older.
    fn tidy_beside(&self, current: &Set<'a>, sets: &[Set<'a>], at: Moment) -> Next<'a> {
        if !current.is_in_sync()
            || !current.is_available(self.view)
            || is_moving(self.view, self.namespace, self.group)
        {
            return Next::Rest;
        }
        let others: Vec<Set<'a>> =
            sets.iter().filter(|set| set.names() != current.names()).cloned().collect();
        if !others.is_empty() {
            return release(self.namespace, &others);
        }
        self.release_retired(at).or_else(|| self.spread_onto(current, at)).unwrap_or(Next::Rest)
    }

    /// A node that is down may only be restarting its agent. Its tasks serve meanwhile, and a promotion would stop them.
    pub(super) fn await_agent(&self, home: &Node, at: Moment) -> Result<(), Obstacle> {
        let pair = volume::disks::of_group(self.view, self.group).filter(|pair| !pair.is_released);
        let is_connected = pair.and_then(|pair| pair.standby.as_ref()).is_some_and(|disk| disk.is_connected);
        let is_recent = at.now.since(home.status_since) < AGENT_PATIENCE;
        if is_connected && is_recent { Err(Obstacle::AwaitsAgent) } else { Ok(()) }
    }
}
