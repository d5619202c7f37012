//! Dry runs: the reconcilers run on a copy of the state until it converges.
//!
//! Simulated agents start and stop tasks instantly, canaries are promoted and dependencies count as met, so a
//! rollout completes without its delays.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{
    Explanation, Job, JobId, JobOptions, JobSpec, NodeStatus, Slot, Task, TaskId, TaskState, TaskStatus,
    Term, update::MIN_HEALTHY,
};
use quorate_state::{
    Actor, Command, Envelope, Position, Receipt, Rejection, Report, State, apply,
    pb::{self, rollout_operation::Kind},
};

use crate::{Tick, bounds::MAX_TASKS, reconcile, successors};

/// More rounds than any rollout needs.
const MAX_ROUNDS: usize = 4096;

/// The planned change to one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotPlan {
    /// The slot.
    pub slot: Slot,
    /// Its current live task.
    pub before: Option<TaskId>,
    /// Its live task in [`DryRun::state`].
    pub after: Option<TaskId>,
}

/// The result of a dry run.
#[derive(Debug, Clone)]
pub struct DryRun {
    /// The copy of the state.
    pub state: State,
    /// The job in it.
    pub job: JobId,
    /// Whether the job would be unchanged.
    pub unchanged: bool,
    /// The slots that have or would have a task, in order.
    pub slots: Vec<SlotPlan>,
    /// How many tasks of each other job it would preempt.
    pub preempted: BTreeMap<JobId, u32>,
    /// The tasks that would keep running because their successors fit on no node, and why.
    pub blocked: Option<(Vec<TaskId>, Arc<Explanation>)>,
    /// Whether the state converged within the round limit.
    pub settled: bool,
}

/// Simulates applying `spec` at time `now`.
///
/// # Errors
/// The rejection that applying it would produce.
pub fn dry_run(view: &State, spec: Arc<JobSpec>, now: Timestamp) -> Result<DryRun, Rejection> {
    let mut simulation = Simulation::new(view, now);
    let receipt = simulation.run(Command::ApplyJob { spec: spec.clone(), expect: None })?;
    let Receipt::Job { id, unchanged, .. } = receipt else {
        return Err(Rejection::Gone { what: "job", id: 0 });
    };
    let stored = spec.job_options.clone();
    simulation.state.set_job_options(id, JobOptions { depends_on: Vec::new(), ..stored.clone() });
    let mut settled = false;
    for round in 0..MAX_ROUNDS {
        if !simulation.round(id, round == 0) {
            settled = true;
            break;
        }
    }
    simulation.state.set_job_options(id, stored);
    let slots = slots(view, &simulation.state, id);
    let preempted = preempted(view, &simulation.state, id);
    let blocked = blocked(&simulation.state, id, &slots, simulation.now);
    Ok(DryRun { state: simulation.state, job: id, unchanged, slots, preempted, blocked, settled })
}

/// The tasks that the update should have replaced, if the first one's successor does not fit.
fn blocked(
    after: &State,
    job: JobId,
    slots: &[SlotPlan],
    now: Timestamp,
) -> Option<(Vec<TaskId>, Arc<Explanation>)> {
    let job = after.job(job)?;
    let spec = job.spec().filter(|spec| !spec.kind.is_batch())?;
    let must_go = |task: &&Arc<Task>| {
        after
            .node_of(task)
            .is_some_and(|node| !job.is_current(task.version) || spec.placement.violated_by(node).is_some())
    };
    let left = slots.iter().filter_map(|slot| after.task(slot.after?));
    let tasks: Vec<TaskId> = left.filter(must_go).map(|task| task.id).collect();
    let action = pb::SlotAction::Replace.into();
    let change =
        pb::SlotChange { action, task: tasks.first()?.0, version: job.version.0, ..Default::default() };
    let (_, why) = successors::unplaceable(after, &Tick::full(now), job.id, &[change]).pop_first()?;
    Some((tasks, why))
}

/// Counts the tasks that were stopped for `job` between the two states.
fn preempted(before: &State, after: &State, job: JobId) -> BTreeMap<JobId, u32> {
    let key = after.job(job).map(|job| job.key().to_string());
    let mut counts = BTreeMap::new();
    for task in after.tasks_changed_since(before).filter_map(|id| after.task(id)) {
        if task.tracking.preempted_by().is_some_and(|by| Some(&by.job) == key.as_ref())
            && before.task(task.id).is_some_and(|old| old.tracking.preempted_by().is_none())
        {
            *counts.entry(task.job).or_default() += 1;
        }
    }
    counts
}

/// The copied state and its log position.
pub(crate) struct Simulation {
    pub(crate) state: State,
    at: Position,
    pub(crate) now: Timestamp,
    moved: bool,
}

impl Simulation {
    pub(crate) fn new(view: &State, now: Timestamp) -> Self {
        Self { state: view.clone(), at: view.applied(), now: now.max(view.now()), moved: false }
    }

    /// Applies the commands of a pass, except for those that [`is_beside_the_plan`]. Returns
    /// whether anything changed.
    fn run_pass(&mut self, commands: Vec<Command>) -> bool {
        self.moved = false;
        for command in commands.into_iter().filter(|command| !is_beside_the_plan(command)) {
            // A command invalidated earlier in this pass is replanned in the next.
            let _refused = self.run(command);
        }
        self.moved
    }

    pub(crate) fn run(&mut self, command: Command) -> Result<Receipt, Rejection> {
        self.at = Position { term: Term(self.at.term.0.max(1)), index: self.at.index.next() };
        let envelope = Envelope {
            proposed_at: self.now,
            fence: None,
            actor: Actor::User(Arc::from("plan")),
            request: None,
            trace: None,
            audit: None,
            command,
        };
        let applied = apply(&mut self.state, self.at, &envelope);
        self.moved |= !applied.events.is_empty();
        applied.outcome
    }

    /// Runs one reconciler pass or, if that changes nothing, one agent step. Returns whether anything changed.
    fn round(&mut self, job: JobId, first: bool) -> bool {
        let jobs = BTreeSet::from([job]);
        let tick = Tick { jobs: (!first).then_some(&jobs), is_simulated: true, ..Tick::full(self.now) };
        let outcome = reconcile(&self.state, &tick);
        if !self.run_pass(outcome.commands) {
            let view = self.state.clone();
            let nominated: BTreeSet<_> =
                view.nominees().filter_map(|task| task.tracking.nominated()).collect();
            let neighbors = nominated.into_iter().flat_map(|node| view.tasks_on(node));
            let victims = neighbors.filter(|task| task.job != job && task.tracking.preempted_by().is_some());
            self.step_agents(view.tasks_of(job).chain(victims));
        }
        if !self.moved
            && let Some(job) = self.state.job(job)
        {
            let promote = promote_canaries(job);
            let _refused = self.run(promote);
        }
        self.moved || outcome.timers.get(&job).is_some_and(|at| self.wait(job, *at))
    }

    /// Advances the clock if `until` ends a wait for a ready task, rather than a deadline.
    fn wait(&mut self, job: JobId, until: Timestamp) -> bool {
        let Some(spec) = self.state.job(job).and_then(|job| job.spec()) else { return false };
        let update = spec.update_policy();
        let longest =
            (update.min_healthy.unwrap_or(MIN_HEALTHY) + update.delay).max(spec.migrate_policy().min_healthy);
        let waits = !spec.kind.is_batch()
            && self
                .state
                .tasks_of(job)
                .filter_map(|task| task.ready_since())
                .any(|since| until.since(since) <= longest);
        if waits {
            self.now = until;
        }
        waits
    }

    /// Moves tasks on ready nodes to their desired state. Returns whether anything changed since the last pass began.
    fn step_agents<'a>(&mut self, tasks: impl Iterator<Item = &'a Arc<Task>>) -> bool {
        let mut reports: BTreeMap<_, Vec<Report>> = BTreeMap::new();
        for task in tasks {
            let ready =
                task.node.and_then(|id| self.state.node(id)).filter(|n| n.status == NodeStatus::Ready);
            if let (Some(node), Some(status)) = (ready, self.next_status(task)) {
                reports.entry(node.id).or_default().push(Report { task: task.id, status });
            }
        }
        for (node, reports) in reports {
            for part in reports.chunks(MAX_TASKS) {
                let _refused = self.run(Command::ReportStatuses { node, reports: part.to_vec() });
            }
        }
        self.moved
    }

    /// The status that the task's agent would report next, if any.
    fn next_status(&self, task: &Task) -> Option<TaskStatus> {
        let state = task.status.state;
        let next = if state.is_terminal() {
            return None;
        } else if task.desired >= TaskState::Shutdown {
            TaskState::Shutdown
        } else if state < TaskState::Running {
            TaskState::Running
        } else {
            return None;
        };
        // Backdate the start, so that the task counts as having run for a while.
        let since = self.now.saturating_sub(Duration::from_secs(60));
        let running_since = (next == TaskState::Running).then_some(since);
        let status = TaskStatus::by_manager(next, self.now);
        Some(TaskStatus { seq: task.status.seq.saturating_add(1), running_since, ..status })
    }
}

/// The command with which a user promotes the job's canaries.
pub(crate) fn promote_canaries(job: &Job) -> Command {
    let namespace = job.namespace.to_string();
    let verb = pb::RolloutVerb::Promote.into();
    Kind::Control(pb::RolloutControl { namespace, job: job.name.to_string(), version: 0, verb }).into()
}

/// Why the update of a job that has come to rest has not reached all tasks, if that is for lack of a node.
pub(crate) fn update_obstacle(view: &State, job: JobId, now: Timestamp) -> Option<Arc<Explanation>> {
    blocked(view, job, &slots(view, view, job), now).map(|(_, why)| why)
}

/// Rebalancing is no effect of what is being planned, and the rollback of a failed deployment would hide why it failed.
fn is_beside_the_plan(command: &Command) -> bool {
    matches!(rollout_kind(command), Some(Kind::RebalanceStep(_))) || fails_deployment(command)
}

pub(crate) fn fails_deployment(command: &Command) -> bool {
    matches!(rollout_kind(command), Some(Kind::Assessment(one)) if one.status() == pb::DeploymentStatus::Failed)
}

fn rollout_kind(command: &Command) -> Option<&Kind> {
    let Command::Operation(operation) = command else { return None };
    let pb::operation::Area::Rollout(rollout) = operation.area() else { return None };
    rollout.kind.as_ref()
}

/// The slots before and after.
fn slots(before: &State, after: &State, job: JobId) -> Vec<SlotPlan> {
    let mut slots: BTreeMap<Slot, SlotPlan> = BTreeMap::new();
    let empty = |slot| SlotPlan { slot, before: None, after: None };
    for task in before.tasks_of(job).filter(|t| t.is_live()) {
        slots.entry(task.slot).or_insert_with(|| empty(task.slot)).before = Some(task.id);
    }
    for task in after.tasks_of(job).filter(|t| t.is_live()) {
        slots.entry(task.slot).or_insert_with(|| empty(task.slot)).after = Some(task.id);
    }
    slots.into_values().collect()
}
