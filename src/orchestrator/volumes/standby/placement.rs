//! Decides whether a standby copy stays on its node, and which node gets the next.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Node, NodeStatus};
use quorate_state::{
    pb::{StandbyCreate, volume_operation::Action},
    volume::{
        self, VolumeTransferKind,
        standby::{self, Set},
        transfers,
    },
};

use super::{Blocker, FailedCopy, Next, Protected, room::Drawback};
use crate::volumes::{Moment, destination, first_name};

/// How long the node of a copy may be down before another gets one. That is enough for its agent to restart.
pub(super) const NODE_PATIENCE: Duration = Duration::from_secs(10);
/// The pause between copies that fail before they are complete, once every node has had its turn.
const FAILED_NODE_RETRY: Duration = Duration::from_secs(300);

impl<'a> Protected<'a, '_> {
    /// The node that the options name, unless it has the volumes themselves.
    pub(super) fn wanted_node(&self) -> Option<&str> {
        Some(self.options.node.as_str()).filter(|name| !name.is_empty() && Some(*name) != self.group.node())
    }

    pub(super) fn is_candidate(&self, name: &str) -> bool {
        Some(name) != self.group.node() && self.wanted_node().is_none_or(|wanted| wanted == name)
    }

    /// Whether a set needs no replacement.
    pub(super) fn suits(&self, set: &Set<'_>, at: Moment) -> bool {
        let Some(node) = volume::node(self.view, set.node()) else { return false };
        let is_overdue = self.is_shutting_down() || at.now.since(node.status_since) >= NODE_PATIENCE;
        let is_lost = node.status == NodeStatus::Down && is_overdue;
        let is_allowed = node.drain.is_none() && destination::excluded(self.group, node).is_none();
        set.matches(self.group)
            && set.fault().is_none()
            && self.is_candidate(set.node())
            && is_allowed
            && !is_lost
    }

    /// Whether the tasks could fail over better to another node than to that of `set`. Until then, any copy is worth keeping.
    pub(super) fn is_outranked(&self, set: &Set<'_>, sets: &[Set<'_>], at: Moment) -> bool {
        let drawback = |set: &Set<'_>| {
            let node = volume::node(self.view, set.node());
            node.map_or(Drawback::NoRoom, |node| self.drawback(node, set.copies.first().copied()))
        };
        let own = drawback(set);
        if own == Drawback::None {
            return false;
        }
        let is_better = |node: &Node| {
            let name = node.name.as_str();
            // A copy that works is not given up for a node on which one has failed.
            let is_untried =
                !standby::failed_nodes(sets).contains(&name) && sets.iter().all(|one| one.node() != name);
            is_untried && self.is_candidate(name) && self.drawback(node, None) < own
        };
        let has_better_set = sets.iter().any(|other| self.suits(other, at) && drawback(other) < own);
        // Choosing runs trial placements, so the cheap test comes first.
        let has_better_node = || self.view.nodes().any(|node| node.takes_tasks() && is_better(node));
        has_better_set || (has_better_node() && self.choose(sets).is_ok_and(is_better))
    }

    /// Starts the replacement of `sets`, of which none suits.
    pub(super) fn create(&self, sets: &[Set<'_>], at: Moment) -> Next<'a> {
        let transfer = self.group.names().find_map(|name| transfers::active(self.view, self.namespace, name));
        if transfer.is_some_and(|one| one.kind() != VolumeTransferKind::Backup) {
            return Next::Rest;
        }
        if let Some(wait) = self.await_return(at) {
            return wait;
        }
        let fault = sets.iter().rev().find_map(|set| Some((set.node(), set.fault()?)));
        let failed =
            fault.map(|(node, fault)| FailedCopy { node: node.to_owned(), fault: fault.to_string() });
        let node = match self.choose(sets) {
            Ok(node) => node.name.as_str(),
            Err(why) => return Next::Blocked(Blocker::NoNode { failed, why }),
        };
        let is_fresh_failure = sets.last().is_some_and(|set| {
            let created = Timestamp::from_millis(set.copies.first().map_or(0, |copy| copy.created_ms));
            set.copied_ms().is_none() && at.now.since(created) < FAILED_NODE_RETRY
        });
        if let Some(failed) =
            failed.filter(|_| is_fresh_failure && standby::failed_nodes(sets).contains(&node))
        {
            return Next::Blocked(Blocker::CopyFailed(failed));
        }
        self.create_on(node)
    }

    pub(super) fn create_on(&self, node: &str) -> Next<'a> {
        Next::Propose(Box::new(Action::CreateStandby(StandbyCreate {
            namespace: self.namespace.to_owned(),
            name: first_name(self.group).to_owned(),
            node: node.to_owned(),
        })))
    }

    /// The best node for a new copy: one where none has failed, or longest ago, then one with the least
    /// [`Drawback`], and then one in another zone.
    pub(super) fn choose(&self, sets: &[Set<'_>]) -> Result<&'a Node, String> {
        let (view, group) = (self.view, self.group);
        if let Some(why) = self.unknown_node() {
            return Err(why);
        }
        let zone = group.node().and_then(|home| volume::node(view, home)?.label("zone"));
        let failed = standby::failed_nodes(sets);
        // A second disk on the node of a synchronous standby would fare no better.
        let paired = volume::disks::of_group(view, group).and_then(|pair| pair.standby.as_ref());
        let rank = |node: &Node| {
            let name =
                Some(node.name.as_str()).filter(|name| paired.is_none_or(|disk| disk.node != *name))?;
            // The node keeps trying by itself. Only a copy that has vanished is worth making there again.
            let is_failing =
                sets.iter().any(|set| set.node() == name && set.fault().is_some() && !set.is_lost());
            let recency = failed.iter().position(|one| *one == name).map_or(0, |position| position + 1);
            let shares_zone = zone.is_some() && node.label("zone") == zone;
            (self.is_candidate(name) && !is_failing)
                .then(|| (recency, self.drawback(node, None), shares_zone))
        };
        destination::choose(view, group, &destination::specs(group), rank)
            .map_err(|why| format!("no node can take a copy: {why}"))
    }

    pub(super) fn unknown_node(&self) -> Option<String> {
        let name = self.wanted_node().filter(|name| volume::node(self.view, name).is_none())?;
        Some(format!("there is no node {name}, which standby.node names"))
    }
}
