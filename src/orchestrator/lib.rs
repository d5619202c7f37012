//! Decides which tasks should exist and in which desired state.
//!
//! Each reconciler is a pure function from a state view to commands. Restart counts, backoff and rollout progress
//! are all in the replicated state, so a new leader continues where the old one stopped, and a converged state
//! yields no commands.
//!
//! For each [`Track`], the leader runs [`Passes`] for each new revision and at each `wake_at`. It proposes the commands
//! fenced by its term and runs another pass after a rejection.

mod agenda;
pub mod alerts;
mod balance;
mod batch;
mod bounds;
pub mod conditions;
mod deferral;
mod drain;
mod dry_run;
mod ended;
mod explain;
mod global_batch;
pub mod image_copies;
pub mod image_updates;
mod keep_spread;
mod locality;
mod nodes;
mod outage;
mod pacing;
mod passes;
mod periodic;
mod placement;
mod precedence;
pub mod preparation;
pub mod promises;
mod promotion_room;
mod quota;
mod reaper;
mod rebuild;
mod restart;
mod retention;
mod service;
pub mod silence;
mod slot;
pub mod source;
pub mod stack;
mod stretch;
mod successors;
pub mod survival;
mod timeline;
mod track;
mod vacated;
mod victims;
pub mod volumes;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, NodeId, Revision, Task, TaskId};
use quorate_state::{Command, State};

pub use balance::{Move, Suggestion, suggest_moves};
pub use bounds::{MAX_PASS, MAX_TASKS};
pub use drain::{DrainStep, DrainTask, drain_report};
pub use dry_run::{DryRun, SlotPlan, dry_run};
pub use explain::{NodeReport, TaskReport, explain_task, pending_reason};
pub use outage::{Displaced, Outage, plan_outage};
pub use passes::Passes;
pub use stretch::{BEATS_PER_LEASE, stretch, stretched_lease};
pub use track::{BULK_TASKS, Track};

/// The inputs of a pass other than the state.
#[derive(Debug, Clone, Copy)]
pub struct Tick<'a> {
    /// The leader's clock.
    pub now: Timestamp,
    /// Ready nodes whose lease has expired on this leader's monotonic clock.
    pub overdue: &'a [NodeId],
    /// Ready nodes that are silent, but whose verdict the leader holds back. What they last reported may no longer be true.
    /// Sorted.
    pub suspected: &'a [NodeId],
    /// The jobs to reconcile. `None` means all.
    pub jobs: Option<&'a BTreeSet<JobId>>,
    /// Whether to place the pending tasks of all other jobs of the track too.
    pub backlog: bool,
    /// Without `backlog`, the other jobs whose pending tasks are placed.
    pub retried: &'a [JobId],
    /// Tasks of any job that ended during an update. Their room is kept, even if their job has its pass later.
    pub vacated: &'a [TaskId],
    /// The share of the work that this pass belongs to.
    pub track: Track,
    /// The start of this leader's work.
    pub takeover: Takeover,
    /// Whether the pass belongs to a plan or a simulation, which assumes that every node can prepare for its tasks.
    pub is_simulated: bool,
}

/// The first pass of a leader. Agents may have been unable to report before it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Takeover {
    /// When it ran.
    pub at: Timestamp,
    /// The revision that it saw.
    pub revision: Revision,
}

impl Tick<'_> {
    /// A pass over everything, by a long-standing leader.
    #[must_use]
    pub fn full(now: Timestamp) -> Self {
        Self {
            now,
            overdue: &[],
            suspected: &[],
            jobs: None,
            backlog: true,
            retried: &[],
            vacated: &[],
            track: Track::All,
            takeover: Takeover::default(),
            is_simulated: false,
        }
    }

    /// The later of the leader's clock and replicated time, so that setting a clock back cannot extend a backoff.
    #[must_use]
    pub fn moment(&self, view: &State) -> Timestamp {
        self.now.max(view.now())
    }

    /// Nothing is preempted while nodes are suspected, because they may return with the room that is missing.
    pub(crate) fn allows_preemption(&self) -> bool {
        self.suspected.is_empty()
    }

    /// Whether the task is on a suspected node.
    pub(crate) fn suspects(&self, task: &Task) -> bool {
        task.node.is_some_and(|node| self.suspected.binary_search(&node).is_ok())
    }

    /// When a single-instance task of a down node has certainly stopped. A new leader waits the whole delay, because its
    /// clock may be ahead of its predecessor's.
    pub(crate) fn fenced_at(&self, view: &State, task: &Task) -> Option<Timestamp> {
        Some(view.lost_since(task)?.max(self.takeover.at).saturating_add(view.fencing_delay(task)?))
    }

    /// The jobs to reconcile, in ID order.
    pub(crate) fn jobs<'b>(&'b self, view: &'b State) -> impl Iterator<Item = &'b Arc<Job>> {
        let all = self.jobs.is_none().then(|| view.jobs());
        let some = self.jobs.into_iter().flatten().filter_map(|id| view.job(*id));
        all.into_iter().flatten().chain(some)
    }
}

/// The result of a pass.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// To be proposed in this order.
    pub commands: Vec<Command>,
    /// When another pass is needed even if the state does not change.
    pub wake_at: Option<Timestamp>,
    /// When each job next needs a pass. None is before `wake_at`.
    pub timers: BTreeMap<JobId, Timestamp>,
}

impl Outcome {
    /// Requests a pass over one job at `at`.
    pub(crate) fn wake_job(&mut self, job: JobId, at: Timestamp) {
        self.timers.entry(job).and_modify(|known| *known = at.min(*known)).or_insert(at);
        self.wake(at);
    }

    /// Requests a pass at `at`. The earliest request wins.
    pub(crate) fn wake(&mut self, at: Timestamp) {
        self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
    }
}

/// A stateless reconciler for one concern.
pub trait Reconciler: Send + Sync {
    /// Its name in logs and metrics.
    fn name(&self) -> &'static str;

    /// Computes the commands that move `view` towards the desired state.
    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome;
}

/// All reconcilers in proposal order. Tasks are stopped before others are placed.
#[must_use]
pub fn registry() -> Vec<Box<dyn Reconciler>> {
    vec![
        Box::new(nodes::Nodes),
        Box::new(ended::Ended),
        Box::new(quota::Grants),
        Box::new(service::Service),
        Box::new(batch::Batch),
        Box::new(global_batch::GlobalBatch),
        Box::new(periodic::Periodic),
        Box::new(retention::Retention),
        Box::new(placement::Placement),
        Box::new(rebuild::Rebuild),
        Box::new(reaper::Reaper),
    ]
}

/// Runs all reconcilers in order.
#[must_use]
pub fn reconcile(view: &State, tick: &Tick<'_>) -> Outcome {
    let mut all = Outcome::default();
    for reconciler in registry() {
        let one = reconciler.reconcile(view, tick);
        all.commands.extend(one.commands);
        one.timers.into_iter().for_each(|(job, at)| all.wake_job(job, at));
        one.wake_at.into_iter().for_each(|at| all.wake(at));
    }
    all
}
