//! Makes the node that had the data the standby, so that only the difference is sent.

use std::time::Duration;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Node, NodeStatus, RuntimeKind};
use quorate_state::{
    State,
    pb::VolumeRecord,
    volume::{
        self,
        groups::Group,
        standby::{Set, former, shutdown},
        transfers,
    },
};

use super::{Blocker, Next, Protected, placement::NODE_PATIENCE, release, room::Drawback};
use crate::volumes::{Moment, destination};

/// How long a full copy waits for a node that has shut down with the data. New writes have no copy meanwhile.
const REBOOT_PATIENCE: Duration = Duration::from_secs(60);

fn of_group<'a>(view: &'a State, group: &Group<'a>) -> Vec<&'a VolumeRecord> {
    group.volumes.iter().flat_map(|record| former::of(view, record.spec())).collect()
}

/// The former data of a group that has no write of its own.
pub(super) fn retired<'a>(view: &'a State, group: &Group<'a>) -> Set<'a> {
    Set { copies: of_group(view, group).into_iter().filter(|copy| former::is_retired(copy)).collect() }
}

fn has_just_changed(node: &Node, now: Timestamp) -> bool {
    now.since(node.status_since) < NODE_PATIENCE
}

impl<'a> Protected<'a, '_> {
    fn node_of(&self, copy: &VolumeRecord) -> Option<&'a Node> {
        volume::node(self.view, copy.home()?)
    }

    /// The creation of standby copies from former data, if a node that has some can take them now.
    pub(super) fn take_back(&self, sets: &[Set<'a>], at: Moment) -> Option<Next<'a>> {
        let (view, group) = (self.view, self.group);
        let mut candidates = of_group(view, group);
        // A new set would discard the unfinished one.
        let is_underway = |set: &Set<'a>| set.has_former_data() && self.suits(set, at);
        let is_busy = || group.names().any(|name| transfers::active(view, self.namespace, name).is_some());
        if candidates.is_empty() || sets.iter().any(is_underway) || is_busy() {
            return None;
        }
        candidates.sort_by_key(|copy| std::cmp::Reverse(copy.copied_ms));
        let mut nodes = candidates.into_iter().filter_map(|copy| self.node_of(copy));
        let node = nodes.find(|node| {
            self.is_wanted_back(node, sets) && former::can_reuse(view, group, node.name.as_str())
        })?;
        Some(self.create_on(node.name.as_str()))
    }

    fn is_wanted_back(&self, node: &Node, sets: &[Set<'a>]) -> bool {
        let name = node.name.as_str();
        let is_working =
            node.is_healthy() && !shutdown::is_announced(node) && !node.has_lost_runtime(RuntimeKind::Docker);
        if !is_working || !self.is_candidate(name) || sets.iter().any(|set| set.node() == name) {
            return false;
        }
        if !node.takes_tasks() {
            // The tasks cannot fail over to it, but it protects their data until another node has a copy.
            return sets.is_empty();
        }
        let own = self.drawback(node, None);
        let is_better = |other: &Node| {
            other.takes_tasks() && self.is_candidate(other.name.as_str()) && self.drawback(other, None) < own
        };
        let is_outranked = own != Drawback::None && self.view.nodes().any(|other| is_better(other));
        !is_outranked && destination::obstacle(self.view, self.group, node).is_none()
    }

    /// Holds back a full copy while a node with former data is likely to take it soon.
    pub(super) fn await_return(&self, at: Moment) -> Option<Next<'a>> {
        let is_expected = |node: &&Node| {
            let is_rebooting =
                shutdown::is_announced(node) && at.now.since(node.status_since) < REBOOT_PATIENCE;
            let is_near =
                if node.status == NodeStatus::Ready { has_just_changed(node, at.now) } else { is_rebooting };
            is_near && node.eligible && self.is_candidate(node.name.as_str())
        };
        let mut nodes = of_group(self.view, self.group).into_iter().filter_map(|copy| self.node_of(copy));
        let node = nodes.find(is_expected).filter(|_| !self.is_shutting_down())?;
        let why = format!(
            "waiting up to {} for node {} to return, which needs only the latest changes",
            format_duration(REBOOT_PATIENCE),
            node.name
        );
        Some(Next::Blocked(Blocker::NoNode { failed: None, why }))
    }

    /// Deletes the retired copies that [`Self::take_back`] will never use. Another copy must be complete.
    pub(super) fn release_retired(&self, at: Moment) -> Option<Next<'a>> {
        let may_be_used = |node: &Node| {
            let is_emptied = node.drain.as_ref().is_some_and(|drain| drain.move_volumes);
            let is_away =
                !node.takes_tasks() || shutdown::is_announced(node) || has_just_changed(node, at.now);
            is_away && !is_emptied
        };
        let mut unused = retired(self.view, self.group);
        unused.copies.retain(|copy| !self.node_of(copy).is_some_and(may_be_used));
        (!unused.copies.is_empty()).then(|| release(self.namespace, &[unused]))
    }
}
