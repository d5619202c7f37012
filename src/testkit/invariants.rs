//! The invariants. Each file has one, with its rationale and a test that violates it.

mod acknowledged_jobs;
mod agent_fencing;
mod anti_affinity;
mod availability;
mod back_off;
mod batch_ends;
mod capacity;
mod completions;
mod converged;
mod devices;
mod exact_once;
mod fenced_plans;
mod held_up;
mod indexes;
mod justified_down;
mod known_nodes;
mod last_request;
mod leadership;
mod lost_nodes;
mod monotone_states;
mod no_orphans;
mod one_node_per_task;
mod ordered_releases;
mod orphans;
mod preemption;
mod progress;
mod purged_jobs;
mod quiet;
mod quotas;
mod rebalances;
pub(crate) mod room;
mod serving;
mod slots;
mod stated_reasons;
mod ticks;
mod time;
mod untouched;

#[cfg(test)]
mod fixture;

use quorate_model::{Task, Term};
use quorate_state::{
    Applied, Command, Envelope, Position, State,
    pb::{DiskPair, operation::Area, volume_operation::Action},
    volume,
};

pub use self::progress::Wait;
pub(crate) use self::progress::waits;
use crate::world::{Agent, Container, Journal};

/// `Err` describes the violation.
pub type Verdict = Result<(), String>;

/// One applied entry.
pub struct Step<'a> {
    /// The state before it.
    pub before: &'a State,
    /// The state after it.
    pub after: &'a State,
    /// The view that the leader planned it on, or else `before`.
    pub planned_on: &'a State,
    /// Its place in the log.
    pub at: Position,
    /// What was applied.
    pub envelope: &'a Envelope,
    /// The result.
    pub applied: &'a Applied,
    /// The world's records, with this entry.
    pub journal: &'a Journal,
    /// The machines.
    pub agents: &'a [Agent],
    /// Simulated milliseconds.
    pub now_ms: u64,
}

impl Step<'_> {
    /// Whether the task's volume is being moved to spread the replicas, while another replica serves.
    fn moves_with_data(&self, task: &Task) -> bool {
        let Some(namespace) = self.before.job(task.job).map(|job| job.namespace.as_str()) else {
            return false;
        };
        let is_frozen = |name: &str| self.after.volume(namespace, name).is_some_and(|record| record.frozen);
        volume::users(self.before, namespace).iter().any(|(name, user)| user.id == task.id && is_frozen(name))
            && self.after.tasks_of(task.job).any(|other| self.after.is_ready(other))
    }

    /// Whether the entry stops tasks in order to convert, move or promote a synchronous volume, or for a drain that takes the
    /// volumes along. The simulator's checks of those volumes judge that: no write may be lost, and the tasks must come back.
    fn hands_over_data(&self) -> bool {
        let Command::Operation(operation) = &self.envelope.command else { return false };
        let Area::Volume(operation) = operation.area() else { return false };
        let is_handover = matches!(operation.action, Some(Action::Step(_) | Action::Promote(_)));
        is_handover && (self.journal.has_evacuated || self.before.list::<DiskPair>("").next().is_some())
    }

    /// The container of a task.
    fn container(&self, task: &Task) -> Option<&Container> {
        self.agents.iter().find_map(|agent| agent.containers.get(&task.id))
    }

    /// The tasks that the entry created or updated.
    fn changed_tasks(&self) -> impl Iterator<Item = &Task> {
        self.after.tasks_changed_since(self.before).filter_map(|id| self.after.task(id)).map(AsRef::as_ref)
    }
}

/// The cluster at one moment.
pub struct Scene<'a> {
    /// The state.
    pub state: &'a State,
    /// The machines.
    pub agents: &'a [Agent],
    /// The world's records.
    pub journal: &'a Journal,
    /// Term of the elected leader.
    pub leader: Option<Term>,
    /// Simulated milliseconds.
    pub now_ms: u64,
}

/// Something that must hold.
pub struct Invariant {
    /// Its name.
    pub name: &'static str,
    /// The requirement that it checks.
    pub source: &'static str,
    /// Checked after every entry.
    pub step: Option<fn(&Step<'_>) -> Verdict>,
    /// Checked whenever a container starts, and once a second in the combined and drain workloads.
    pub always: Option<fn(&Scene<'_>) -> Verdict>,
    /// Checked after the cluster has had time to converge.
    pub at_rest: Option<fn(&Scene<'_>) -> Verdict>,
}

impl Invariant {
    const fn new(name: &'static str, source: &'static str) -> Self {
        Self { name, source, step: None, always: None, at_rest: None }
    }
}

/// All of them.
pub const ALL: [Invariant; 36] = [
    availability::INVARIANT,
    acknowledged_jobs::INVARIANT,
    back_off::INVARIANT,
    batch_ends::INVARIANT,
    capacity::INVARIANT,
    converged::INVARIANT,
    exact_once::INVARIANT,
    fenced_plans::INVARIANT,
    indexes::INVARIANT,
    justified_down::INVARIANT,
    known_nodes::INVARIANT,
    leadership::INVARIANT,
    lost_nodes::INVARIANT,
    monotone_states::INVARIANT,
    no_orphans::INVARIANT,
    agent_fencing::INVARIANT,
    one_node_per_task::INVARIANT,
    orphans::INVARIANT,
    purged_jobs::INVARIANT,
    quiet::INVARIANT,
    slots::INVARIANT,
    stated_reasons::INVARIANT,
    time::INVARIANT,
    untouched::INVARIANT,
    anti_affinity::INVARIANT,
    completions::INVARIANT,
    devices::INVARIANT,
    preemption::INVARIANT,
    quotas::INVARIANT,
    rebalances::INVARIANT,
    ticks::INVARIANT,
    serving::INVARIANT,
    ordered_releases::INVARIANT,
    progress::INVARIANT,
    held_up::INVARIANT,
    last_request::INVARIANT,
];

/// The name of a violated invariant and a description.
pub type Broken = Option<(&'static str, String)>;

/// The first invariant that an entry violates.
pub fn after_step(step: &Step<'_>) -> Broken {
    ALL.iter().find_map(|one| Some((one.name, one.step?(step).err()?)))
}

/// The first invariant that the nodes violate.
pub fn always(scene: &Scene<'_>) -> Broken {
    ALL.iter().find_map(|one| Some((one.name, one.always?(scene).err()?)))
}

/// The first invariant that the converged cluster violates.
pub fn at_rest(scene: &Scene<'_>) -> Broken {
    ALL.iter().find_map(|one| Some((one.name, one.at_rest?(scene).err()?)))
}

/// `Err` with the text unless `holds`.
fn ensure(holds: bool, text: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(text()) }
}
