//! Applies the leader's changes to slots. A plan can be stale, so the disruption budget is checked again here.

use std::sync::Arc;

use quorate_base::time::Timestamp;
use quorate_model::{
    Job, JobId, JobSpec, JobVersion, NodeId, SlotRole, Task, TaskId, TaskState, TaskStatus,
    update::UpdatePolicy,
};

use super::{SlotHeads, dependencies, deployment, stale_plan, tracking};
use crate::{
    Change, NewTasks, Object, Receipt, Rejection, State,
    apply::{Edit, Transaction, task},
    pb::{RolloutStep, SlotAction, SlotChange},
    tables::event,
};

pub(super) fn apply(tx: &mut Transaction<'_>, step: &RolloutStep) -> Result<Receipt, Rejection> {
    let job = deployment::job_as_seen(tx.state, step.job, step.seen)?;
    let spec = job.spec().ok_or_else(stale_plan)?;
    let policy = tx.state.update_policy(&job, spec);
    let desired = tx.state.desired_count(&job);
    let mut budget = Budget { job: &job, spec, policy, desired, changes: step.changes.len(), ready: None };
    let mut changed = 0;
    let mut refused = Vec::new();
    for change in &step.changes {
        let id = TaskId(change.task);
        let slot = tx.state.task(id).filter(|task| task.changed.0 <= step.seen).map(|task| task.slot);
        let owned: Vec<Arc<Task>> =
            slot.into_iter().flat_map(|slot| tx.state.tasks_of_slot(job.id, slot)).cloned().collect();
        let tasks: Vec<&Task> = owned.iter().map(AsRef::as_ref).collect();
        let heads = SlotHeads::of(&tasks).filter(|heads| is_valid(&job, *heads, change));
        match heads.filter(|heads| budget.take(tx.state, *heads, change.action())) {
            Some(heads) => {
                write(tx, &tasks, heads, change);
                changed += 1;
            }
            None => refused.push(id),
        }
    }
    Ok(Receipt::Changed { changed, refused })
}

impl State {
    /// A copy of the state after `changes`, in which the job's stopping tasks have ended. It shows what room the successors
    /// will find, so the disruption budget is not checked.
    #[must_use]
    pub fn after_slot_changes(&self, job: JobId, changes: &[SlotChange]) -> Self {
        let mut state = self.clone();
        let edit = &Edit::of_trial(self.applied().index);
        let tx = &mut Transaction { state: &mut state, edit, events: &mut Vec::new() };
        for change in changes {
            let Some(task) = self.task(TaskId(change.task)) else { continue };
            let tasks: Vec<&Task> = self.tasks_of_slot(job, task.slot).map(AsRef::as_ref).collect();
            if let Some(heads) = SlotHeads::of(&tasks) {
                write(tx, &tasks, heads, change);
            }
        }
        let stopping: Vec<_> =
            state.tasks_of(job).filter(|task| state.is_stopping([task.as_ref()])).cloned().collect();
        for task in stopping {
            let status = TaskStatus::by_manager(TaskState::Shutdown, state.now());
            state.put_task(Task { status, ..Task::clone(&task) });
        }
        state
    }
}

/// The role of the task that an action creates.
fn creates(action: SlotAction) -> Option<SlotRole> {
    match action {
        SlotAction::Refill | SlotAction::Replace | SlotAction::Evict | SlotAction::Displace => {
            Some(SlotRole::Primary)
        }
        SlotAction::Surge => Some(SlotRole::Surge),
        SlotAction::Promote
        | SlotAction::Cancel
        | SlotAction::Close
        | SlotAction::Adopt
        | SlotAction::Release
        | SlotAction::ConfirmStable
        | SlotAction::Unspecified => None,
    }
}

/// Whether the slot is still as the change expects, so that a repeated plan has no second effect.
fn is_valid(job: &Job, heads: SlotHeads<'_>, change: &SlotChange) -> bool {
    let expected = match change.action() {
        SlotAction::Unspecified => None,
        SlotAction::Surge => heads.surge.or(Some(heads.primary)),
        SlotAction::Promote | SlotAction::Cancel => heads.surge,
        SlotAction::Adopt | SlotAction::Release => heads.displaced,
        SlotAction::Refill
        | SlotAction::Replace
        | SlotAction::Evict
        | SlotAction::Close
        | SlotAction::Displace
        | SlotAction::ConfirmStable => Some(heads.primary),
    };
    expected.is_some_and(|task| task.id.0 == change.task)
        && heads.primary.desired < TaskState::Remove
        && (creates(change.action()).is_none() || job.specs.contains_key(&JobVersion(change.version)))
}

/// The ready slots that one step may take away.
struct Budget<'a> {
    job: &'a Job,
    spec: &'a JobSpec,
    policy: UpdatePolicy,
    desired: u32,
    changes: usize,
    /// A lower bound of the ready slots, counted on first use.
    ready: Option<usize>,
}

impl Budget<'_> {
    /// Returns whether the action is allowed, and accounts for it.
    fn take(&mut self, state: &State, heads: SlotHeads<'_>, action: SlotAction) -> bool {
        let checks = self.policy.checks;
        let available = |task: &Task| state.is_available(task, checks);
        let primary = available(heads.primary);
        let surge = heads.surge.is_some_and(available);
        let forced =
            !self.spec.kind.is_global() && state.node_of(heads.primary).is_some_and(|n| n.drain_expired());
        let minimum = match action {
            SlotAction::Unspecified => return false,
            SlotAction::Refill => return !primary,
            SlotAction::Displace => return heads.primary.is_live() && state.is_lost(heads.primary),
            SlotAction::Adopt => return !primary && heads.displaced.is_some_and(|old| !state.is_lost(old)),
            SlotAction::Release => return primary || !heads.displaced.is_some_and(available),
            SlotAction::ConfirmStable => return primary,
            SlotAction::Evict | SlotAction::Promote if forced => {
                self.ready = None;
                return true;
            }
            SlotAction::Evict => return false,
            SlotAction::Promote => return surge || !primary,
            SlotAction::Surge | SlotAction::Cancel => return primary || !surge,
            _ if !primary && !surge => return true,
            SlotAction::Close if self.spec.kind.is_global() => {
                return state
                    .node(NodeId(heads.primary.slot.0))
                    .is_none_or(|node| !state.hosts(self.job, node));
            }
            SlotAction::Close => self.desired,
            SlotAction::Replace
                if self.policy.start_first && state.fencing_delay(heads.primary).is_none() =>
            {
                self.desired
            }
            SlotAction::Replace => self.desired.saturating_sub(self.policy.budget(self.desired)),
        };
        let job = self.job;
        let limit = self.desired as usize + self.changes;
        let global = self.spec.kind.is_global();
        let wanted = |task: &Task| !global || state.node_of(task).is_some_and(|node| state.hosts(job, node));
        let ready =
            self.ready.get_or_insert_with(|| state.count_slots(job, limit, |t| available(t) && wanted(t)));
        let allowed = *ready > minimum as usize;
        *ready -= usize::from(allowed);
        allowed
    }
}

/// What a change does to one of the slot's existing tasks.
#[derive(Clone, Copy)]
struct Effect {
    stops: bool,
    role: SlotRole,
}

fn effect(change: &SlotChange, task: &Task) -> Effect {
    use SlotRole::{Displaced, Primary, Retired, Surge};
    let role = task.tracking.role;
    let is_named = task.id.0 == change.task;
    let keep = Effect { stops: false, role };
    let stop = Effect { stops: true, role };
    let retire = Effect { stops: true, role: Retired };
    match (change.action(), role) {
        (SlotAction::Promote | SlotAction::Adopt, _) if is_named => Effect { stops: false, role: Primary },
        (SlotAction::Displace, _) if is_named => Effect { stops: false, role: Displaced },
        (SlotAction::Displace | SlotAction::Release, Displaced) | (SlotAction::Adopt, Primary) => retire,
        (SlotAction::Displace | SlotAction::Adopt | SlotAction::Release | SlotAction::ConfirmStable, _) => {
            keep
        }
        // Whatever happens to its replacement, a displaced task stays until that is ready.
        (_, Displaced) => keep,
        (SlotAction::Refill | SlotAction::Evict, Surge) => keep,
        (SlotAction::Refill | SlotAction::Evict, _) | (SlotAction::Surge, Surge) => stop,
        (SlotAction::Surge, _) => keep,
        (SlotAction::Promote, _) | (_, Surge) => retire,
        (SlotAction::Cancel, _) => keep,
        (SlotAction::Replace | SlotAction::Close | SlotAction::Unspecified, _) => stop,
    }
}

fn write(tx: &mut Transaction<'_>, tasks: &[&Task], heads: SlotHeads<'_>, change: &SlotChange) {
    let at = tx.edit.at;
    let edit = tx.edit.of_tasks(tx.state);
    let action = change.action();
    if action == SlotAction::ConfirmStable {
        let task = Task {
            tracking: tracking::proven(&heads.primary.tracking),
            changed: at,
            ..heads.primary.clone()
        };
        tx.events.push(event(at, Change::Updated, Object::Task(tx.state.put_task(task))));
    }
    for old in tasks {
        let Effect { stops, role } = effect(change, old);
        let mut task = if action == SlotAction::Close && old.desired < TaskState::Remove {
            task::with_desired(old, TaskState::Remove, &edit)
        } else if stops && old.is_live() {
            task::with_desired(old, TaskState::Shutdown, &edit)
        } else if role != old.tracking.role {
            Task { changed: at, ..Task::clone(old) }
        } else {
            continue;
        };
        task.tracking.role = role;
        if action == SlotAction::Adopt && role == SlotRole::Primary {
            task.tracking = tracking::adopted(task.tracking, &heads.primary.tracking);
        }
        tx.events.push(event(at, Change::Updated, Object::Task(tx.state.put_task(task))));
    }
    let Some(role) = creates(action) else { return };
    let version = JobVersion(change.version);
    let slot = heads.primary.slot;
    let attempt = change.attempt;
    let group =
        NewTasks { first: slot, count: 1, attempt, not_before: Timestamp::from_millis(change.not_before_ms) };
    let tracking = tracking::inherit(tx.state, heads, role, version, attempt);
    let task = Task { tracking, ..task::new_task(tx.state, at, heads.primary.job, version, slot, &group) };
    tx.events.push(event(at, Change::Created, Object::Task(tx.state.put_task(task))));
    dependencies::record_start(tx.state, heads.primary.job, version);
}
