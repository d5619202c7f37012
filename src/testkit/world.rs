//! The simulated cluster.
//!
//! A run has two phases. First the seed drives faults and user requests. Then both stop and the cluster must
//! converge. Invariants are checked after each entry, at each container start and at the end.

mod agent;
mod combined;
mod controller;
mod copies;
mod dispatcher;
mod drains;
mod faults;
mod fencing;
mod images;
mod journal;
mod leases;
mod log;
mod observe;
mod observe_combined;
mod observe_tenants;
mod operators;
mod orders;
mod outages;
mod power;
mod queue;
mod runtime;
mod script;
mod stacks;
mod synchronous;
mod tenants;
mod users;
mod wishes;
mod workload;

use quorate_base::{rand::Rng, time::Timestamp};
use quorate_model::{ClusterVersion, Task, Term};
use quorate_state::{State, lab::Lab};

use crate::{
    counters::{Counters, Sometimes},
    invariants::{self, Scene},
    tenant_jobs::gpus,
    trace::Trace,
};

pub use agent::{Agent, Container, TaskEntry};
pub use controller::Leader;
pub use copies::Rollback;
pub use faults::Profile;
pub use journal::{Journal, Preemptor};
pub use orders::{Order, Orders, Reach, release_of};
use outages::Pause;
pub(crate) use power::ELECTION_MS;
use queue::{Event, Queue};
pub(crate) use script::STARTUP_LABEL;
pub use synchronous::Mutant;
use users::Users;
pub use wishes::{Wishes, intent_action};
pub use workload::Workload;

/// Wall time at the start of every run.
pub const START: Timestamp = Timestamp::from_millis(1_700_000_000_000);
/// Length of the phase with faults, in milliseconds.
const SAFETY_MS: u64 = 60_000;
/// Time allowed for convergence, in milliseconds. It covers leases, an 8 s backoff and several rollouts.
const LIVENESS_MS: u64 = 200_000;
/// A run ends early once nothing was planned for this long, in milliseconds. It outlasts every fixed wait.
const SETTLED_MS: u64 = 30_000;
/// How often the combined and drain workloads list what waits, in milliseconds.
const AUDIT_MS: u64 = 1_000;
/// Machines of a world.
const AGENTS: usize = 5;

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The run.
    pub seed: u64,
    /// Simulated milliseconds since its start.
    pub at_ms: u64,
    /// Which invariant.
    pub invariant: &'static str,
    /// A description of the violation.
    pub detail: String,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { seed, at_ms, invariant, detail } = self;
        write!(
            f,
            "seed {seed} breaks {invariant:?} after {at_ms} simulated ms: {detail}\n\
             reproduce: QUORATE_SEED={seed} cargo nextest run -p quorate-testkit one_seed --no-capture"
        )
    }
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Hash of all events and of the final state.
    pub trace: u64,
    /// Applied log entries.
    pub entries: u64,
    /// Events of the queue.
    pub events: u64,
    /// The situations reached.
    pub counters: Counters,
}

/// The simulated cluster.
pub struct World {
    seed: u64,
    workload: Workload,
    /// See [`script`].
    is_scripted: bool,
    /// Milliseconds since the start.
    now: u64,
    rng: Rng,
    profile: Profile,
    queue: Queue,
    /// The replicated state.
    state: State,
    /// Raft's term; the leader of it is in `leaders` once elected.
    term: Term,
    /// Whether a proposal of this term was lost with its leader.
    torn: bool,
    pause: Option<Pause>,
    leaders: Vec<Leader>,
    agents: Vec<Agent>,
    power: power::Power,
    pub(crate) disks: copies::Disks,
    pub(crate) images: images::Images,
    leases: leases::Leases,
    synchronous: synchronous::Simulation,
    users: Users,
    journal: Journal,
    counters: Counters,
    trace: Trace,
    events: u64,
    entries: u64,
    /// The entries other than updates of standby copies. What depends only on the others is not computed again in between.
    changes: u64,
    failure: Option<Failure>,
    transcript: Option<Vec<String>>,
}

/// Runs a seed to its end.
///
/// # Errors
/// The first broken invariant.
pub fn run(seed: u64) -> Result<Summary, Failure> {
    World::new(seed, None).run().1
}

/// Runs a seed of the synchronous workload with a known bug.
///
/// # Errors
/// The first broken invariant.
pub fn run_mutant(seed: u64, mutant: Mutant) -> Result<(), Failure> {
    World::for_synchronous(seed, Some(mutant), false).run_synchronous()
}

/// Runs a seed and also returns a transcript of its events and commands.
pub fn run_with_transcript(seed: u64) -> (Vec<String>, Result<Summary, Failure>) {
    let (transcript, result) = World::new(seed, Some(Vec::new())).run();
    (transcript.unwrap_or_default(), result)
}

impl World {
    fn new(seed: u64, transcript: Option<Vec<String>>) -> Self {
        let mut rng = Rng::seeded(seed);
        let profile = Profile::draw(&mut rng);
        let agents = (0..AGENTS).map(|index| Agent::new(index, &mut rng)).collect();
        Self {
            seed,
            workload: Workload::of(seed),
            is_scripted: false,
            now: 0,
            rng,
            profile,
            queue: Queue::default(),
            state: Lab::at_version(ClusterVersion::FLOOR).state,
            term: Term(0),
            torn: false,
            pause: None,
            leaders: Vec::new(),
            agents,
            power: power::Power::default(),
            disks: copies::Disks::default(),
            images: images::Images::default(),
            leases: leases::Leases::default(),
            synchronous: synchronous::Simulation::default(),
            users: Users::default(),
            journal: Journal::default(),
            counters: Counters::default(),
            trace: Trace::default(),
            events: 0,
            entries: 0,
            changes: 0,
            failure: None,
            transcript,
        }
    }

    fn run(mut self) -> (Option<Vec<String>>, Result<Summary, Failure>) {
        if self.workload == Workload::Fencing {
            let mut world = Self::for_fencing(self.seed, self.transcript.is_some());
            let result = world.run_fencing();
            return (world.transcript.take(), result.map(|()| world.summary()));
        }
        if self.workload == Workload::Synchronous {
            let mut world = Self::for_synchronous(self.seed, None, self.transcript.is_some());
            let result = world.run_synchronous();
            return (world.transcript.take(), result.map(|()| world.summary()));
        }
        self.begin();
        while let (Some(event), None) = (self.next_event(), &self.failure) {
            match self.pause_delay(&event) {
                Some(delay) => self.at(delay, event),
                None => self.handle(event),
            }
        }
        if self.failure.is_none() {
            self.rest();
        }
        let transcript = self.transcript.take();
        match self.failure.take() {
            Some(failure) => (transcript, Err(failure)),
            None => (transcript, Ok(self.summary())),
        }
    }

    /// Adds a line to the transcript, if enabled.
    pub(crate) fn line(&mut self, text: impl FnOnce() -> String) {
        if let Some(transcript) = &mut self.transcript {
            transcript.push(format!("{:>7} {}", self.now, text()));
        }
    }

    fn begin(&mut self) {
        self.at(0, Event::Elect);
        for agent in 0..AGENTS {
            let delay = self.rng.between(10, 2_000);
            self.at(delay, Event::AgentStart { agent });
        }
        if self.workload.has_random_jobs() {
            self.at(50, Event::User);
        }
        self.at(20, Event::Operator);
        self.at(SAFETY_MS / 20, Event::Fault);
        self.at(SAFETY_MS, Event::Heal);
        match self.workload {
            Workload::Basic | Workload::Fencing | Workload::Synchronous => {}
            Workload::Tenants => {
                for agent in &mut self.agents {
                    agent.facts.devices = gpus(self.rng.below(4));
                }
                // Tenants begin after the upgrade.
                self.profile.upgrade_ms /= 4;
                self.at(100, Event::Tenant);
            }
            Workload::Combined => {
                self.profile = self.profile.calmer();
                self.at(100, Event::Combined);
                self.at(AUDIT_MS, Event::Audit);
                let first_outage = self.rng.between(combined::WARM_UP_MS, SAFETY_MS * 2 / 3);
                self.at(first_outage, Event::Outage);
            }
            Workload::Stacks => {
                self.profile.upgrade_ms = 0;
                self.at(2_000, Event::StackUser);
            }
            Workload::Drains => {
                self.profile = self.profile.calmer();
                self.assign_racks();
                self.at(100, Event::Drainer);
                self.at(AUDIT_MS, Event::Audit);
            }
        }
    }

    fn next_event(&mut self) -> Option<Event> {
        let (at, event) = self.queue.pop()?;
        let is_quiet = at > self.journal.last_plan.max(operators::RESUME_MS) + SETTLED_MS;
        let has_blocked_slot = || self.state.list::<quorate_state::pb::StrandedTask>("").next().is_some();
        if at > SAFETY_MS + LIVENESS_MS || (is_quiet && !self.awaits_stable_task() && !has_blocked_slot()) {
            return None;
        }
        self.now = at;
        self.events += 1;
        self.trace.word(at);
        self.trace.word(event.number());
        Some(event)
    }

    /// Whether a new job's deployment waits for a task to stay ready for twice the run that crashed.
    fn awaits_stable_task(&self) -> bool {
        let state = &self.state;
        let mut starting = state
            .jobs()
            .filter(|job| state.deployment(job).is_some_and(|one| one.initial && one.in_progress()));
        let is_recovering = |task: &Task| state.is_ready(task) && task.tracking.crash_streak().is_some();
        starting.any(|job| state.tasks_of(job.id).any(|task| is_recovering(task)))
    }

    /// Puts an event `delay` milliseconds ahead.
    fn at(&mut self, delay: u64, event: Event) {
        self.queue.push(self.now + delay, event);
    }

    /// Whether the cluster version has risen from the floor to the newest.
    pub(crate) fn is_upgraded(&self) -> bool {
        self.state.settings().version == ClusterVersion::NEWEST
    }

    fn healed(&self) -> bool {
        self.is_scripted || self.now >= SAFETY_MS
    }

    fn agent_named(&self, name: &str) -> Option<usize> {
        self.agents.iter().position(|agent| agent.name.as_str() == name)
    }

    /// Whether the leader of a term can give orders to an agent.
    fn is_reachable(&self, term: Term, agent: usize) -> bool {
        let agent = &self.agents[agent];
        agent.healthy() && agent.welcomed && agent.session == Some(term)
    }

    /// Wall-clock time without skew.
    fn wall(&self) -> Timestamp {
        Timestamp::from_millis(START.as_millis() + self.now)
    }

    fn handle(&mut self, event: Event) {
        if !matches!(event, Event::Commit { .. }) {
            self.line(|| format!("{event:?}"));
        }
        match event {
            Event::Commit { term, envelope, reply_to } => self.commit(term, &envelope, &reply_to),
            Event::Elect => self.elect(),
            Event::StepDown { term } => self.step_down(term),
            Event::Pass { term } => self.pass(term),
            Event::Lease { term } => self.watch_leases(term),
            Event::Dispatch { term } => self.dispatch(term),
            Event::ToLeader { term, agent, conn, message } => {
                self.leader_receives(term, agent, conn, message)
            }
            Event::ToAgent { agent, message } => self.agent_receives(agent, message),
            Event::Dial { agent, life } => self.dial(agent, life),
            Event::Broken { agent, conn } => self.broken(agent, conn),
            Event::Beat { agent, life } => self.beat(agent, life),
            Event::Work { agent, task, token } => self.work(agent, task, token),
            Event::AgentStart { agent } => self.start_agent(agent),
            Event::LinkUp { agent } => self.link(agent, true),
            Event::Fault => self.fault(),
            Event::Heal => self.heal(),
            Event::User => self.user_acts(),
            Event::Operator => self.operator_acts(),
            Event::Tenant => self.tenant_acts(),
            Event::Combined => self.combined_acts(),
            Event::Drainer => self.drainer_acts(),
            Event::StackUser => self.stack_user_acts(),
            Event::Outage => self.outage(),
            Event::Wake => self.wake(),
            Event::Copies => self.plan_copies(),
            Event::Copied { term, copying } => self.finish_mirror(term, *copying),
            Event::Images => self.plan_images(),
            Event::Fencing(event) => self.handle_lease_event(*event),
            Event::Audit => self.audit(),
            Event::Send { request } => self.send_request(request),
        }
    }

    /// Checks what must hold of the machines at any time.
    fn check_scene(&mut self) {
        let broken = invariants::always(&self.scene());
        self.fail(broken);
    }

    /// Lists what waits, and checks that nothing has waited too long.
    fn audit(&mut self) {
        self.at(AUDIT_MS, Event::Audit);
        let waits = invariants::waits(&self.scene());
        self.journal.record_waits(self.now, waits);
        self.check_scene();
    }

    /// Checks what must hold at rest.
    fn rest(&mut self) {
        let given_up = self.state.jobs().filter(|j| j.status.wants_tasks()).any(|job| {
            let last = |t: &Task| self.state.tasks_of_slot(job.id, t.slot).next_back().map(|l| l.id);
            self.state.tasks_of(job.id).any(|t| last(t) == Some(t.id) && !t.is_live())
        });
        self.counters.record_if(given_up, Sometimes::GivenUp);
        let broken = invariants::at_rest(&self.scene());
        self.fail(broken);
    }

    fn scene(&self) -> Scene<'_> {
        let leader = self.leader().map(|l| l.term);
        let Self { state, agents, journal, now, .. } = self;
        Scene { state, agents, journal, leader, now_ms: *now }
    }

    fn fail(&mut self, broken: Option<(&'static str, String)>) {
        if let (Some((invariant, detail)), None) = (broken, &self.failure) {
            self.failure = Some(Failure { seed: self.seed, at_ms: self.now, invariant, detail });
        }
    }

    fn summary(mut self) -> Summary {
        self.trace.text(&format!("{:?}", self.state.records().collect::<Vec<_>>()));
        Summary {
            trace: self.trace.value(),
            entries: self.entries,
            events: self.events,
            counters: self.counters,
        }
    }
}
