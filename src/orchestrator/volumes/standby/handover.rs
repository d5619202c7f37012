//! Takes data off a node whose agent is alive, but whose engine or link has failed.
//!
//! The agent can still send the last changes, so a move to the standby copy comes first: it loses no write. Only if that fails
//! is the copy promoted as it is.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Node, Task, proto::moment};
use quorate_state::volume::{
    self, VolumeTransferKind, VolumeTransferPhase,
    standby::{self, Set},
    transfers,
};

use super::{Next, Obstacle, Protected};
use crate::{
    slot::RUNTIME_PATIENCE,
    volumes::{Moment, destination, first_name},
};

/// How long the tasks stay down for a move that cannot begin. A machine without power costs as much.
const MOVE_START_LIMIT: Duration = Duration::from_secs(20);
/// How long a move that has begun may take.
const MOVE_LIMIT: Duration = Duration::from_secs(60);
/// The pause after a move that has failed.
const RETRY: Duration = Duration::from_secs(300);

impl<'a> Protected<'a, '_> {
    /// The step that is due if the group's tasks cannot run, or cannot be reached, on their node.
    pub(super) fn hand_over(&self, at: Moment) -> Option<Next<'a>> {
        let home = volume::node(self.view, self.group.node()?)?;
        let has_waited = |since: Timestamp| at.now.since(since) >= RUNTIME_PATIENCE.max(self.replace_after());
        let is_disabled = self.disabled_since(home).is_some_and(has_waited);
        if !self.is_automatic() || !(is_disabled || self.is_cut_off(home)) {
            return None;
        }
        let set = standby::promotable(self.view, self.group, first_name(self.group)).ok()?;
        if !set.is_behind(self.group) && self.can_move_onto(&set, at) {
            return Some(self.move_onto(&set, 0));
        }
        // Until the promotion is due, the usual updates go on and bring the newest writes.
        let promotion = is_disabled.then(|| self.fail_over(at))?;
        matches!(promotion, Next::Propose(_)).then_some(promotion)
    }

    /// Whether the copy is promoted for a dead engine. `None` while that keeps no task from running.
    pub(super) fn judge_lost_engine(&self, home: &Node, at: Moment) -> Option<Result<(), Obstacle>> {
        let since = self.disabled_since(home)?;
        let name = first_name(self.group);
        let moving = transfers::active(self.view, self.namespace, name);
        let began =
            moving.filter(|one| one.kind() == VolumeTransferKind::Move).and_then(|one| one.start_time);
        let due = match began {
            Some(began) => moment(&began).max(since).saturating_add(MOVE_LIMIT),
            None => since.max(at.takeover).saturating_add(MOVE_START_LIMIT.max(self.replace_after())),
        };
        // A promotion would lose the writes that such a task has acknowledged.
        let still_serves =
            self.group.tasks(self.view).iter().any(|task| task.is_live() && task.status.is_ready());
        if at.now < due || still_serves {
            return Some(Err(Obstacle::AwaitsHandover));
        }
        let set = standby::promotable(self.view, self.group, name).map_err(Obstacle::NoUsableCopy);
        Some(set.and_then(|set| self.judge_set(&set, Some(since))))
    }

    /// Since when one of the tasks cannot run.
    fn disabled_since(&self, home: &Node) -> Option<Timestamp> {
        let lacks_runtime = home.has_lost_runtime(quorate_model::RuntimeKind::Docker);
        let tasks = lacks_runtime.then(|| self.group.tasks(self.view))?;
        let is_batch = |task: &Task| self.view.spec_of(task).is_some_and(|spec| spec.kind.is_batch());
        let has_service = tasks.iter().any(|task| !is_batch(task));
        // A service is not stopped for the sake of a batch that shares its data.
        let deciding = tasks.into_iter().filter(|task| !(has_service && is_batch(task)));
        deciding.filter_map(|task| self.view.disabled_since(task)).min()
    }

    fn replace_after(&self) -> Duration {
        self.group
            .jobs
            .iter()
            .filter_map(|job| job.spec())
            .map(|spec| spec.replace_after())
            .max()
            .unwrap_or_default()
    }

    fn is_cut_off(&self, node: &Node) -> bool {
        let has_faults = self.view.network_peer(node.id).is_some_and(|peer| !peer.tunnel_faults.is_empty());
        has_faults && self.view.failing_tunnels().cut_off_nodes().contains(&node.id)
    }

    fn can_move_onto(&self, set: &Set<'_>, at: Moment) -> bool {
        let (view, group) = (self.view, self.group);
        let Some(node) = volume::node(view, set.node()) else { return false };
        let mut own = transfers::of_namespace(view, self.namespace)
            .filter(|transfer| transfer.names().any(|name| name == first_name(group)));
        let is_held_up = own.any(|transfer| {
            let has_failed = transfer.kind() == VolumeTransferKind::Move
                && transfer.phase() == VolumeTransferPhase::Failed;
            let is_recent =
                transfer.phase_time.as_ref().is_some_and(|ended| at.now.since(moment(ended)) < RETRY);
            transfer.is_active() || (has_failed && is_recent)
        });
        let is_needed = group.tasks(view).iter().any(|task| task.is_live());
        is_needed
            && !is_held_up
            && !self.is_cut_off(node)
            && standby::reusable(view, group, set.node()).is_some()
            && destination::obstacle(view, group, node).is_none()
    }
}
