//! Spreads replicas that each have their own data. Promotions would otherwise gather them on one node.

use std::time::Duration;

use quorate_model::{Job, Node, NodeId, Task, proto::moment};
use quorate_state::{
    pb::{MoveStart, volume_operation::Action},
    volume::{
        self, VolumeTransfer, VolumeTransferKind, VolumeTransferPhase,
        standby::{self, Set},
        transfers,
    },
};

use super::{Next, Protected};
use crate::{
    balance::Crowding,
    volumes::{Moment, destination, first_name},
};

/// The pause after a move that did not complete. Each attempt may stop the replica.
const RETRY: Duration = Duration::from_secs(3600);

impl<'a> Protected<'a, '_> {
    /// The only user of the group, if that is a replica of a service which `survive` spreads.
    fn replica(&self) -> Option<(&'a Job, &'a Task)> {
        let [job] = self.group.jobs[..] else { return None };
        job.spec()?.spread_after()?;
        let [task] = self.group.placed_tasks(self.view)[..] else { return None };
        Some((job, task))
    }

    /// Whether another node that may have the copy runs fewer replicas. While they are being replaced, the counts say nothing.
    pub(super) fn is_crowded(&self, node: &Node) -> bool {
        let Some((job, task)) = self.replica().filter(|(job, _)| self.is_settled(job)) else { return false };
        let crowding = Crowding::of(self.view, job.id);
        let is_option = |other: &Node| {
            other.takes_tasks()
                && Some(other.id) != task.node
                && destination::excluded(self.group, other).is_none()
        };
        self.view.nodes().any(|other| crowding.on(other.id) < crowding.on(node.id) && is_option(other))
    }

    fn is_settled(&self, job: &Job) -> bool {
        let view = self.view;
        let ready = view.tasks_of(job.id).filter(|task| view.is_ready(task)).count();
        ready == view.desired_count(job) as usize
            && view.deployment(job).is_none_or(|latest| !latest.is_open())
    }

    /// The move of a replica onto its standby copy, if that evens out its service. It loses no write.
    pub(super) fn spread_onto(&self, set: &Set<'_>, at: Moment) -> Option<Next<'a>> {
        let view = self.view;
        let (job, task) = self.replica()?;
        let node = volume::node(view, set.node())?;
        if !self.is_next_to_move(job, task, node.id) || !self.is_settled(job) {
            return None;
        }
        let replicas = view.tasks_of(job.id).filter(|one| one.is_live());
        let changed =
            replicas.map(|one| one.tracking.ready_changed).max()?.max(node.status_since).max(at.takeover);
        let is_stable = at.now.since(changed) >= job.spec()?.spread_after()?;
        let is_possible = || {
            standby::reusable(view, self.group, set.node()).is_some()
                && !transfers::of_namespace(view, self.namespace).any(|one| self.is_held_up_by(one, at))
                && destination::obstacle(view, self.group, node).is_none()
        };
        (is_stable && is_possible()).then(|| self.move_onto(set, self.options.limit_rate))
    }

    pub(super) fn move_onto(&self, set: &Set<'_>, limit_rate: u64) -> Next<'a> {
        Next::Propose(Box::new(Action::StartMove(MoveStart {
            namespace: self.namespace.to_owned(),
            name: first_name(self.group).to_owned(),
            node: set.node().to_owned(),
            limit_rate,
            conversion: None,
        })))
    }

    /// All groups decide on the same view, so only the last replica that gains by a move makes one.
    fn is_next_to_move(&self, job: &Job, task: &Task, to: NodeId) -> bool {
        let view = self.view;
        let crowding = Crowding::of(view, job.id);
        let gains = |one: &Task, to: NodeId| {
            view.node_of(one).is_some_and(|from| from.eligible && crowding.is_eased(from.id, to))
        };
        let standby_node = |one: &Task| volume::node(view, standby::copy_for(view, one)?.home()?);
        let mut later = view.tasks_of(job.id).filter(|other| other.is_live() && other.slot > task.slot);
        gains(task, to) && !later.any(|other| standby_node(other).is_some_and(|node| gains(other, node.id)))
    }

    fn is_held_up_by(&self, transfer: &VolumeTransfer, at: Moment) -> bool {
        let is_move = transfer.kind() == VolumeTransferKind::Move;
        let is_own = transfer.names().any(|name| name == first_name(self.group));
        if transfer.is_active() {
            return is_move || is_own;
        }
        let is_recent = transfer.phase_time.as_ref().is_some_and(|ended| at.now.since(moment(ended)) < RETRY);
        is_move && is_own && is_recent && transfer.phase() == VolumeTransferPhase::Failed
    }
}
