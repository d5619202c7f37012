//! The way to the rebuilding of a replica, which takes too many steps to come about by chance.

use std::sync::Arc;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobKind, Name, NodeId, Slot, Task, TaskState, TaskStatus, Volume, VolumeOptions};
use quorate_state::{
    Command, NewTasks, Report, lab,
    pb::{self, volume_operation::Action},
    volume::replicated::can_rebuild,
};

use super::Generator;
use crate::name;

const JOB: &str = "store";
const REPLICAS: u32 = 2;
/// One in so many seeds creates the job, so that most scripts have none.
const CREATION_ODDS: u64 = 2_000;
/// One in so many takes the next step once it exists.
const STEP_ODDS: u64 = 3;

impl Generator<'_> {
    /// The next step, for some seeds.
    pub(super) fn towards_rebuild(&mut self, seed: u64) -> Option<Command> {
        match self.state.job_named(&Name::default_namespace(), &name(JOB)) {
            None => seed.is_multiple_of(CREATION_ODDS).then(apply_store),
            Some(job) => {
                let is_due = job.status.wants_tasks() && seed.is_multiple_of(STEP_ODDS);
                is_due.then(|| self.advance(job))
            }
        }
    }

    fn advance(&mut self, job: &Job) -> Command {
        let state = self.state;
        let slot = Slot(self.small(REPLICAS.into()));
        if job.spec().is_some_and(|spec| can_rebuild(state, spec, slot)) || self.rng.chance(0.05) {
            return Action::RebuildReplica(pb::ReplicaRebuild { job: job.id.0, slot: slot.0 }).into();
        }
        let Some(task) = state.tasks_of_slot(job.id, slot).find(|task| task.is_live()) else {
            let group = NewTasks { first: slot, count: 1, attempt: 0, not_before: Timestamp::EPOCH };
            return Command::CreateTasks { job: job.id, version: job.version, groups: vec![group] };
        };
        match task.node {
            None if self.flag() => {
                Command::AssignTasks { placements: vec![(task.id, NodeId(self.node_id()))] }
            }
            Some(node) if !task.is_up() => self.report_running(task, node),
            _ => self.report_storage(),
        }
    }

    fn report_running(&self, task: &Task, node: NodeId) -> Command {
        let status = TaskStatus {
            seq: task.status.seq + 1,
            running_since: Some(self.state.now()),
            ..TaskStatus::by_manager(TaskState::Running, self.state.now())
        };
        Command::ReportStatuses { node, reports: vec![Report { task: task.id, status }] }
    }

    /// A report in which volumes may be lost.
    fn report_storage(&mut self) -> Command {
        let node = self.node_name();
        let mut report = self.obedient_report(node);
        for status in &mut report.volumes {
            status.lost = self.rng.chance(0.3);
        }
        Action::Report(report).into()
    }
}

fn apply_store() -> Command {
    let options = VolumeOptions { per_slot: true, replication: "synchronous".into(), ..Default::default() };
    let mut spec = lab::spec(JOB, JobKind::Service { replicas: REPLICAS }).unwrap();
    spec.volumes.insert(name("data"), Volume::Named { source: "data".into(), options });
    Command::ApplyJob { spec: Arc::new(spec), expect: None }
}
