//! The way to a stranded task and its release, which takes too many steps to come about by chance.

use std::sync::Arc;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobKind, Name, NodeId, NodeStatus, Slot, Volume, VolumeOptions};
use quorate_state::{
    Command, NewTasks,
    fencing::stranded::stopped_at,
    lab,
    pb::{self, volume_operation::Action},
};

use super::Generator;
use crate::name;

const JOB: &str = "ledger";
/// One in so many seeds creates the job, so that most scripts have none.
const CREATION_ODDS: u64 = 3_001;
/// One in so many takes the next step once it exists.
const STEP_ODDS: u64 = 5;

impl Generator<'_> {
    /// The next step, for some seeds.
    pub(super) fn towards_stranding(&mut self, seed: u64) -> Option<Command> {
        match self.state.job_named(&Name::default_namespace(), &name(JOB)) {
            None => seed.is_multiple_of(CREATION_ODDS).then(apply_ledger),
            Some(job) => {
                let is_due = job.status.wants_tasks() && seed.is_multiple_of(STEP_ODDS);
                is_due.then(|| self.release().unwrap_or_else(|| self.strand(job)))
            }
        }
    }

    fn release(&self) -> Option<Command> {
        let stranded = self.state.list::<pb::StrandedTask>("").next()?;
        Some(match stopped_at(self.state, stranded) {
            Some(_) => Action::ReleaseStranded(stranded.slot.clone()).into(),
            None => set_status(NodeId(stranded.node), NodeStatus::Ready),
        })
    }

    fn strand(&mut self, job: &Job) -> Command {
        let state = self.state;
        let Some(task) = state.tasks_of(job.id).find(|task| task.is_unplaced() || task.holds_resources())
        else {
            let group = NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: Timestamp::EPOCH };
            return Command::CreateTasks { job: job.id, version: job.version, groups: vec![group] };
        };
        match task.node {
            None if self.flag() => {
                Command::AssignTasks { placements: vec![(task.id, NodeId(self.node_id()))] }
            }
            None => {
                let node = self.node_name();
                Action::Report(self.obedient_report(node)).into()
            }
            Some(_) if state.is_lost(task) => Command::OrphanTasks { tasks: vec![task.id] },
            Some(node) => set_status(node, NodeStatus::Down),
        }
    }
}

fn set_status(node: NodeId, status: NodeStatus) -> Command {
    Command::SetNodeStatus { node, status, reason: Default::default() }
}

fn apply_ledger() -> Command {
    let options = VolumeOptions { per_slot: true, ..Default::default() };
    let mut spec = lab::spec(JOB, JobKind::Service { replicas: 1 }).unwrap();
    spec.job_options.survive = "node-loss".into();
    spec.volumes.insert(name("data"), Volume::Named { source: "data".into(), options });
    Command::ApplyJob { spec: Arc::new(spec), expect: None }
}
