//! Opens a job's missing slots, and chooses their numbers and their version.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{JobVersion, Slot, Task};
use quorate_state::{
    Command,
    pb::{Deployment, DeploymentStatus},
    volume::image_volumes,
};

use super::{Context, replica::Replica, scale::is_open};
use crate::{
    bounds::{self, NewTask},
    deferral,
    slot::SlotTasks,
};

/// Creates the first task of each missing slot.
pub(super) fn open(context: &Context<'_>, slots: &[SlotTasks<'_>], replicas: &[Replica<'_>]) -> Vec<Command> {
    let missing = (context.desired as usize).saturating_sub(replicas.len());
    if missing == 0 {
        return Vec::new();
    }
    let Some(version) = version(context, replicas) else { return Vec::new() };
    let allowance = deferral::allowance(context.view, context.tick, context.job, version, missing);
    if allowance == 0 {
        return Vec::new();
    }
    let new_tasks = free_slots(context, slots, allowance).into_iter().map(NewTask::first).collect();
    bounds::create(context.job.id, version, new_tasks).collect()
}

/// The `count` lowest free slots. Those of a global job are numbered like its nodes.
fn free_slots(context: &Context<'_>, slots: &[SlotTasks<'_>], count: usize) -> Vec<Slot> {
    // Where a slot's identity matters, its new task waits for the old one instead of taking another number.
    let reuses_stopping_slots = slots_have_identity(context);
    let is_taken =
        |slot: &&SlotTasks<'_>| is_open(slot) || (!reuses_stopping_slots && slot.is_stopping(context.view));
    let taken: BTreeSet<Slot> = slots.iter().filter(is_taken).map(|slot| slot.id).collect();
    let is_free = |slot: &Slot| !taken.contains(slot);
    if context.is_global() {
        let hosts = context.view.nodes().filter(|node| context.view.hosts(context.job, node));
        hosts.map(|node| Slot(node.id.0)).filter(is_free).take(count).collect()
    } else {
        (0..=u32::MAX).map(Slot).filter(is_free).take(count).collect()
    }
}

fn slots_have_identity(context: &Context<'_>) -> bool {
    let spec = context.spec;
    spec.kind.is_global()
        || spec.has_local_volume()
        || spec.single_instance()
        || spec.replica_name().is_some()
        || !image_volumes::of_job(context.view, spec).is_empty()
}

/// The version of new slots. It is the newest unless that is being held back or has failed. `None` if they must wait.
fn version(context: &Context<'_>, replicas: &[Replica<'_>]) -> Option<JobVersion> {
    let is_held_back = !context.spreads_newest_version() || context.has_status(DeploymentStatus::Failed);
    if let Some(deployment) = context.deployment
        && !deployment.initial
        && is_held_back
        && let Some(proven) = proven_version(context, deployment, replicas)
    {
        // A version of another mode was not meant for these slots.
        let has_same_mode =
            context.job.specs.get(&proven).is_some_and(|spec| spec.kind.same_type(context.spec.kind));
        return has_same_mode.then_some(proven);
    }
    (!context.awaits_dependency()).then_some(context.job.version)
}

/// The last stable version, unless another one has a better record right now.
fn proven_version(
    context: &Context<'_>,
    deployment: &Deployment,
    replicas: &[Replica<'_>],
) -> Option<JobVersion> {
    let stable = JobVersion(context.refresh.map_or(deployment.from_version, |refresh| refresh.from_version));
    let stable_spec = context.job.specs.get(&stable)?;
    let primaries = || replicas.iter().map(|replica| replica.primary);
    let runs_stable =
        |task: &Task| context.view.spec_of(task).is_some_and(|spec| spec.runs_like(stable_spec));

    let stable_works = primaries().any(|task| runs_stable(task) && works(context, task));
    let stable_fails = primaries().any(|task| runs_stable(task) && is_failing(task));
    // After a failure, a stable version that runs nowhere has only its past to show. A pause is an order not to spread.
    let stable_is_gone = context.has_status(DeploymentStatus::Failed) && !primaries().any(runs_stable);
    let stable_is_in_doubt = !stable_works && (stable_fails || stable_is_gone);
    if context.refresh.is_some() || !stable_is_in_doubt {
        return Some(stable);
    }

    // The version that is held back is the last resort.
    let older_works = primaries().any(|task| !context.is_current(task) && works(context, task));
    let is_eligible = |task: &Task| !older_works || !context.is_current(task);
    let mut steady_replicas: BTreeMap<JobVersion, usize> = BTreeMap::new();
    for task in primaries().filter(|task| is_eligible(task) && is_steady(context, task)) {
        *steady_replicas.entry(context.same_version(task)).or_default() += 1;
    }
    // A tie goes to the older version, which has served for longer.
    let steadiest = steady_replicas.into_iter().rev().max_by_key(|(_, count)| *count);
    Some(steadiest.map_or(stable, |(version, _)| version))
}

/// Enough to keep a hold in force. Overriding one takes a steady task.
fn works(context: &Context<'_>, task: &Task) -> bool {
    context.is_ready(task) && task.tracking.crash_streak().is_none()
}

fn is_steady(context: &Context<'_>, task: &Task) -> bool {
    context.is_ready_for(task, context.min_healthy) && task.tracking.crash_streak().is_none()
}

fn is_failing(task: &Task) -> bool {
    let fails_checks = task.is_up() && !task.status.is_ready();
    task.tracking.crash_streak().is_some() || fails_checks
}
