//! Fixtures for testing that each invariant detects a violation.

use std::sync::Arc;

use quorate_base::rand::Rng;
use quorate_model::{Job, JobId, JobKind, JobSpec, NodeId, Resources, Slot, Task, TaskId, TaskState, Term};
use quorate_state::{
    Actor, Applied, Builder, Command, Envelope, NewTasks, Record, State,
    lab::{self, Lab},
    pb::{RolloutStep, SlotAction, SlotChange, rollout_operation::Kind},
};

use super::{Scene, Step, Verdict, waits};
use crate::{
    tenant_jobs::gpus,
    world::{Agent, Container, Journal},
};

/// Rebuilds the state, with consistent indexes, from modified records.
pub(super) fn rebuilt(state: &State, mut change: impl FnMut(Record) -> Record) -> State {
    let mut builder = Builder::default();
    state.records().for_each(|record| builder.push(change(record)).unwrap());
    builder.finish().unwrap()
}

/// The state with one task changed.
pub(super) fn with_task(state: &State, id: TaskId, change: impl Fn(&mut Task)) -> State {
    rebuilt(state, |record| match record {
        Record::Task(task) if task.id == id => {
            let mut task = (*task).clone();
            change(&mut task);
            Record::Task(task.into())
        }
        other => other,
    })
}

/// The state with the spec of the job of that name replaced.
pub(super) fn with_spec(state: &State, spec: &JobSpec) -> State {
    rebuilt(state, |record| match record {
        Record::Job(job) if job.name == spec.name => {
            let specs = [(job.version, Arc::new(spec.clone()))].into();
            Record::Job(Arc::new(Job { specs, ..(*job).clone() }))
        }
        other => other,
    })
}

/// A cluster that a test can corrupt.
pub(super) struct Case {
    pub(super) lab: Lab,
    pub(super) agents: Vec<Agent>,
    pub(super) journal: Journal,
    pub(super) now_ms: u64,
    pub(super) leader: Option<Term>,
}

pub(super) fn service(replicas: u32) -> JobSpec {
    lab::spec("web", JobKind::Service { replicas }).unwrap()
}

impl Case {
    /// A cluster in which task 0 of a service runs on node 0, and task 1 of `spec` is pending.
    pub(super) fn with_pending(spec: JobSpec) -> Self {
        let mut case = Self::new();
        for spec in [service(1), spec] {
            let job = case.lab.job(spec).unwrap();
            case.create(job, 0, 1);
        }
        case.start(TaskId(0), NodeId(0));
        case
    }

    /// Two machines with two devices each, which are healthy since the start; a minute has passed.
    pub(super) fn new() -> Self {
        let mut lab = Lab::new();
        let mut rng = Rng::seeded(1);
        let mut agents: Vec<Agent> = (0..2).map(|index| Agent::new(index, &mut rng)).collect();
        for agent in &mut agents {
            agent.up = true;
            let mut facts = lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
            facts.devices = gpus(2);
            let facts = Arc::new(facts);
            let name = agent.name.clone();
            let agent = agent.identity();
            lab.done(Command::RegisterNode { name, agent, facts }).unwrap();
        }
        Self { lab, agents, journal: Journal::default(), now_ms: 60_000, leader: Some(Term(1)) }
    }

    /// Two machines with a running service of one replica: task 0 on node 0.
    pub(super) fn running() -> Self {
        let mut case = Self::new();
        let job = case.lab.job(service(1)).unwrap();
        case.create(job, 0, 1);
        case.start(TaskId(0), NodeId(0));
        case
    }

    /// A cluster in which task 0 of `spec` has served on node 0 since the start, as the journal knows.
    pub(super) fn serving(spec: JobSpec) -> Self {
        let mut case = Self::new();
        let now_ms = std::mem::take(&mut case.now_ms);
        case.observe(Command::ApplyJob { spec: Arc::new(spec), expect: None });
        case.create(JobId(0), 0, 1);
        let pending = case.lab.state.clone();
        case.start(TaskId(0), NodeId(0));
        case.journal.record_states(0, &pending, &case.lab.state, &Command::MarkState);
        case.now_ms = now_ms;
        case
    }

    /// Applies a command that must succeed, and records it in the journal.
    pub(super) fn observe(&mut self, command: Command) {
        let before = self.lab.state.clone();
        self.lab.done(command.clone()).unwrap();
        self.journal.record_states(self.now_ms, &before, &self.lab.state, &command);
    }

    /// A step of the leader that takes a task's slot to the newest version of job 0.
    pub(super) fn slot_change(&self, action: SlotAction, task: TaskId) -> Command {
        let version = self.lab.job_record(JobId(0)).unwrap().version.0;
        let change = SlotChange { action: action.into(), task: task.0, version, ..SlotChange::default() };
        Kind::Step(RolloutStep { job: 0, seen: self.lab.at.index.0, changes: vec![change] }).into()
    }

    pub(super) fn create(&mut self, job: JobId, first: u32, count: u32) {
        let version = self.lab.job_record(job).unwrap().version;
        let not_before = self.lab.now;
        let groups = vec![NewTasks { first: Slot(first), count, attempt: 0, not_before }];
        self.lab.done(Command::CreateTasks { job, version, groups }).unwrap();
    }

    /// Places a task and lets it run.
    pub(super) fn start(&mut self, task: TaskId, node: NodeId) {
        self.lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
        self.lab.report(task, TaskState::Running).unwrap();
        self.contain(task, node.0 as usize);
    }

    /// A running container.
    pub(super) fn contain(&mut self, task: TaskId, agent: usize) {
        let (job, slot) = self.lab.state.task(task).map_or((JobId(9), Slot(9)), |t| (t.job, t.slot));
        self.agents[agent].containers.insert(task, Container::running(job, slot));
    }

    /// Records the waits of a cluster in which nothing happens for `millis`.
    pub(super) fn idle(&mut self, millis: u64) {
        self.journal.stable_since = Some(0);
        self.journal.waits.clear();
        for now_ms in [0, millis] {
            let Self { lab, agents, journal, .. } = &*self;
            let found = waits(&Scene { state: &lab.state, agents, journal, leader: None, now_ms });
            self.journal.record_waits(now_ms, found);
        }
    }

    pub(super) fn scene(&self, check: Option<fn(&Scene<'_>) -> Verdict>) -> Verdict {
        let Self { lab, agents, journal, leader, now_ms } = self;
        check.unwrap()(&Scene { state: &lab.state, agents, journal, leader: *leader, now_ms: *now_ms })
    }

    /// Applies a command, lets `modify` modify the result, and checks the step.
    pub(super) fn step(
        &mut self,
        command: Command,
        check: Option<fn(&Step<'_>) -> Verdict>,
        modify: impl FnOnce(&mut StepParts),
    ) -> Verdict {
        let before = self.lab.clone();
        let envelope = Envelope {
            proposed_at: self.lab.now,
            fence: Some(self.lab.at.term),
            actor: Actor::User("test".into()),
            request: None,
            trace: None,
            audit: None,
            command,
        };
        let applied = self.lab.push(&envelope);
        self.journal.record(self.now_ms, &envelope, &applied);
        self.journal.record_states(self.now_ms, &before.state, &self.lab.state, &envelope.command);
        let mut parts = StepParts { before, after: self.lab.clone(), envelope, applied };
        modify(&mut parts);
        check.unwrap()(&Step {
            before: &parts.before.state,
            after: &parts.after.state,
            planned_on: &parts.before.state,
            at: parts.after.at,
            envelope: &parts.envelope,
            applied: &parts.applied,
            journal: &self.journal,
            agents: &self.agents,
            now_ms: self.now_ms,
        })
    }
}

/// The parts of a step, before it is checked.
pub(super) struct StepParts {
    pub(super) before: Lab,
    pub(super) after: Lab,
    pub(super) envelope: Envelope,
    pub(super) applied: Applied,
}
