//! Counts what a run has reached.

use quorate_model::{Job, JobStatus, Node, NodeStatus, SlotRole, Task, TaskState};
use quorate_state::{
    Applied, Change, Command, Envelope, Object, Receipt, Rejection, Resource, State,
    pb::{Deployment, DeploymentStatus},
};

use super::World;
use crate::counters::Sometimes;

impl World {
    pub(super) fn observe(&mut self, before: &State, envelope: &Envelope, applied: &Applied) {
        let counters = &mut self.counters;
        counters.record_if(applied.replayed, Sometimes::RetryReplayed);
        counters.record_if(applied.replayed && applied.outcome.is_err(), Sometimes::RefusalReplayed);
        counters
            .record_if(matches!(applied.outcome, Err(Rejection::StaleFence { .. })), Sometimes::FenceRefused);
        if let (Command::OrphanTasks { .. }, Ok(Receipt::Changed { changed, .. })) =
            (&envelope.command, &applied.outcome)
        {
            counters.record_if(*changed > 0, Sometimes::GivenUpWithNode);
        }
        if let Ok(Receipt::Changed { refused, .. }) = &applied.outcome
            && !refused.is_empty()
        {
            match &envelope.command {
                Command::AssignTasks { .. } => counters.record(Sometimes::PlacementRefused),
                Command::ReportStatuses { .. } => counters.record(Sometimes::ReportRefused),
                Command::Operation(_) => counters.record(Sometimes::StepRefused),
                _ => {}
            }
        }
        for event in &applied.events {
            match &event.object {
                Object::Job(job) => self.observe_job(event.change, job),
                Object::Node(node) => self.observe_node(before, node),
                Object::Task(task) => self.observe_task(before, event.change, task),
                Object::Resource(stored) => {
                    stored.downcast().into_iter().for_each(|new| self.observe_deployment(before, new));
                }
                Object::Settings(settings) => {
                    let is_deploying = |job| before.deployment(job).is_some_and(|one| one.in_progress());
                    let has_risen = settings.version > before.settings().version;
                    let is_reached = has_risen && before.jobs().map(AsRef::as_ref).any(is_deploying);
                    self.counters.record_if(is_reached, Sometimes::UpgradedMidDeployment);
                }
                Object::Manager(_) => {}
            }
        }
    }

    fn observe_deployment(&mut self, before: &State, new: &Deployment) {
        let Some(old) = before.get::<Deployment>(&new.key()).filter(|old| !old.initial) else { return };
        self.counters.record_if(new.promoted && !old.promoted, Sometimes::CanariesPromoted);
        let what = match new.status() {
            DeploymentStatus::Successful => Sometimes::UpdateSucceeded,
            DeploymentStatus::Failed => Sometimes::DeploymentFailed,
            DeploymentStatus::RolledBack => Sometimes::RolledBack,
            DeploymentStatus::Cancelled => Sometimes::Superseded,
            _ => return,
        };
        self.counters.record_if(old.status != new.status, what);
    }

    fn observe_job(&mut self, change: Change, job: &Job) {
        let counters = &mut self.counters;
        counters.record_if(change == Change::Deleted, Sometimes::JobForgotten);
        counters.record_if(job.status == JobStatus::Complete, Sometimes::BatchCompleted);
        counters.record_if(job.status == JobStatus::Failed, Sometimes::BatchFailed);
    }

    fn observe_node(&mut self, before: &State, node: &Node) {
        self.counters.record_if(node.drain_expired(), Sometimes::DrainExpired);
        self.counters.record_if(self.state.node(node.id).is_none(), Sometimes::NodeRemoved);
        let was = before.node(node.id).map(|n| n.status);
        match (was, node.status) {
            (Some(NodeStatus::Ready), NodeStatus::Down) => {
                self.counters.record(Sometimes::NodeLost);
                // From now on a second copy of these may run elsewhere.
                for agent in self.agents.iter_mut().filter(|a| a.name == node.name) {
                    agent.containers.values_mut().for_each(|c| c.node_lost = true);
                }
            }
            (Some(NodeStatus::Down), NodeStatus::Ready) => self.counters.record(Sometimes::NodeReturned),
            _ => {}
        }
    }

    fn observe_task(&mut self, before: &State, change: Change, task: &Task) {
        let Some(old) = before.task(task.id) else {
            self.counters.record_if(task.attempt > 0, Sometimes::ReplacementMade);
            return;
        };
        let counters = &mut self.counters;
        counters.record_if(change == Change::Deleted, Sometimes::HistoryReaped);
        counters.record_if(task.explanation.is_some(), Sometimes::Unplaceable);
        let promoted = (old.tracking.role, task.tracking.role) == (SlotRole::Surge, SlotRole::Primary);
        counters.record_if(promoted && before.is_ready(old), Sometimes::StartedFirst);
        if old.desired < task.desired {
            let current = before.job(task.job).is_some_and(|j| j.is_current(task.version));
            let running = old.status.state == TaskState::Running;
            counters.record_if(running && !current, Sometimes::RolledOut);
            let global = before.spec_of(old).is_some_and(|spec| spec.kind.is_global());
            counters.record_if(running && !current && global, Sometimes::GlobalUpdated);
            let draining =
                before.node_of(old).is_some_and(|node| node.drain.is_some() && !node.drain_expired());
            counters.record_if(running && current && draining, Sometimes::Drained);
            let active = before.job(task.job).is_some_and(|j| j.status == JobStatus::Active);
            counters.record_if(active && task.desired == TaskState::Remove, Sometimes::ScaledDown);
        }
        if old.status.state != task.status.state {
            counters.record_if(task.status.state == TaskState::Failed, Sometimes::TaskFailed);
            counters.record_if(task.status.state == TaskState::Rejected, Sometimes::TaskRejected);
            let shut = task.status.state == TaskState::Shutdown && old.status.state == TaskState::Running;
            let replaced = before.tasks_of_slot(task.job, task.slot).any(|t| t.id > task.id && t.is_live());
            counters.record_if(shut && replaced, Sometimes::ReturnedWithStopped);
        }
    }
}
