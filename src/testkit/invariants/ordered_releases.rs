//! No slot moves to a release that nobody ordered.
//!
//! A slot may always go on with the release that it has. It gets another one only as far as the users' standing order
//! allows, so nothing but their command spreads a release that is paused, has failed or awaits promotion.

use std::collections::BTreeSet;

use quorate_model::{Job, NodeStatus, SlotRole, Task, TaskState};
use quorate_state::{State, pb::DeploymentStatus};

use super::{Invariant, Step, Verdict, ensure};
use crate::world::{Order, Reach, release_of};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new("only ordered releases spread", "no slot moves to a version that nobody ordered")
};

fn check(step: &Step<'_>) -> Verdict {
    for task in step
        .changed_tasks()
        .filter(|task| task.is_live() && matches!(task.tracking.role, SlotRole::Primary | SlotRole::Surge))
    {
        let old = step.before.task(task.id);
        // A displaced task that takes its slot back has been there all along.
        if old.is_some_and(|old| [task.tracking.role, SlotRole::Displaced].contains(&old.tracking.role)) {
            continue;
        }
        let Some(job) = step.after.job(task.job) else { continue };
        let allowed_in = |state: &State| {
            step.journal
                .orders
                .at(state, job.id)
                .is_none_or(|order| is_allowed(step, state, job, task, order))
        };
        ensure(allowed_in(step.planned_on) || allowed_in(step.before), || {
            let order = step.journal.orders.at(step.before, job.id);
            format!(
                "slot {} of {} gets {} with {}, against {order:?}",
                task.slot,
                job.key(),
                release(job, task),
                task.id
            )
        })?;
    }
    Ok(())
}

fn release<'a>(job: &'a Job, task: &Task) -> &'a str {
    job.specs.get(&task.version).map_or("", |spec| release_of(spec))
}

/// Whether `task`, which is new or has just taken over its slot, may run its release there.
fn is_allowed(step: &Step<'_>, state: &State, job: &Job, task: &Task, order: &Order) -> bool {
    let wanted = release(job, task);
    let newest = |role| {
        let mut tasks = state.tasks_of_slot(job.id, task.slot);
        tasks.rfind(|other| other.tracking.role == role && other.desired < TaskState::Remove)
    };
    let Some(primary) = newest(SlotRole::Primary) else {
        return is_allowed_in_new_slot(state, job, task, order);
    };
    let is_surge = task.tracking.role == SlotRole::Surge;
    let retries_surge =
        is_surge && newest(SlotRole::Surge).is_some_and(|surge| release(job, surge) == wanted);
    // The alternative is to stop the only task of the slot that serves, or may do so on a down node.
    let serves_alone =
        state.task(task.id).is_some_and(|surge| surge.status.is_ready()) && !state.is_ready(primary);
    if release(job, primary) == wanted || retries_surge || serves_alone {
        return true;
    }
    // A rollback goes on restoring the slots that serve nobody, even after it has failed elsewhere.
    let is_rollback = state
        .deployment(job)
        .is_some_and(|one| one.rollback_of != 0 && one.status() != DeploymentStatus::Paused);
    let restores_idle_slot = is_rollback && !state.is_ready(primary);
    wanted == order.release
        && match order.reach {
            Reach::Everywhere => true,
            Reach::Canaries => is_surge && canaries_are_few(step.after, state, job, wanted),
            Reach::Halted => restores_idle_slot,
        }
}

fn is_allowed_in_new_slot(state: &State, job: &Job, task: &Task, order: &Order) -> bool {
    let wanted = release(job, task);
    let from =
        state.deployment(job).and_then(|one| job.specs.get(&quorate_model::JobVersion(one.from_version)));
    let fallback = from.map(|from| release_of(from)).filter(|fallback| *fallback != wanted);
    let works = |name: &str| {
        let mut tasks = state.tasks_of(job.id).filter(|task| release(job, task) == name);
        tasks.any(|task| state.is_ready(task) && task.tracking.crash_streak().is_none())
    };
    // An order to scale up asks for replicas that serve, even if only a superseded canary has any.
    let outdoes_fallback = || works(wanted) && fallback.is_some_and(|fallback| !works(fallback));
    if wanted != order.release {
        // A canary counts only once it has taken over its slot.
        let mut primaries = state.tasks_of(job.id).filter(|task| task.tracking.role == SlotRole::Primary);
        let has_replica = primaries.any(|task| release(job, task) == wanted && state.is_ready(task));
        let is_held = order.reach != Reach::Everywhere;
        return order.earlier.contains(wanted) || (is_held && has_replica && outdoes_fallback());
    }
    // The same image was once allowed everywhere, in a version other than the one that is held back.
    let is_earlier_version = !job.is_current(task.version) && order.earlier.contains(wanted);
    // A halted deployment that changes only rules or values holds back no release.
    fallback.is_none() || order.reach == Reach::Everywhere || is_earlier_version || outdoes_fallback()
}

/// Counts the canaries in `state`, except on the nodes that are down in `known`.
fn canaries_are_few(state: &State, known: &State, job: &Job, wanted: &str) -> bool {
    let is_canary = |task: &&std::sync::Arc<Task>| {
        let mut slot = state.tasks_of_slot(job.id, task.slot);
        let primary = slot.rfind(|other| other.tracking.role == SlotRole::Primary);
        let differs = primary.is_some_and(|primary| release(job, primary) != wanted);
        // A global job starts another canary while the node of the first is down.
        let node = task.node.or_else(|| state.pinned_node(task)).and_then(|node| known.node(node));
        let is_away = node.is_some_and(|node| node.status == NodeStatus::Down);
        let is_own = state.deployment(job).is_some_and(|deployment| task.version.0 >= deployment.version);
        let is_surge = task.is_live() && task.tracking.role == SlotRole::Surge;
        is_surge && is_own && !is_away && release(job, task) == wanted && differs
    };
    let canaries: BTreeSet<_> = state.tasks_of(job.id).filter(is_canary).map(|task| task.slot).collect();
    let slots: BTreeSet<_> = state.tasks_of(job.id).map(|task| task.slot).collect();
    let slots = u32::try_from(slots.len()).unwrap_or(u32::MAX).max(state.desired_count(job));
    job.spec().is_some_and(|spec| canaries.len() <= spec.update_policy().canary.of(slots) as usize)
}

#[cfg(test)]
mod tests {
    use quorate_model::TaskId;
    use quorate_state::{
        Command, lab,
        pb::{RolloutControl, RolloutVerb, SlotAction, rollout_operation::Kind},
    };

    use super::*;
    use crate::invariants::fixture::{Case, service};

    /// Orders an update, and lets the leader apply `action` to the only slot.
    fn verdict(canary: &str, verbs: &[RolloutVerb], action: SlotAction) -> String {
        let mut case = Case::serving(service(1));
        let mut spec = lab::with_image(service(1), "app:2");
        spec.job_options.update.get_or_insert_default().canary = canary.to_owned();
        case.observe(Command::ApplyJob { spec: spec.into(), expect: None });
        for verb in verbs {
            let control = RolloutControl {
                namespace: "default".into(),
                job: "web".into(),
                version: 0,
                verb: (*verb).into(),
            };
            case.observe(Kind::Control(control).into());
        }
        let change = case.slot_change(action, TaskId(0));
        case.step(change, INVARIANT.step, |_| {}).err().unwrap_or_default()
    }

    #[test]
    fn trips_when_a_paused_or_unpromoted_release_spreads() {
        use RolloutVerb::{Pause, Resume};
        assert_eq!(verdict("", &[], SlotAction::Replace), "");
        assert!(verdict("", &[Pause], SlotAction::Replace).contains("gets app:2"));
        assert_eq!(verdict("", &[Pause, Resume], SlotAction::Replace), "");
        assert_eq!(verdict("1", &[], SlotAction::Surge), "");
        assert!(verdict("1", &[], SlotAction::Replace).contains("gets app:2"));
    }
}
