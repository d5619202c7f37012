//! Applies the leader's changes to slots. A plan can be stale, so each change is checked against its slot, the
//! [`Canaries`] and the [`Budget`], and refused on its own.

use std::sync::Arc;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, JobVersion, SlotRole, Task, TaskId, TaskState, TaskStatus};

use super::{SlotHeads, budget::Budget, canaries::Canaries, dependencies, deployment, stale_plan, tracking};
use crate::{
    Change, NewTasks, Object, Receipt, Rejection, State,
    apply::{Edit, Transaction, task},
    feature::Feature,
    pb::{RolloutStep, SlotAction, SlotChange},
    tables::event,
};

pub(super) fn apply(tx: &mut Transaction<'_>, step: &RolloutStep) -> Result<Receipt, Rejection> {
    let job = deployment::job_as_seen(tx.state, step.job, step.seen)?;
    let spec = job.spec().ok_or_else(stale_plan)?;
    let mut budget = Budget::new(tx.state, &job, spec, step.changes.len());
    let mut canaries = Canaries::if_changed_since(tx.state, &job, spec, step.seen);
    let mut changed = 0;
    let mut refused = Vec::new();
    for change in &step.changes {
        let id = TaskId(change.task);
        // A task that has changed since the plan was made has no slot here, which refuses the change.
        let slot = tx.state.task(id).filter(|task| task.changed.0 <= step.seen).map(|task| task.slot);
        let owned: Vec<Arc<Task>> =
            slot.into_iter().flat_map(|slot| tx.state.tasks_of_slot(job.id, slot)).cloned().collect();
        let tasks: Vec<&Task> = owned.iter().map(AsRef::as_ref).collect();
        // The budget comes last, so that an invalid change spends none of it.
        if let Some(heads) = SlotHeads::of(&tasks)
            && is_valid(&job, heads, change)
            && is_within_quota(tx.state, &job, heads, change)
            && canaries.as_mut().is_none_or(|canaries| canaries.take(heads.primary.slot, change))
            && budget.take(tx.state, heads, change.action())
        {
            write(tx, &tasks, heads, change);
            changed += 1;
        } else {
            refused.push(id);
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
    let names_expected_task = expected.is_some_and(|task| task.id.0 == change.task);
    let slot_is_open = heads.primary.desired < TaskState::Remove;
    let lacks_version =
        creates(change.action()).is_some() && !job.specs.contains_key(&JobVersion(change.version));
    names_expected_task && slot_is_open && !lacks_version
}

/// A global job may have released the slot's node since the plan was made, and another job may be using that quota.
fn is_within_quota(state: &State, job: &Job, heads: SlotHeads<'_>, change: &SlotChange) -> bool {
    // Entries of older cluster versions must replay with the result that they had.
    let needs_grant = state.has(Feature::QuotaGrants) && creates(change.action()).is_some();
    !needs_grant || state.is_granted(job, heads.primary.slot)
}

/// What a change does to one of the slot's existing tasks.
#[derive(Clone, Copy)]
struct Effect {
    stops: bool,
    role: SlotRole,
}

/// The first arm that matches decides.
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
    let revised = match action {
        SlotAction::ConfirmStable => Some(tracking::proven(&heads.primary.tracking)),
        SlotAction::Cancel => tracking::after_cancelled_move(tx.state, heads),
        _ => None,
    };
    if let Some(tracking) = revised {
        let task = Task { tracking, changed: at, ..heads.primary.clone() };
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
