//! Runs a cluster through time with incremental passes, and agents whose tasks behave according to their image.

use std::time::Duration;

use quorate_model::{
    HealthState, JobId, JobSpec, NodeId, SlotRole, Task, TaskHealth, TaskId, TaskState, TaskStatus, Volume,
    options::UpdateOptions,
};
use quorate_orchestrator::Passes;
use quorate_state::{
    Command, lab,
    pb::{self, rollout_operation::Kind},
};

use crate::cluster::Cluster;

pub(crate) struct Scenario {
    pub(crate) cluster: Cluster,
    pub(crate) job: JobId,
    pub(crate) passes: Passes,
    /// The fewest ready slots since the job first settled.
    pub(crate) fewest: usize,
    /// The image that the surge tasks of slot 0 behave like, instead of their own.
    pub(crate) broken_copy: Option<&'static str>,
}

/// `spec` with another image and update policy. The images `missing`, `crash` (after 8 s) and `unready` are broken, and
/// `pulling` never starts.
pub(crate) fn release(spec: JobSpec, image: &str, edit: impl FnOnce(&mut UpdateOptions)) -> JobSpec {
    let mut spec = lab::with_image(spec, image);
    edit(spec.job_options.update.get_or_insert_default());
    spec
}

pub(crate) fn reserving(mut spec: JobSpec, cpu_millis: u64) -> JobSpec {
    spec.containers.values_mut().for_each(|container| container.reserve.cpu_millis = cpu_millis);
    spec
}

pub(crate) fn with_volume(mut spec: JobSpec) -> JobSpec {
    spec.volumes.insert(
        "data".parse().unwrap(),
        Volume::Named { source: "data".into(), options: Default::default() },
    );
    spec
}

pub(crate) fn apply(spec: JobSpec) -> Command {
    Command::ApplyJob { spec: spec.into(), expect: None }
}

pub(crate) fn control(verb: pb::RolloutVerb) -> Kind {
    Kind::Control(pb::RolloutControl {
        namespace: "default".into(),
        job: "web".into(),
        version: 0,
        verb: verb.into(),
    })
}

pub(crate) fn drain(node: &str, deadline_secs: Option<u64>) -> Kind {
    Kind::Drain(pb::NodeDrain {
        node: node.into(),
        deadline_ms: deadline_secs.map(|s| s * 1000),
        ..Default::default()
    })
}

impl Scenario {
    pub(crate) fn new(nodes: u32, spec: JobSpec) -> Self {
        let mut cluster = Cluster::new(nodes);
        let job = cluster.submit(spec);
        let mut scenario = Self { cluster, job, passes: Passes::default(), fewest: 0, broken_copy: None };
        scenario.wait(20);
        Self { fewest: scenario.ready().len(), ..scenario }
    }

    /// Applies a command and lets `seconds` pass.
    pub(crate) fn run(&mut self, command: impl Into<Command>, seconds: u64) {
        self.cluster.lab.done(command.into()).unwrap();
        self.wait(seconds);
    }

    /// The error of a command that must change nothing.
    pub(crate) fn refused(&mut self, command: impl Into<Command>) -> String {
        let applied = self.cluster.lab.apply(command.into());
        assert_eq!(applied.events, []);
        applied.outcome.unwrap_err().to_string()
    }

    pub(crate) fn wait(&mut self, seconds: u64) {
        for second in 0..=seconds {
            self.cluster.lab.pass(Duration::from_secs(second.min(1)));
            assert!(
                (0..200).any(|_| !self.pass() && !self.step_agents()),
                "the cluster does not come to rest"
            );
        }
    }

    fn pass(&mut self) -> bool {
        self.passes.assume_prepared(!self.cluster.prepares);
        let commands = self.passes.pass(&self.cluster.lab.state, self.cluster.lab.now, &[]).commands;
        for command in &commands {
            self.propose(command.clone());
            let mut slots: Vec<_> = self.ready().iter().map(|task| task.slot).collect();
            slots.dedup();
            self.fewest = self.fewest.min(slots.len());
        }
        !commands.is_empty()
    }

    /// Applies a command as the leader, which is how a rollback is known to be automatic.
    fn propose(&mut self, command: Command) {
        let lab = &mut self.cluster.lab;
        let envelope = quorate_state::Envelope {
            proposed_at: lab.now,
            fence: Some(lab.at.term),
            actor: quorate_state::Actor::Manager("m1".parse().unwrap()),
            request: None,
            trace: None,
            audit: None,
            command,
        };
        lab.push(&envelope).outcome.unwrap();
    }

    fn step_agents(&mut self) -> bool {
        let view = self.cluster.lab.state.clone();
        let now = self.cluster.lab.now;
        for task in view.tasks().filter(|task| task.holds_resources() && !view.is_lost(task)) {
            let uptime = task.status.running_since.map(|since| now.since(since).as_secs());
            let is_first_copy = task.slot.0 == 0 && task.tracking.role == SlotRole::Surge;
            let image =
                self.broken_copy.filter(|_| is_first_copy).map_or_else(|| self.image(task), str::to_owned);
            let state = match (image.as_str(), uptime) {
                _ if !task.is_live() => TaskState::Shutdown,
                _ if task.status.unknown => continue,
                ("pulling", _) => continue,
                ("missing", _) => TaskState::Rejected,
                ("crash", Some(8..)) => TaskState::Failed,
                (_, None) => TaskState::Running,
                (_, Some(_)) => continue,
            };
            let failing = TaskHealth { state: HealthState::Unhealthy, output: "HTTP 503".into(), lapses: 0 };
            let health = (image == "unready").then(|| failing.into());
            self.cluster
                .tell(task.id, TaskStatus { state, running_since: Some(now), health, ..task.status.clone() });
        }
        view.applied() != self.cluster.lab.state.applied()
    }

    fn image(&self, task: &Task) -> String {
        self.cluster.lab.state.spec_of(task).unwrap().containers["app"].image.clone().unwrap()
    }

    pub(crate) fn ready(&self) -> Vec<Task> {
        let view = &self.cluster.lab.state;
        view.tasks_of(self.job).filter(|task| view.is_ready(task)).map(|task| Task::clone(task)).collect()
    }

    pub(crate) fn ids(&self) -> Vec<TaskId> {
        self.ready().iter().map(|task| task.id).collect()
    }

    /// The nodes of the ready tasks, by slot.
    pub(crate) fn nodes(&self) -> Vec<u32> {
        self.ready().iter().filter_map(|task| task.node).map(|NodeId(id)| id).collect()
    }

    /// The number of ready tasks with this image.
    pub(crate) fn serving(&self, image: &str) -> usize {
        self.ready().iter().filter(|task| self.image(task) == image).count()
    }

    pub(crate) fn deployment(&self, version: u32) -> &pb::Deployment {
        self.cluster
            .lab
            .state
            .get(&quorate_state::rollout::deployment_key("default", "web", version))
            .unwrap()
    }

    pub(crate) fn status(&self, version: u32) -> &'static str {
        self.deployment(version).status().as_str()
    }

    pub(crate) fn job_status(&self) -> &'static str {
        self.cluster.lab.job_record(self.job).unwrap().status.as_str()
    }
}
