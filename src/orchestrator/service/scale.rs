//! Decides which of a job's slots stay.

use std::{borrow::Cow, sync::Arc};

use quorate_model::{JobSpec, JobVersion, Node, NodeId, NodeStatus, TaskState};
use quorate_state::pb::{DeploymentStatus, SlotAction, SlotChange};

use super::{Context, replica::change};
use crate::{slot::SlotTasks, victims::victims};

/// A job's open slots, by what becomes of them.
#[derive(Default)]
pub(super) struct Roster<'a> {
    /// The replicas.
    pub(super) kept: Cow<'a, [SlotTasks<'a>]>,
    /// To be closed now.
    pub(super) surplus: Vec<SlotTasks<'a>>,
    /// Slots of a global job that only the constraints or the mode of its open deployment exclude. They are closed in turns.
    pub(super) leaving: Vec<SlotTasks<'a>>,
    /// The number of a global job's slots that wait for their node to return.
    pub(super) away: usize,
}

/// Whether the slot counts as a replica.
pub(super) fn is_open(slot: &SlotTasks<'_>) -> bool {
    slot.heads().primary.desired < TaskState::Remove
}

pub(super) fn roster<'a>(context: &Context<'_>, slots: &'a [SlotTasks<'a>]) -> Roster<'a> {
    if context.is_global() { global_roster(context, slots) } else { service_roster(context, slots) }
}

pub(super) fn close(slots: &[SlotTasks<'_>]) -> Vec<SlotChange> {
    slots.iter().map(|slot| change(SlotAction::Close, slot.heads().primary)).collect()
}

fn service_roster<'a>(context: &Context<'_>, slots: &'a [SlotTasks<'a>]) -> Roster<'a> {
    let desired = context.desired as usize;
    // The usual case borrows the list, which can be large.
    let keeps_all = slots.len() <= desired && slots.iter().all(is_open);
    if keeps_all {
        return Roster { kept: slots.into(), ..Roster::default() };
    }
    let mut open = slots.to_vec();
    open.retain(is_open);
    let excess = open.len().saturating_sub(desired);
    let chosen = victims(context.view, context.tick, &open, excess, context.update.checks);
    let surplus = open.extract_if(.., |slot| chosen.contains(&slot.id)).collect();
    Roster { kept: open.into(), surplus, ..Roster::default() }
}

/// A global job's slots are numbered like their nodes.
fn global_roster<'a>(context: &Context<'_>, slots: &[SlotTasks<'a>]) -> Roster<'a> {
    let mut roster = Roster::default();
    for slot in slots.iter().copied().filter(is_open) {
        match context.view.node(NodeId(slot.id.0)) {
            Some(node) if context.view.hosts(context.job, node) => roster.kept.to_mut().push(slot),
            _ if awaits_new_mode(context, &slot) => roster.leaving.push(slot),
            Some(node) if awaits_node(&slot, node) => roster.away += 1,
            Some(node) if is_excluded_by_update(context, &slot, node) && has_use(context, &slot) => {
                roster.leaving.push(slot);
            }
            Some(_) | None => roster.surplus.push(slot),
        }
    }
    roster
}

/// A replica from before the job became global serves until the tasks of all nodes do, although its slot is no node's.
fn awaits_new_mode(context: &Context<'_>, slot: &SlotTasks<'_>) -> bool {
    let is_updating = context.deployment.is_some_and(|deployment| !deployment.initial);
    is_updating && slot.live().is_some_and(|task| context.view.is_of_earlier_mode(context.job, task))
}

/// The task of a down node can run nowhere else, so closing its slot would only restart it when the node returns. A drain is
/// the order to stop waiting.
fn awaits_node(slot: &SlotTasks<'_>, node: &Node) -> bool {
    node.status == NodeStatus::Down && node.drain.is_none() && slot.live().is_some()
}

/// Whether the job's constraints changed against the node, rather than the node against the constraints.
fn is_excluded_by_update(context: &Context<'_>, slot: &SlotTasks<'_>, node: &Node) -> bool {
    let Some(deployment) = context.deployment else { return false };
    if deployment.initial {
        return false;
    }
    let suits = |spec: &JobSpec| spec.placement.violated_by(node).is_none();
    let stable = context.job.specs.get(&JobVersion(deployment.from_version));
    // A task can be placed by the rules of a later version that runs like its own.
    let version = slot.heads().primary.version;
    let runs_like_task =
        |spec: &&Arc<JobSpec>| context.job.specs.get(&version).is_some_and(|own| spec.runs_like(own));
    let since_task = context.job.specs.range(version..).map(|(_, spec)| spec);
    let suited_before = since_task.filter(runs_like_task).chain(stable).any(|spec| suits(spec));
    let node_keeps_tasks = node.status == NodeStatus::Ready && !node.evicts_global_tasks();
    node_keeps_tasks && suited_before && !suits(context.spec)
}

/// Whether a leaving slot has a task, or would get one if its deployment halted. One that goes on after failing never halts.
fn has_use(context: &Context<'_>, slot: &SlotTasks<'_>) -> bool {
    slot.live().is_some() || !context.has_status(DeploymentStatus::Failed)
}
