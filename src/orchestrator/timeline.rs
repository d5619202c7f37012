//! A leader and its agents on a copy of the state, with a clock that jumps from timer to timer.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

use quorate_base::time::Timestamp;
use quorate_model::{JobId, NodeId, Task, TaskState, TaskStatus};
use quorate_state::{Command, Report, State};

use crate::{
    MAX_TASKS, Passes,
    dry_run::{Simulation, fails_deployment},
    volumes::Moment,
};

/// The tasks and nodes that simulations with one [`Budget`] may visit. That takes a few seconds.
const MAX_WORK: usize = 5_000_000;
/// The work of a pass, and of each of its jobs, beyond that of tasks and nodes.
const OVERHEAD: usize = 20;
/// More passes than the replacement of a whole cluster's tasks needs.
const MAX_PASSES: usize = 4096;

/// Bounds simulations by their work, because a pure function has no clock.
pub(crate) struct Budget(Cell<usize>);

/// A simulation has reached its limit.
#[derive(Debug)]
pub(crate) struct Unfinished;

impl Default for Budget {
    fn default() -> Self {
        Self(Cell::new(MAX_WORK))
    }
}

impl Budget {
    pub(crate) fn spend(&self, work: usize) -> Result<(), Unfinished> {
        self.0.set(self.0.get().saturating_sub(work));
        if self.0.get() > 0 { Ok(()) } else { Err(Unfinished) }
    }
}

/// The state that a wanted task reaches on its node, at once. With `None`, it stays as it is.
pub(crate) type Agents<'a> = &'a dyn Fn(&State, &Task) -> Option<TaskState>;

pub(crate) struct Timeline<'a> {
    simulation: Simulation,
    passes: Passes,
    passes_left: usize,
    budget: &'a Budget,
    /// The state after the last pass.
    seen: State,
    /// The jobs that have changed since the agents last reported.
    unreported: BTreeSet<JobId>,
    /// Whether deployments may fail. The rollback that follows hides why.
    pub(crate) fails_deployments: bool,
}

impl<'a> Timeline<'a> {
    /// It reconciles `jobs`, and the others once something touches them.
    pub(crate) fn new(view: &State, now: Timestamp, jobs: BTreeSet<JobId>, budget: &'a Budget) -> Self {
        Self {
            simulation: Simulation::new(view, now),
            passes: Passes::simulated(view, &jobs),
            passes_left: MAX_PASSES,
            budget,
            seen: view.clone(),
            unreported: jobs,
            fails_deployments: true,
        }
    }

    pub(crate) fn state(&self) -> &State {
        &self.simulation.state
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.simulation.now
    }

    pub(crate) fn moment(&self) -> Moment {
        Moment { now: self.now(), takeover: Timestamp::EPOCH }
    }

    pub(crate) fn next_timer(&self) -> Option<Timestamp> {
        self.passes.next_timer()
    }

    pub(crate) fn advance(&mut self, to: Timestamp) {
        self.simulation.now = to.max(self.now());
    }

    /// Returns whether the command was accepted.
    pub(crate) fn propose(&mut self, command: impl Into<Command>) -> bool {
        self.simulation.run(command.into()).is_ok()
    }

    /// Runs passes and agents until only time can change anything. Returns whether a job has changed since the last rest.
    pub(crate) fn come_to_rest(&mut self, agents: Agents<'_>) -> Result<bool, Unfinished> {
        let mut has_changed = false;
        loop {
            if self.pass()? {
                has_changed = true;
            } else if self.passes.waiting_since().is_none() && !self.report(agents) {
                return Ok(has_changed);
            }
        }
    }

    /// Returns whether a job has changed since the last pass.
    fn pass(&mut self) -> Result<bool, Unfinished> {
        self.passes_left = self.passes_left.checked_sub(1).ok_or(Unfinished)?;
        for command in self.passes.pass(&self.simulation.state, self.simulation.now, &[]).commands {
            let is_withheld = !self.fails_deployments && fails_deployment(&command);
            if !is_withheld && !self.propose(command) {
                self.passes.retry();
            }
        }
        let view = self.state().clone();
        let mut touched = view.touched_since(&self.seen).unwrap_or_default().jobs;
        let work_of = |job: &JobId| OVERHEAD + view.tasks_of(*job).count() + view.node_count();
        let work: usize = touched.iter().map(work_of).sum();
        self.budget.spend(work + OVERHEAD + view.node_count() + view.unplaced_count())?;
        let has_changed = !touched.is_empty();
        self.unreported.append(&mut touched);
        self.seen = view;
        Ok(has_changed)
    }

    /// Returns whether any agent had something to report.
    fn report(&mut self, agents: Agents<'_>) -> bool {
        let jobs = std::mem::take(&mut self.unreported);
        let mut reports: BTreeMap<NodeId, Vec<Report>> = BTreeMap::new();
        for task in jobs.into_iter().flat_map(|job| self.state().tasks_of(job)) {
            if let Some((node, status)) = task.node.zip(self.next_status(task, agents)) {
                reports.entry(node).or_default().push(Report { task: task.id, status });
            }
        }
        for (&node, reports) in &reports {
            for part in reports.chunks(MAX_TASKS) {
                self.propose(Command::ReportStatuses { node, reports: part.to_vec() });
            }
        }
        !reports.is_empty()
    }

    fn next_status(&self, task: &Task, agents: Agents<'_>) -> Option<TaskStatus> {
        let old = &task.status;
        if !task.holds_resources() || self.state().is_lost(task) {
            return None;
        }
        let state = if task.is_live() { agents(self.state(), task)? } else { TaskState::Shutdown };
        let control_done = task.control().generation();
        let is_as_wanted = state == TaskState::Running && old.is_ready() && old.control_done >= control_done;
        // Only a user or the runtime's return can end these.
        let is_stuck = old.unknown || (old.is_suspended() && task.is_live());
        (!is_as_wanted && !is_stuck).then(|| TaskStatus {
            state,
            seq: old.seq.saturating_add(1),
            at: self.now(),
            running_since: old.running_since.or(Some(self.now())),
            health: old.health.clone().filter(|_| old.is_ready()),
            control_done,
            ..old.clone()
        })
    }
}
