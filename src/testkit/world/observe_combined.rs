//! Counts which operations met which deployment states, and what else the combined workload has reached.

use quorate_model::{Job, JobId, JobStatus, NodeStatus, Task, TaskState, secret::DataKind};
use quorate_state::{
    Applied, Command, Envelope, Object, State,
    pb::{operation::Area, rollout_operation::Kind, secret_operation::Action},
    secret::DataId,
};

use super::World;
use crate::{
    counters::{Operation, Sometimes},
    invariants::room,
};

impl World {
    pub(super) fn observe_combined(&mut self, before: &State, envelope: &Envelope, applied: &Applied) {
        if applied.replayed || applied.outcome.is_err() {
            return;
        }
        for job in before.jobs() {
            if let Some(operation) = operation_on(before, job, &envelope.command) {
                self.meet(before, job.id, operation);
            }
        }
        for event in &applied.events {
            match &event.object {
                Object::Task(task) => self.observe_combined_task(before, task),
                Object::Job(job) => self.observe_combined_job(before, job),
                Object::Node(node) if node.status == NodeStatus::Ready => {
                    let returned = before.node(node.id).is_some_and(|old| old.status == NodeStatus::Down);
                    let kept = self.state.tasks_on(node.id).any(|task| self.state.is_ready(task));
                    self.counters.record_if(returned && kept, Sometimes::ReturnedAndKept);
                }
                _ => {}
            }
        }
    }

    /// Counts a fault that concerns all jobs.
    pub(super) fn meet_every_job(&mut self, operation: Operation) {
        let state = self.state.clone();
        state.jobs().for_each(|job| self.meet(&state, job.id, operation));
    }

    fn meet(&mut self, state: &State, job: JobId, operation: Operation) {
        let job = state.job(job).filter(|job| job.status.wants_tasks());
        if let Some(deployment) = job.and_then(|job| state.deployment(job)).filter(|one| !one.initial) {
            self.counters.record_meeting(operation, deployment.status());
        }
    }

    fn observe_combined_task(&mut self, before: &State, task: &Task) {
        let was_live = before.task(task.id).is_some_and(|old| old.is_live());
        if was_live && task.tracking.preempted_by().is_some() {
            self.meet(before, task.job, Operation::Preemption);
        }
        let rejected = was_live && task.status.state == TaskState::Rejected;
        let preempted = self.journal.preemptors.contains_key(&(task.job, task.slot));
        self.counters.record_if(rejected && preempted, Sometimes::PreemptorNeverStarted);
    }

    fn observe_combined_job(&mut self, before: &State, job: &Job) {
        let Some(old) = before.job(job.id) else {
            if self.state.run(job.id).is_some() {
                self.meet_every_job(Operation::ScheduledRun);
            }
            return;
        };
        if old.status == JobStatus::Complete && job.status == JobStatus::Purging {
            let depends = |other: &&std::sync::Arc<Job>| {
                let mut dependencies = other.spec().into_iter().flat_map(|spec| &spec.job_options.depends_on);
                dependencies.any(|dependency| dependency.job == job.name.as_str())
            };
            for dependent in before.jobs().filter(depends) {
                self.meet(before, dependent.id, Operation::DependencyPurge);
            }
        }
        let Some(spec) = job.spec().filter(|_| job.version > old.version) else { return };
        let nodes = || before.nodes().filter(|node| spec.placement.violated_by(node).is_none());
        let unmatched = nodes().next().is_none();
        let too_large = !unmatched && !room::fits_empty_node(before, spec);
        if spec.is_template() {
            let mut tasks = before.runs_of(job.id).flat_map(|run| before.tasks_of(run.id));
            let stuck = tasks.any(|task| task.is_unplaced());
            self.counters.record_if(stuck && !too_large, Sometimes::StuckScheduleEdited);
        } else {
            self.counters.record_if(too_large, Sometimes::UpdateFitsNowhere);
            self.counters.record_if(unmatched && spec.kind.is_global(), Sometimes::GlobalMatchesNoNode);
        }
    }
}

/// What a command does to a job.
fn operation_on(state: &State, job: &Job, command: &Command) -> Option<Operation> {
    let spec = job.spec()?;
    let area = match command {
        Command::ApplyJob { spec: new, .. } if new.name == job.name => return Some(Operation::Update),
        Command::ScaleJob { name, replicas, .. } if *name == job.name => {
            return match replicas.cmp(&spec.kind.width()) {
                std::cmp::Ordering::Less => Some(Operation::ScaleDown),
                std::cmp::Ordering::Equal => None,
                std::cmp::Ordering::Greater => Some(Operation::ScaleUp),
            };
        }
        Command::Operation(operation) => operation.area(),
        _ => return None,
    };
    match area {
        Area::Rollout(rollout) => match rollout.kind.as_ref()? {
            Kind::Restart(restart) => (restart.job == job.name.as_str()).then_some(Operation::Restart),
            Kind::Drain(drain) => {
                let node = state.node_named(&drain.node.parse().ok()?)?;
                let mut tasks = state.tasks_on(node.id);
                tasks.any(|task| task.job == job.id && task.is_live()).then_some(Operation::Drain)
            }
            _ => None,
        },
        Area::Secret(secret) => {
            let Action::Rotate(write) = secret.action.as_ref()? else { return None };
            let kind = DataId::of(write.id.as_ref()).kind;
            let mut references = spec.containers.values().flat_map(|container| container.references());
            references.any(|reference| reference.kind == kind).then_some(match kind {
                DataKind::Secret => Operation::SecretRotation,
                DataKind::Config => Operation::ConfigRotation,
            })
        }
        _ => None,
    }
}
