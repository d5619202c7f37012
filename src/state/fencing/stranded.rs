//! Fenced tasks that were given up although they may still run. Each blocks its slot until its node returns or is removed.
//!
//! A record outlives its task, job and volumes, so the commands that delete those need not wait for the node.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    NodeId, NodeStatus, Task, TaskId,
    fencing::{fencing_delay, lapse_grace},
};

use super::{local_data, outlasts_fence};
use crate::{
    Rejection, Resource, State,
    apply::Transaction,
    pb::StrandedTask,
    volume::{self, transfers::stale},
};

impl Resource for StrandedTask {
    const KIND: u32 = 56;

    fn key(&self) -> String {
        self.slot.clone()
    }
}

/// By name, because a job that is purged and submitted again has another ID.
fn slot_of(state: &State, task: &Task) -> Option<String> {
    let job = state.job(task.job)?;
    Some(format!("{}/{}/{}", job.namespace, job.name, task.slot.0))
}

fn new_record(state: &State, id: TaskId) -> Option<StrandedTask> {
    let task = state.task(id).filter(|task| outlasts_fence(state, task))?;
    let periods = state.spec_of(task)?.containers.values().map(|container| container.stop.grace);
    let stop_time = fencing_delay(state.settings().node_lease, lapse_grace(periods, false));
    Some(StrandedTask {
        slot: slot_of(state, task)?,
        task: id.0,
        volumes: local_data(state, task)?.into_iter().map(Resource::key).collect(),
        node: task.node?.0,
        stop_ms: u64::try_from(stop_time.as_millis()).unwrap_or(u64::MAX),
    })
}

/// Records those of `tasks` that may still run. Call it before they are orphaned, or their data is replaced.
pub(crate) fn record(tx: &mut Transaction<'_>, tasks: &[TaskId]) {
    for id in tasks {
        if let Some(stranded) = new_record(tx.state, *id) {
            tx.put(stranded);
        }
    }
}

/// The record that keeps a task from being placed. One that can only go to the same node is left to that node's agent.
pub(crate) fn blocking<'a>(state: &'a State, task: &Task) -> Option<&'a StrandedTask> {
    // Every placement gets here, and there is rarely a record to build a key for.
    state.list::<StrandedTask>("").next()?;
    let stranded = state.get::<StrandedTask>(&slot_of(state, task)?)?;
    (state.pinned_node(task) != Some(NodeId(stranded.node))).then_some(stranded)
}

/// Why a task is not placed, if a record is the cause.
pub(crate) fn waiting_reason(state: &State, task: &Task) -> Option<String> {
    let stranded = blocking(state, task)?;
    let node = state.node(NodeId(stranded.node))?;
    let waiting = format!("waiting for {} to stop on {}", TaskId(stranded.task), node.name);
    Some(match node.status {
        NodeStatus::Ready => waiting,
        NodeStatus::Down => format!(
            "{waiting}, which may only be cut off: if it is off, run quorate node rm --force {}",
            node.name
        ),
    })
}

pub(crate) fn on_node(state: &State, node: NodeId) -> impl Iterator<Item = &StrandedTask> {
    state.list::<StrandedTask>("").filter(move |stranded| stranded.node == node.0)
}

/// When the task's node has been back for long enough to stop it. `None` while it is down.
#[must_use]
pub fn stopped_at(state: &State, stranded: &StrandedTask) -> Option<Timestamp> {
    let node = state.node(NodeId(stranded.node)).filter(|node| node.status == NodeStatus::Ready)?;
    Some(node.status_since.saturating_add(Duration::from_millis(stranded.stop_ms)))
}

/// Unblocks a slot at the leader's request, unless the node has gone down again.
pub(crate) fn release(tx: &mut Transaction<'_>, slot: &str) -> Result<(), Rejection> {
    let stranded = tx.state.get::<StrandedTask>(slot);
    stranded.and_then(|stranded| stopped_at(tx.state, stranded)).ok_or_else(stale)?;
    tx.delete::<StrandedTask>(slot);
    Ok(())
}

/// Unblocks the slots whose tasks have the present data of a volume.
pub(crate) fn forget_volume(tx: &mut Transaction<'_>, namespace: &str, name: &str) {
    let state = &*tx.state;
    let Some(record) = state.volume(namespace, name) else { return };
    let Some(home) = record.home().and_then(|home| volume::node(state, home)) else { return };
    let users = on_node(state, home.id).filter(|stranded| stranded.volumes.contains(&record.key()));
    let slots: Vec<String> = users.map(Resource::key).collect();
    for slot in slots {
        tx.delete::<StrandedTask>(&slot);
    }
}

/// Unblocks the slots of a node that is removed.
pub(crate) fn forget_node(tx: &mut Transaction<'_>, node: NodeId) {
    let slots: Vec<String> = on_node(tx.state, node).map(Resource::key).collect();
    for slot in slots {
        tx.delete::<StrandedTask>(&slot);
    }
}
