//! The commands that are not operations, with specs, facts and statuses that use the newer fields.

use std::sync::Arc;

use quorate_base::{id::ClusterId, time::Timestamp};
use quorate_model::{
    ClusterVersion, Constraint, Epoch, Explanation, HealthState, JobId, JobKind, JobSpec, JobStatus,
    JobVersion, Manager, Name, NodeCondition, NodeId, NodeStatus, RaftId, Resources, Revision, Settings,
    Slot, Task, TaskHealth, TaskId, TaskState, TaskStatus, Volume,
    batch::PeriodicOptions,
    options::{DataReference, Dependency, NodeLossOptions, UpdateOptions},
};
use quorate_state::{Command, NewTasks, Report, TaskOrder, lab};

use super::{Generator, JOBS};
use crate::name;

impl Generator<'_> {
    pub(super) fn job_command(&mut self) -> Command {
        let namespace = Name::default_namespace();
        let job = self.job();
        let name = job.map_or(name("absent"), |job| job.name.clone());
        let version = job.map_or(JobVersion(1), |job| job.version);
        let job = job.map_or(JobId(99), |job| job.id);
        match self.rng.below(12) {
            0 => Command::ScaleJob { namespace, name, replicas: self.small(5), expect: None },
            1 => Command::DeleteJob { namespace, name, purge: self.flag(), expect: None },
            2..=3 => {
                let status = self.one_of(&[JobStatus::Complete, JobStatus::Failed]);
                Command::SetJobStatus { job, version, status }
            }
            4 => {
                let purging = self.state.jobs().find(|job| job.status == JobStatus::Purging);
                Command::ForgetJob { job: purging.map_or(job, |job| job.id) }
            }
            _ => Command::ApplyJob { spec: Arc::new(self.spec()), expect: None },
        }
    }

    fn spec(&mut self) -> JobSpec {
        let job = self.one_of(&JOBS);
        let kind = match job {
            "monitor" => JobKind::Global,
            "cleanup" => JobKind::GlobalBatch,
            "import" | "backup" => JobKind::Batch { completions: 1 + self.small(3), parallelism: 2 },
            _ => JobKind::Service { replicas: self.small(4) },
        };
        let mut spec =
            lab::with_image(lab::spec(job, kind).unwrap(), &self.text(&["app:1", "app:2", "app:3"]));
        spec.priority = if job == "api" { 80 } else { 50 };
        if self.rng.chance(0.15) {
            spec.placement
                .constraints
                .push(Constraint::parse("constraint", "node.labels.zone == a").unwrap());
        }
        if self.rng.chance(0.15) {
            spec.volumes
                .insert(name("data"), Volume::Named { source: "data".into(), options: Default::default() });
        }
        if self.state.count::<quorate_state::pb::SecretRecord>() > 0 && self.flag() {
            let reference = DataReference { name: "settings".into(), ..DataReference::default() };
            spec.containers.values_mut().for_each(|one| one.options.configs.push(reference.clone()));
        }
        if job != "import" && self.rng.chance(0.2) {
            spec.job_options.depends_on.push(Dependency {
                job: "import".into(),
                condition: "completed".into(),
                ..Dependency::default()
            });
        }
        self.add_policies(&mut spec);
        spec
    }

    fn add_policies(&mut self, spec: &mut JobSpec) {
        let options = &mut spec.job_options;
        if spec.name.as_str() == "backup" {
            options.periodic = Some(Box::new(PeriodicOptions {
                cron: vec!["* * * * *".into()],
                overlap: self.text(&["", "forbid", "replace"]),
                ..PeriodicOptions::default()
            }));
        } else if spec.kind.is_batch() {
            options.indexed = !spec.kind.is_global() && self.flag();
            options.deadline = self.text(&["", "10s"]);
        } else if self.rng.chance(0.15) {
            options.on_node_loss = Some(NodeLossOptions { single_instance: true, ..Default::default() });
        } else {
            options.update = Some(Box::new(UpdateOptions {
                canary: self.text(&["", "1"]),
                order: self.text(&["", "start-first"]),
                on_failure: self.text(&["", "rollback", "continue"]),
                ..UpdateOptions::default()
            }));
        }
    }

    fn task_ids(&mut self, test: impl Fn(&Task) -> bool) -> Vec<TaskId> {
        (0..self.rng.between(1, 3)).map(|_| TaskId(self.task_id(&test))).collect()
    }

    pub(super) fn task_command(&mut self) -> Command {
        match self.rng.below(24) {
            0..=3 => {
                let (job, version) =
                    self.job().map_or((JobId(99), JobVersion(1)), |job| (job.id, job.version));
                let first = Slot(self.small(3));
                let group = NewTasks {
                    first,
                    count: 1 + self.small(2),
                    attempt: self.small(2),
                    not_before: Timestamp::EPOCH,
                };
                Command::CreateTasks { job, version, groups: vec![group] }
            }
            4..=9 => {
                let tasks = self.task_ids(Task::is_unplaced).into_iter();
                Command::AssignTasks {
                    placements: tasks.map(|task| (task, NodeId(self.node_id()))).collect(),
                }
            }
            10 => {
                let desired = self.one_of(&[TaskState::Shutdown, TaskState::Remove]);
                Command::SetDesired { desired, tasks: self.task_ids(Task::is_live) }
            }
            11 => {
                let why = Arc::new(Explanation { total: self.small(3), reasons: Vec::new() });
                Command::ExplainTasks { groups: vec![(why, self.task_ids(Task::is_unplaced))] }
            }
            12 => Command::OrphanTasks { tasks: self.task_ids(Task::holds_resources) },
            13 => Command::RemoveTasks { tasks: self.task_ids(|task| task.status.state.is_terminal()) },
            14 => Command::RestartTasks { tasks: self.task_ids(Task::is_up) },
            15 => {
                let order =
                    self.one_of(&[TaskOrder::Stop, TaskOrder::Restart, TaskOrder::Signal("HUP".into())]);
                Command::OrderTask { task: TaskId(self.task_id(Task::is_up)), order, expect: None }
            }
            _ => self.report(),
        }
    }

    fn report(&mut self) -> Command {
        let Some(task) = self.task(Task::holds_resources) else {
            return Command::ReportStatuses { node: NodeId(self.node_id()), reports: Vec::new() };
        };
        let state = if self.rng.chance(0.7) { TaskState::Running } else { self.one_of(&TaskState::ALL) };
        let health = TaskHealth { state: self.one_of(&HealthState::ALL), output: "".into(), lapses: 0 };
        let status = TaskStatus {
            seq: task.status.seq + 1,
            running_since: Some(self.state.now()),
            restarts: task.status.restarts + u32::from(self.rng.chance(0.2)),
            health: self.rng.chance(0.3).then(|| Arc::new(health)),
            unknown: self.rng.chance(0.05),
            ..TaskStatus::by_manager(state, self.state.now())
        };
        let node = task.node.unwrap_or(NodeId(0));
        Command::ReportStatuses { node, reports: vec![Report { task: task.id, status }] }
    }

    pub(super) fn cluster_command(&mut self) -> Command {
        match self.rng.below(20) {
            0 => Command::UpsertManager { manager: self.manager() },
            1 => Command::RemoveManager { id: RaftId(self.rng.below(2)) },
            2 => Command::UpdateSettings {
                settings: Settings { task_history: self.small(3), ..Settings::default() },
            },
            3 => Command::InitCluster {
                cluster: ClusterId::from_u128(self.rng.below(2).into()),
                epoch: Epoch(1),
            },
            4 => Command::RaiseVersion { version: ClusterVersion::NEWEST },
            5 => Command::MarkState,
            6..=10 => {
                let status = self.one_of(&[NodeStatus::Down, NodeStatus::Down, NodeStatus::Ready]);
                Command::SetNodeStatus { node: NodeId(self.node_id()), status, reason: "script".into() }
            }
            _ => {
                let mut facts =
                    lab::facts(Resources { cpu_millis: self.rng.between(2, 8) * 100, memory_bytes: 1 << 30 });
                if self.rng.chance(0.05) {
                    facts.conditions.insert(NodeCondition::ShuttingDown, "script".into());
                }
                let agent = self.text(&["agent", "agent", "agent", "wiped"]);
                Command::RegisterNode {
                    name: name(&self.text(&["n0", "n1", "n2"])),
                    agent,
                    facts: Arc::new(facts),
                }
            }
        }
    }

    fn manager(&mut self) -> Manager {
        let id = self.rng.below(2);
        Manager {
            id: RaftId(id),
            name: name(&format!("n{id}")),
            api_addr: "127.0.0.1:1".into(),
            agent_addr: "127.0.0.1:2".into(),
            raft_addr: "127.0.0.1:3".into(),
            binary_version: "test".into(),
            can_follow: ClusterVersion::NEWEST,
            voter: self.flag(),
            gave_up: None,
            changed: Revision(0),
        }
    }
}
