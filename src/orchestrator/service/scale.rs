//! Closes surplus slots and opens missing ones.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use quorate_base::time::Timestamp;
use quorate_model::{JobSpec, JobVersion, Node, NodeId, NodeStatus, Slot, Task, TaskState};
use quorate_state::{
    Command,
    pb::{Deployment, DeploymentStatus, SlotAction, SlotChange},
    volume::image_volumes,
};

use super::{
    Context,
    replica::{Replica, change},
};
use crate::{
    bounds::{self, NewTask},
    deferral,
    slot::SlotTasks,
    victims::victims,
};

/// A job's open slots, by what becomes of them.
#[derive(Default)]
pub(super) struct Roster<'a> {
    /// The replicas.
    pub(super) kept: Cow<'a, [SlotTasks<'a>]>,
    /// To be closed now.
    pub(super) surplus: Vec<SlotTasks<'a>>,
    /// Slots of a global job that only the constraints of its open deployment exclude. They are closed in turns.
    pub(super) leaving: Vec<SlotTasks<'a>>,
    /// The number of a global job's slots that wait for their node to return.
    pub(super) away: usize,
}

fn is_open(slot: &SlotTasks<'_>) -> bool {
    slot.heads().primary.desired < TaskState::Remove
}

pub(super) fn roster<'a>(cx: &Context<'_>, slots: &'a [SlotTasks<'a>]) -> Roster<'a> {
    let keeps_all =
        !cx.spec.kind.is_global() && slots.len() <= cx.desired as usize && slots.iter().all(is_open);
    if keeps_all {
        return Roster { kept: slots.into(), ..Roster::default() };
    }
    let mut open = slots.to_vec();
    open.retain(is_open);
    if !cx.spec.kind.is_global() {
        let count = open.len().saturating_sub(cx.desired as usize);
        let chosen = victims(cx.view, cx.tick, &open, count, cx.update.checks);
        let surplus = open.extract_if(.., |slot| chosen.contains(&slot.id)).collect();
        return Roster { kept: open.into(), surplus, ..Roster::default() };
    }
    let mut roster = Roster::default();
    for slot in open {
        match cx.view.node(NodeId(slot.id.0)) {
            Some(node) if cx.view.hosts(cx.job, node) => roster.kept.to_mut().push(slot),
            // The task can run nowhere else, so closing its slot would only restart it when the node returns.
            Some(node)
                if node.status == NodeStatus::Down && node.drain.is_none() && slot.live().is_some() =>
            {
                roster.away += 1;
            }
            Some(node) if is_excluded_by_update(cx, &slot, node) && has_use(cx, &slot) => {
                roster.leaving.push(slot);
            }
            Some(_) | None => roster.surplus.push(slot),
        }
    }
    roster
}

/// Whether the job's constraints changed against the node, rather than the node against the constraints.
fn is_excluded_by_update(cx: &Context<'_>, slot: &SlotTasks<'_>, node: &Node) -> bool {
    let update = cx.deployment.filter(|deployment| !deployment.initial && cx.view.has_safeguards());
    let Some(update) = update else { return false };
    let suits = |spec: &JobSpec| spec.placement.violated_by(node).is_none();
    let earlier = [JobVersion(update.from_version), slot.heads().primary.version];
    let suited_before =
        earlier.iter().filter_map(|version| cx.job.specs.get(version)).any(|spec| suits(spec));
    node.status == NodeStatus::Ready && !node.evicts_global_tasks() && suited_before && !suits(cx.spec)
}

/// Whether a leaving slot has a task, or would get one if its deployment halted. One that goes on after failing never halts.
fn has_use(cx: &Context<'_>, slot: &SlotTasks<'_>) -> bool {
    slot.live().is_some() || !cx.has_status(DeploymentStatus::Failed)
}

pub(super) fn close(slots: &[SlotTasks<'_>]) -> Vec<SlotChange> {
    slots.iter().map(|slot| change(SlotAction::Close, slot.heads().primary)).collect()
}

/// Creates the first task of each missing slot.
pub(super) fn open(cx: &Context<'_>, slots: &[SlotTasks<'_>], replicas: &[Replica<'_>]) -> Vec<Command> {
    let missing = (cx.desired as usize).saturating_sub(replicas.len());
    if missing == 0 {
        return Vec::new();
    }
    let Some(version) = version(cx, replicas) else { return Vec::new() };
    let allowance = deferral::allowance(cx.view, cx.tick, cx.job, version, missing);
    if allowance == 0 {
        return Vec::new();
    }
    // Where a slot's identity matters, its new task waits for the old one instead of taking another number.
    let reuse = cx.spec.kind.is_global()
        || cx.spec.has_local_volume()
        || cx.spec.single_instance()
        || cx.spec.replica_name().is_some()
        || !image_volumes::of_job(cx.view, cx.spec).is_empty();
    let used: BTreeSet<Slot> =
        slots.iter().filter(|s| is_open(s) || (!reuse && s.is_stopping(cx.view))).map(|s| s.id).collect();
    let numbers: Box<dyn Iterator<Item = u32> + '_> = if cx.spec.kind.is_global() {
        Box::new(cx.view.nodes().filter(|node| cx.view.hosts(cx.job, node)).map(|node| node.id.0))
    } else {
        Box::new(0..=u32::MAX)
    };
    let free = numbers.map(Slot).filter(|slot| !used.contains(slot)).take(allowance);
    let new_tasks = free.map(|slot| NewTask { slot, attempt: 0, not_before: Timestamp::EPOCH });
    bounds::create(cx.job.id, version, new_tasks.collect()).collect()
}

/// The version of new slots. It is the newest unless that is being held back or has failed.
fn version(cx: &Context<'_>, replicas: &[Replica<'_>]) -> Option<JobVersion> {
    let spreads =
        cx.advances() && cx.is_promoted() && cx.refresh.is_none() && !cx.has_status(DeploymentStatus::Failed);
    let held_back = cx.deployment.filter(|deployment| !deployment.initial && !spreads);
    let proven = held_back.and_then(|deployment| proven_version(cx, deployment, replicas));
    proven.or(cx.unmet.is_empty().then_some(cx.job.version))
}

/// The last stable version, unless another one has a better record right now.
fn proven_version(cx: &Context<'_>, deployment: &Deployment, replicas: &[Replica<'_>]) -> Option<JobVersion> {
    let stable = JobVersion(cx.refresh.map_or(deployment.from_version, |refresh| refresh.from_version));
    let stable_spec = cx.job.specs.get(&stable)?;
    let runs_stable = |task: &Task| cx.view.spec_of(task).is_some_and(|spec| spec.runs_like(stable_spec));
    let is_steady =
        |task: &Task| cx.is_ready_for(task, cx.min_healthy) && task.tracking.crash_streak().is_none();
    let primaries = || replicas.iter().map(|replica| replica.primary);
    let stable_works = primaries().any(|task| runs_stable(task) && is_steady(task));
    let is_failing =
        |task: &Task| task.tracking.crash_streak().is_some() || (task.is_up() && !task.status.is_ready());
    let stable_fails = primaries().any(|task| runs_stable(task) && is_failing(task));
    // After a failure, a stable version that runs nowhere has only its past to show. A pause is an order not to spread.
    let stable_is_gone = cx.has_status(DeploymentStatus::Failed) && !primaries().any(runs_stable);
    if cx.refresh.is_some() || stable_works || !(stable_fails || stable_is_gone) {
        return Some(stable);
    }
    let mut steady: BTreeMap<JobVersion, usize> = BTreeMap::new();
    for task in primaries().filter(|task| is_steady(task)) {
        *steady.entry(cx.same_version(task)).or_default() += 1;
    }
    Some(steady.into_iter().max_by_key(|(_, replicas)| *replicas).map_or(stable, |(version, _)| version))
}
