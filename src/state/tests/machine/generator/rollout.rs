//! Operations on deployments, slots, nodes, schedules and preemption.

use quorate_model::{JobStatus, SlotRole, Task};
use quorate_state::{
    Command,
    pb::{self, batch_operation::Action as Batch, rollout_operation::Kind},
    preemption,
};

use super::{Generator, namespace};

impl Generator<'_> {
    pub(super) fn step(&mut self) -> Kind {
        // These actions need a displacement or an expired drain before them, which chance alone would hardly bring about.
        let state = self.state;
        let releases = self.rng.chance(0.3);
        let due = state.tasks().filter(|task| task.is_live()).find_map(|task| {
            match (task.tracking.role, state.is_lost(task)) {
                (SlotRole::Primary, true) => Some((&**task, pb::SlotAction::Displace)),
                (SlotRole::Primary, false)
                    if state.node_of(task).is_some_and(|node| node.drain_expired()) =>
                {
                    Some((&**task, pb::SlotAction::Evict))
                }
                (SlotRole::Displaced, false) => Some((&**task, pb::SlotAction::Adopt)),
                (SlotRole::Displaced, true) if releases => Some((&**task, pb::SlotAction::Release)),
                _ => None,
            }
        });
        let (task, action) = match due.filter(|_| self.rng.chance(0.7)) {
            Some((task, action)) => (Some(task), action.into()),
            None => (self.task(Task::is_live), self.enum_value::<pb::SlotAction>()),
        };
        let newest = task.and_then(|task| self.state.job(task.job)).map_or(1, |job| job.version.0);
        let change = pb::SlotChange {
            action,
            task: task.map_or(999, |task| task.id.0),
            version: self.one_of(&[newest, task.map_or(99, |task| task.version.0)]),
            attempt: self.small(2),
            not_before_ms: 0,
        };
        let changes = vec![change; self.one_of(&[1, 1, 1, 2])];
        Kind::Step(pb::RolloutStep { job: task.map_or(99, |task| task.job.0), seen: self.seen(), changes })
    }

    pub(super) fn rollout(&mut self) -> Kind {
        let namespace = namespace();
        let job = self.job_name();
        match self.rng.below(18) {
            0..=2 => {
                let verb = self.enum_value::<pb::RolloutVerb>();
                Kind::Control(pb::RolloutControl { namespace, job, version: 0, verb })
            }
            3 => Kind::Revert(pb::RolloutRevert { namespace, job, version: self.small(4), expect: None }),
            4 => Kind::Restart(pb::RolloutRestart { namespace, job, ..Default::default() }),
            5..=7 => self.assessment(),
            8 => {
                let ended = self
                    .state
                    .jobs()
                    .find(|job| job.status == JobStatus::Complete)
                    .or(self.state.jobs().next());
                let (job, version) = ended.map_or((99, 1), |job| (job.id.0, job.version.0));
                Kind::Reopen(pb::RolloutReopen { job, version })
            }
            9 => Kind::Rebalance(pb::RebalanceControl {
                jobs: vec![self.job_id()],
                cancel: self.rng.chance(0.2),
            }),
            10 => self.rebalance_step(),
            _ => self.maintenance(),
        }
    }

    fn assessment(&mut self) -> Kind {
        let progress = pb::DeploymentProgress {
            desired: self.small(4),
            healthy: self.small(4),
            failed: self.small(2),
            blocked: self.rng.chance(0.2),
            ..Default::default()
        };
        Kind::Assessment(pb::RolloutAssessment {
            job: self.job_id(),
            seen: self.seen(),
            progress: Some(progress),
            status: self.enum_value::<pb::DeploymentStatus>(),
            reason: "script".into(),
            failed_task: None,
        })
    }

    fn rebalance_step(&mut self) -> Kind {
        let task = self.task(Task::is_up);
        let one = pb::RebalanceMove {
            task: task.map_or(999, |task| task.id.0),
            node: self.node_id(),
            replacement: 0,
        };
        Kind::RebalanceStep(pb::RebalanceStep {
            job: task.map_or(self.job_id(), |task| task.job.0),
            seen: self.seen(),
            status: self.enum_value::<pb::RebalanceStatus>(),
            reason: String::new(),
            moves: if self.flag() { vec![one] } else { Vec::new() },
        })
    }

    fn maintenance(&mut self) -> Kind {
        let node = self.node_name();
        match self.rng.below(10) {
            0 => Kind::Cordon(pb::NodeCordon { node, cordoned: self.flag() }),
            1 => Kind::Drain(pb::NodeDrain {
                node,
                deadline_ms: self.one_of(&[None, Some(0), Some(5_000)]),
                message: String::new(),
                ignore_global: self.flag(),
                move_volumes: false,
                move_limit_rate: 0,
            }),
            2..=3 => Kind::Undrain(pb::NodeUndrain { node }),
            4 => {
                let set = [("zone".to_owned(), self.text(&["a", "b"]))].into();
                Kind::Label(pb::NodeLabel { node, set, remove: Vec::new() })
            }
            5 => Kind::RemoveNode(pb::NodeRemove { node, force: self.rng.chance(0.3) }),
            6..=7 => {
                let draining = self.state.nodes().find(|node| node.drain.is_some()).map(|node| node.id.0);
                Kind::DrainProgress(pb::NodeDrainProgress {
                    node: draining.unwrap_or_else(|| self.node_id()),
                })
            }
            _ => Kind::CollectNode(pb::NodeCollect { node: self.node_id() }),
        }
    }

    pub(super) fn batch(&mut self) -> Batch {
        let namespace = namespace();
        let job = self.text(&["backup", "backup", "backup", "import"]);
        let template = self.state.list::<pb::BatchTemplate>("").next().cloned().unwrap_or_default();
        match self.rng.below(4) {
            0 => Batch::Dispatch(pb::BatchDispatch { namespace, job, ..Default::default() }),
            1 => Batch::Pause(pb::BatchPause { namespace, job, paused: self.rng.chance(0.3) }),
            _ => Batch::Tick(pb::BatchTick {
                job: template.job,
                version: self.state.job(quorate_model::JobId(template.job)).map_or(1, |job| job.version.0),
                cursor_ms: template.cursor_ms,
                time_ms: template.cursor_ms + self.rng.below(5),
                skipped: self.one_of(&[0, 0, 2]),
                ..Default::default()
            }),
        }
    }

    pub(super) fn preemption(&mut self) -> Command {
        if self.rng.chance(0.3) {
            return preemption::configure(self.rng.chance(0.8));
        }
        let state = self.state;
        let task = self.task(|task| task.is_unplaced() && state.priority_of(task) > 50);
        let victim = self.task(Task::holds_resources);
        preemption::preempt(vec![pb::Nomination {
            task: task.map_or(999, |task| task.id.0),
            node: victim.and_then(|victim| victim.node).map(|node| node.0),
            previous: task.and_then(|task| task.tracking.nominated()).map(|node| node.0),
            victims: victim.iter().map(|victim| victim.id.0).collect(),
        }])
    }
}
