//! History that the simulator records for the invariants.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use quorate_base::id::RequestId;
use quorate_model::{
    JobId, JobSpec, JobVersion, Name, NodeId, NodeStatus, Revision, Slot, SlotRole, Task, TaskId, TaskState,
    Term,
};
use quorate_state::{Applied, Change, Command, Envelope, Object, Receipt, Rejection, State};

use super::Orders;
use crate::invariants::Wait;

/// The world's own records.
#[derive(Debug, Default)]
pub struct Journal {
    /// What users have last asked of each job.
    pub wishes: super::Wishes,
    /// The ID and minimum version of each acknowledged job with no purge requested.
    pub acknowledged: BTreeMap<Name, (JobId, JobVersion)>,
    /// How often each request took effect.
    pub effects: BTreeMap<RequestId, u32>,
    /// When each node was last seen down, in milliseconds.
    pub last_down: BTreeMap<NodeId, u64>,
    /// When each node came back last, in milliseconds.
    pub came_back: BTreeMap<NodeId, u64>,
    /// Since when each down node is down, in milliseconds.
    pub down_since: BTreeMap<NodeId, u64>,
    /// When the current stable leadership began, in milliseconds.
    pub stable_since: Option<u64>,
    /// The latest pause of a leader or of the whole cluster, in milliseconds.
    pub last_pause: Range<u64>,
    /// When a plan of a leader was applied last, in milliseconds.
    pub last_plan: u64,
    /// Slots whose newest task failed by itself: its version and when, in milliseconds.
    pub failed: BTreeMap<(JobId, Slot), (JobVersion, u64)>,
    /// The versions and slots in which a task of each job has completed.
    pub successes: BTreeMap<JobId, BTreeSet<(JobVersion, Slot)>>,
    /// When a user changed each job last, in milliseconds.
    pub last_edit: BTreeMap<JobId, u64>,
    /// The newest fence that each agent accepted, by identity.
    pub fences: BTreeMap<String, (Term, u64)>,
    /// Set if an agent accepted a stale message.
    pub fence_violation: Option<String>,
    /// Set if a container was killed while its task was live on that node.
    pub killed_in_error: Option<String>,
    /// The tasks that were created to run beside another of their slot.
    pub surges: BTreeSet<TaskId>,
    /// The tasks that stayed wanted beside their replacement. One may start when its node returns.
    pub displaced: BTreeSet<TaskId>,
    /// When an operator last changed a node or the cluster version, in milliseconds.
    pub last_maintenance: Option<u64>,
    /// Whether a user has ever drained a node together with its volumes.
    pub has_evacuated: bool,
    /// What the users have ordered.
    pub orders: Orders,
    /// The jobs of which a task has run since they were last stopped.
    pub started: BTreeSet<JobId>,
    /// The slots that have preempted other tasks and have not started since.
    pub preemptors: BTreeMap<(JobId, Slot), Preemptor>,
    /// When an operator last changed each node's labels.
    pub relabelled: BTreeMap<NodeId, Revision>,
    /// When each surge task took over its slot, in milliseconds.
    pub promoted: BTreeMap<TaskId, u64>,
    /// Since when each wait has been listed, in milliseconds.
    pub waits: BTreeMap<Wait, u64>,
    /// When the waits were listed last, in milliseconds.
    pub waits_listed_at: u64,
    /// When the managers last learned that each task had become ready, in milliseconds.
    reported_ready: BTreeMap<TaskId, u64>,
    purges: BTreeMap<Name, Purges>,
    pub(super) connections: u64,
    pub(super) tokens: u64,
}

/// A slot for which other tasks were stopped.
#[derive(Debug)]
pub struct Preemptor {
    /// What it was to run.
    pub spec: Arc<JobSpec>,
    /// Whether a task of the slot has since failed to start.
    pub failed: bool,
}

/// Purges of a job that may still take effect.
#[derive(Debug, Default)]
struct Purges {
    unanswered: u32,
    lands_until: u64,
}

impl Journal {
    /// Records an applied entry.
    pub(crate) fn record(&mut self, now: u64, envelope: &Envelope, applied: &Applied) {
        // A rejection also counts: a retry must not execute again.
        let counts = applied.outcome.as_ref().map_or_else(Rejection::is_remembered, |_| true);
        if let (Some(request), false, true) = (&envelope.request, applied.replayed, counts) {
            *self.effects.entry(request.id.clone()).or_default() += 1;
        }
        if envelope.fence.is_some() && is_plan(&envelope.command) {
            self.last_plan = now;
        }
        // The leader purges a finished batch when its user's `keepFinished` has passed.
        if let (Command::DeleteJob { name, purge: true, .. }, None) = (&envelope.command, &envelope.request) {
            self.acknowledged.remove(name);
            self.purge_sent(name, now);
        }
        if envelope.request.is_some() {
            self.wishes.record(&envelope.command, applied);
        }
        // The leader takes the steps of an intent in its author's name.
        let by_user = envelope.request.is_some() || super::intent_action(&envelope.command).is_some();
        for event in &applied.events {
            if by_user && matches!(event.object, Object::Node(_) | Object::Settings(_)) {
                self.last_maintenance = Some(now);
            }
            self.has_evacuated |= matches!(&event.object, Object::Node(node) if node.drain.as_ref().is_some_and(|drain| drain.move_volumes));
            match &event.object {
                Object::Node(node) if node.status == NodeStatus::Down => {
                    self.last_down.insert(node.id, u64::MAX);
                    // An entry that waited for the end of a pause was proposed and dated before it.
                    let judged_at = if now == self.last_pause.end { self.last_pause.start } else { now };
                    self.down_since.entry(node.id).or_insert(judged_at);
                }
                Object::Node(node) => {
                    self.down_since.remove(&node.id);
                    if let Some(down) = self.last_down.get_mut(&node.id)
                        && *down == u64::MAX
                    {
                        *down = now;
                        self.came_back.insert(node.id, now);
                    }
                }
                Object::Job(job) if by_user => {
                    self.last_edit.insert(job.id, now);
                }
                Object::Task(task) => self.record_end(now, event.change, task),
                Object::Job(_) | Object::Manager(_) | Object::Settings(_) | Object::Resource(_) => {}
            }
        }
    }

    /// Records what only a comparison of the states shows.
    pub(crate) fn record_states(&mut self, now: u64, before: &State, after: &State, command: &Command) {
        self.orders.record(before, after, command);
        // A job that a user stops and starts again has no history.
        let is_wanted = |job: JobId| after.job(job).is_some_and(|job| job.status.wants_tasks());
        self.started.retain(|job| is_wanted(*job));
        // Updating or restarting a job, or resuming its failed deployment, orders another attempt.
        let attempt = |state: &State, job| Some(state.deployment(state.job(job)?)?.attempt_revision);
        let is_retried = |job: JobId| attempt(before, job) != attempt(after, job);
        self.preemptors.retain(|(job, _), _| is_wanted(*job) && !is_retried(*job));
        for node in after.nodes().filter(|node| node.changed == after.applied().index) {
            if before.node(node.id).is_some_and(|old| old.labels != node.labels) {
                self.relabelled.insert(node.id, node.changed);
            }
        }
        for id in after.tasks_changed_since(before) {
            if let Some((old, new)) = before.task(id).zip(after.task(id)) {
                if (old.tracking.role, new.tracking.role) == (SlotRole::Surge, SlotRole::Primary) {
                    self.promoted.insert(id, now);
                }
                self.record_start(now, old, new);
                self.record_preemption(after, old, new);
            }
        }
    }

    fn record_start(&mut self, now: u64, old: &Task, new: &Task) {
        if new.is_live() && new.is_up() && !old.is_up() {
            self.started.insert(new.job);
        }
        let restarted = old.status.running_since != new.status.running_since;
        if new.status.is_ready() && (restarted || !old.status.is_ready()) {
            self.reported_ready.insert(new.id, now);
        }
    }

    fn record_preemption(&mut self, state: &State, old: &Task, new: &Task) {
        let by = new.tracking.preempted_by().filter(|_| old.is_live()).and_then(|by| state.task(by.task));
        if let Some((by, spec)) = by.and_then(|by| Some((by, state.spec_of(by)?))) {
            let fresh = || Preemptor { spec: spec.clone(), failed: false };
            let known = self.preemptors.entry((by.job, by.slot)).or_insert_with(fresh);
            if !known.spec.runs_like(spec) {
                *known = fresh();
            }
        }
        let slot = (new.job, new.slot);
        let never_ran = new.status.running_since.is_none();
        if !old.is_live() {
            return;
        }
        // The victims' node was drained or lost before the task could try it, so the room was never used.
        let nominated = old.tracking.nominated();
        let is_withdrawn = new.is_unplaced() && nominated.is_some() && new.tracking.nominated().is_none();
        // A global job's task keeps its nomination, because it is stopped with its node.
        let is_node_unusable =
            nominated.and_then(|id| state.node(id)).is_some_and(|node| !node.takes_tasks());
        let is_stopped_with_node = old.is_unplaced() && !new.is_live() && is_node_unusable;
        // The node was lost while the task was starting there, and nothing has failed yet.
        let is_replaced = !new.is_live() || new.tracking.role == SlotRole::Displaced;
        let is_lost = (is_replaced && state.is_lost(new)) || new.status.state == TaskState::Orphaned;
        let is_lost_untried = is_lost && self.preemptors.get(&slot).is_some_and(|known| !known.failed);
        let lost_its_room = is_withdrawn || is_stopped_with_node || is_lost_untried;
        // The slot's update begins anew after a task of an earlier release has come back with its node.
        let is_adopted = (old.tracking.role, new.tracking.role) == (SlotRole::Displaced, SlotRole::Primary);
        let is_outdated = state.job(new.job).is_some_and(|job| !job.is_current(new.version));
        if !never_ran || lost_its_room || (is_adopted && is_outdated) || new.desired == TaskState::Remove {
            self.preemptors.remove(&slot);
        } else if let Some(preemptor) = self.preemptors.get_mut(&slot) {
            let same = state.spec_of(new).is_some_and(|spec| spec.runs_like(&preemptor.spec));
            preemptor.failed |= same && matches!(new.status.state, TaskState::Failed | TaskState::Rejected);
            // The count starts again with the victims on the new node.
            preemptor.failed &= !is_nominated_off_unusable_node(state, old, new);
        }
    }

    /// Since when the managers have known a task and its node as ready, in milliseconds.
    #[must_use]
    pub fn ready_since(&self, state: &State, task: &Task) -> Option<u64> {
        let task = state.task(task.id).filter(|task| state.is_ready(task))?;
        let returned = task.node.and_then(|node| self.came_back.get(&node));
        self.reported_ready.get(&task.id).max(returned).copied()
    }

    /// Replaces the list of waits. Those that were listed before keep their start.
    pub(crate) fn record_waits(&mut self, now: u64, waits: Vec<Wait>) {
        let known = std::mem::take(&mut self.waits);
        for wait in waits {
            let since = known.get(&wait).copied().unwrap_or(now);
            self.waits.insert(wait, since);
        }
        self.waits_listed_at = now;
    }

    fn record_end(&mut self, now: u64, change: Change, task: &Task) {
        if task.tracking.role == SlotRole::Surge {
            self.surges.insert(task.id);
        }
        if task.tracking.role == SlotRole::Displaced {
            self.displaced.insert(task.id);
        }
        if task.status.state == TaskState::Complete {
            self.successes.entry(task.job).or_default().insert((task.version, task.slot));
        }
        let failed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
        // A task that failed long ago is updated again when it is retired.
        let is_retired = task.tracking.role == SlotRole::Retired;
        if change == Change::Updated && failed && !is_retired && task.desired <= TaskState::Running {
            self.failed.insert((task.job, task.slot), (task.version, now));
        }
    }

    /// A user asks for a purge: from now on the job may vanish.
    pub(super) fn purge_asked(&mut self, job: &Name) {
        self.acknowledged.remove(job);
        self.purges.entry(job.clone()).or_default().unanswered += 1;
    }

    /// Records a purge attempt that arrives by `until`, even if an earlier attempt has completed.
    pub(super) fn purge_sent(&mut self, job: &Name, until: u64) {
        let purges = self.purges.entry(job.clone()).or_default();
        purges.lands_until = purges.lands_until.max(until);
    }

    /// Records the response to a request first sent at `asked`.
    pub(super) fn acked(&mut self, job: &Name, command: &Command, asked: u64, applied: &Applied) {
        let purges = self.purges.entry(job.clone()).or_default();
        match (command, &applied.outcome) {
            (Command::DeleteJob { purge, .. }, _) => purges.unanswered -= u32::from(*purge),
            (_, Ok(Receipt::Job { id, version, .. }))
                if purges.unanswered == 0 && purges.lands_until < asked =>
            {
                let known = self.acknowledged.entry(job.clone()).or_insert((*id, *version));
                known.1 = known.1.max(*version);
            }
            _ => {}
        }
    }

    /// Records that an agent accepted a message, and checks its fence.
    pub(crate) fn record_fence(&mut self, agent: &str, fence: (Term, u64)) {
        let newest = self.fences.entry(agent.to_owned()).or_insert(fence);
        if fence < *newest {
            self.fence_violation = Some(format!("{agent} accepted {fence:?} after {newest:?}"));
        }
        *newest = fence.max(*newest);
    }

    /// A running container is killed because its task is no longer assigned.
    pub(crate) fn killed(&mut self, state: &State, agent: &Name, task: TaskId) {
        let node = state.node_named(agent).map(|n| n.id);
        let wanted = state.task(task).filter(|t| t.is_live() && t.node.is_some() && t.node == node);
        if wanted.is_some() {
            self.killed_in_error = Some(format!("{agent} killed {task}, which is wanted there"));
        }
    }
}

/// Whether a task's nomination has moved, from a node that takes no tasks any more.
fn is_nominated_off_unusable_node(state: &State, old: &Task, new: &Task) -> bool {
    let Some((from, to)) = old.tracking.nominated().zip(new.tracking.nominated()) else { return false };
    from != to && state.node(from).is_none_or(|node| !node.takes_tasks())
}

/// Whether a controller proposes such a command, and not the dispatcher.
fn is_plan(command: &Command) -> bool {
    !matches!(
        command,
        Command::ReportStatuses { .. } | Command::RegisterNode { .. } | Command::UpdateSettings { .. }
    )
}
