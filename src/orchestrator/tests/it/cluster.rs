//! A test cluster: the state, the reconcilers and agents stepped by the test.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{
    JobId, JobKind, JobSpec, Name, NodeId, NodeStatus, Resources, Task, TaskId, TaskState, TaskStatus,
};
use quorate_orchestrator::{Outcome, Reconciler, Tick, registry};
use quorate_state::{
    Command, Rejection, Report,
    lab::{self, Lab},
};

/// More passes than this indicate a loop.
const MAX_PASSES: usize = 200;

#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) lab: Lab,
    pub(crate) overdue: Vec<NodeId>,
    pub(crate) nodes: Vec<NodeId>,
    /// Whether the test carries out preparations. Otherwise, passes assume that they succeed.
    pub(crate) prepares: bool,
}

/// A service called `web`, image `app:1`, 0.1 CPU.
pub(crate) fn service(replicas: u32) -> JobSpec {
    lab::spec("web", JobKind::Service { replicas }).unwrap()
}

pub(crate) fn batch(completions: u32, parallelism: u32) -> JobSpec {
    lab::spec("import", JobKind::Batch { completions, parallelism }).unwrap()
}

impl Cluster {
    /// A cluster of equal nodes with one CPU each.
    pub(crate) fn new(nodes: u32) -> Self {
        Self::on(Lab::new(), nodes)
    }

    /// Like [`Self::new`], at the cluster version of `lab`.
    pub(crate) fn on(lab: Lab, nodes: u32) -> Self {
        let mut cluster = Self { lab, overdue: Vec::new(), nodes: Vec::new(), prepares: false };
        (0..nodes).for_each(|_| cluster.join());
        cluster
    }

    pub(crate) fn join(&mut self) {
        self.join_with("x86_64");
    }

    /// The node's replaced data stays a kept copy, until a test turns on its reuse with `standby::boot`.
    fn join_with(&mut self, arch: &str) {
        let mut facts = lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        facts.arch = arch.to_owned();
        facts.capabilities.remove("returns");
        self.nodes.push(self.lab.node_with(self.nodes.len() as u32, facts).unwrap());
    }

    /// Like [`Self::new`], for a test that carries out preparations.
    pub(crate) fn preparing(nodes: u32) -> Self {
        let mut cluster = Self::new(0);
        (0..nodes).for_each(|_| cluster.join_preparing("x86_64"));
        cluster
    }

    pub(crate) fn join_preparing(&mut self, arch: &str) {
        self.prepares = true;
        self.join_with(arch);
    }

    /// A cluster with a job that has settled and runs.
    pub(crate) fn with(nodes: u32, spec: JobSpec) -> (Self, JobId) {
        let mut cluster = Self::new(nodes);
        let job = cluster.lab.job(spec).unwrap();
        cluster.converge();
        (cluster, job)
    }

    pub(crate) fn ask(&self, reconciler: &dyn Reconciler) -> Outcome {
        let tick = Tick { overdue: &self.overdue, is_simulated: !self.prepares, ..Tick::full(self.lab.now) };
        reconciler.reconcile(&self.lab.state, &tick)
    }

    /// What the reconciler of that name asks for.
    pub(crate) fn outcome(&self, name: &str) -> Outcome {
        self.ask(registry().iter().find(|r| r.name() == name).unwrap().as_ref())
    }

    pub(crate) fn commands(&self, name: &str) -> Vec<Command> {
        self.outcome(name).commands
    }

    /// All reconcilers on one snapshot, then their commands in order. Returns how many there were.
    pub(crate) fn pass(&mut self) -> usize {
        let commands: Vec<Command> = registry().iter().flat_map(|r| self.ask(r.as_ref()).commands).collect();
        let count = commands.len();
        for command in commands {
            self.run(command);
        }
        count
    }

    /// Runs a planned command. It may be rejected as outdated, but not as invalid.
    pub(crate) fn run(&mut self, command: Command) {
        let applied = self.lab.apply(command.clone());
        if let Err(refusal) = applied.outcome {
            assert!(matches!(refusal, Rejection::WrongJobStatus { .. }), "{command:?}: {refusal}");
        }
    }

    /// Runs passes until there are no commands.
    pub(crate) fn settle(&mut self) {
        for _ in 0..MAX_PASSES {
            if self.pass() == 0 {
                return;
            }
        }
        panic!("the reconcilers do not come to rest");
    }

    /// Moves tasks on ready nodes to their desired state. Returns whether anything changed.
    pub(crate) fn step_agents(&mut self) -> bool {
        let todo: Vec<(TaskId, TaskState)> = self
            .lab
            .state
            .tasks()
            .filter(|t| t.node.is_some_and(|n| self.lab.state.node(n).unwrap().status == NodeStatus::Ready))
            .filter_map(|t| Some((t.id, next_status(t)?)))
            .collect();
        for (task, state) in &todo {
            self.lab.report(*task, *state).unwrap();
        }
        !todo.is_empty()
    }

    /// Runs reconcilers and agents until nothing changes, including after a rollout's minimum uptime.
    pub(crate) fn converge(&mut self) {
        for _ in 0..MAX_PASSES {
            self.settle();
            if self.step_agents() {
                continue;
            }
            let soon =
                |at: &quorate_base::Timestamp| at.since(self.lab.now) <= quorate_model::update::MIN_HEALTHY;
            let Some(at) = self.outcome("service").wake_at.filter(soon) else { return };
            self.lab.pass(at.since(self.lab.now));
        }
        panic!("the cluster does not converge");
    }

    /// Lets every back-off run out, again and again.
    pub(crate) fn wait_out(&mut self) {
        for _ in 0..20 {
            self.lab.pass(Duration::from_secs(700));
            self.converge();
        }
    }

    pub(crate) fn submit(&mut self, spec: JobSpec) -> JobId {
        self.lab.job(spec).unwrap()
    }

    pub(crate) fn scale(&mut self, replicas: u32) {
        let namespace = Name::default_namespace();
        let name = "web".parse().unwrap();
        self.lab.done(Command::ScaleJob { namespace, name, replicas, expect: None }).unwrap();
    }

    pub(crate) fn delete(&mut self, name: &str, purge: bool) {
        let namespace = Name::default_namespace();
        let name = name.parse().unwrap();
        self.lab.done(Command::DeleteJob { namespace, name, purge, expect: None }).unwrap();
    }

    pub(crate) fn judge(&mut self, node: NodeId, status: NodeStatus) {
        self.lab.done(Command::SetNodeStatus { node, status, reason: "test".into() }).unwrap();
    }

    /// The task that lives in each slot.
    pub(crate) fn live(&self, job: JobId) -> BTreeMap<u32, Task> {
        self.lab.state.tasks_of(job).filter(|t| t.is_live()).map(|t| (t.slot.0, (**t).clone())).collect()
    }

    /// Slots with a live task.
    pub(crate) fn slots(&self, job: JobId) -> Vec<u32> {
        self.live(job).into_keys().collect()
    }

    pub(crate) fn count(&self, job: JobId, state: TaskState) -> usize {
        self.lab.state.tasks_of(job).filter(|t| t.status.state == state).count()
    }

    /// Reports a status as the task's agent would.
    pub(crate) fn tell(&mut self, task: TaskId, status: TaskStatus) {
        let old = self.lab.state.task(task).unwrap();
        let node = old.node.unwrap();
        let status = TaskStatus { seq: old.status.seq + 1, at: self.lab.now, ..status };
        let reports = vec![Report { task, status }];
        self.lab.done(Command::ReportStatuses { node, reports }).unwrap();
    }

    /// The container of a running task ends, and the agent waits before it restarts it.
    pub(crate) fn wait_for_restart(&mut self, task: TaskId) {
        let status = self.lab.state.task(task).unwrap().status.clone();
        self.tell(task, TaskStatus { running_since: None, restarts: status.restarts + 1, ..status });
    }

    pub(crate) fn end(&mut self, task: TaskId, state: TaskState) {
        self.lab.report(task, state).unwrap();
    }
}

fn next_status(task: &Task) -> Option<TaskState> {
    let state = task.status.state;
    if state.is_terminal() {
        None
    } else if task.desired >= TaskState::Shutdown {
        Some(TaskState::Shutdown)
    } else {
        (state < TaskState::Running).then_some(TaskState::Running)
    }
}
