//! Node maintenance: cordons, drains, labels, roles and removal.

use std::{sync::Arc, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{
    Drain, InvalidList, Name, Node, NodeId, NodeStatus, Revision, Task, TaskState, TaskStatus,
    node::check_labels, task::MAX_REASON,
};

use super::{name, stale_plan};
use crate::{
    Change, ErrorKind, Event, Object, Receipt, Rejection, State,
    apply::{Transaction, task},
    feature::Feature,
    fencing::{outlasts_fence, stranded},
    pb,
    tables::event,
};

/// How long a node is down before it is collected. Its labels and cordon survive a weekend of maintenance.
const COLLECT_AFTER: Duration = Duration::from_secs(72 * 3600);

impl State {
    pub(crate) fn runs_manager(&self, node: &Name) -> bool {
        self.has(Feature::NodeCollection) && self.manager_named(node.as_str()).is_some()
    }

    /// The node's drain as of `now`, if it has advanced. Tasks of a down node count as gone once they were replaced.
    #[must_use]
    pub fn advanced_drain(&self, node: &Node, now: Timestamp) -> Option<Drain> {
        let old = node.drain.as_ref().filter(|drain| drain.completed_at.is_none())?;
        let left = || self.tasks_on(node.id).filter(|t| t.is_live() || self.is_stopping([t.as_ref()]));
        let only_global_left =
            left().all(|task| self.spec_of(task).is_some_and(|spec| spec.kind.is_global()));
        let evacuated = only_global_left && !crate::volume::moves::hold_up_drain(self, node, old);
        let awaits_handover = self.address_handover_deadline(node).is_some_and(|deadline| now < deadline);
        let is_empty = evacuated && (old.ignore_global || left().next().is_none());
        let complete = is_empty && !awaits_handover && self.dns_wait(node, now).is_none();
        let expired = old.expired || (!complete && old.deadline.is_some_and(|deadline| deadline <= now));
        let new = Drain { evacuated, expired, completed_at: complete.then_some(now), ..old.clone() };
        (new != *old).then_some(new)
    }

    /// Whether a node has been down long enough to be deleted. One that holds a job's volume never is.
    #[must_use]
    pub fn is_collectable(&self, node: &Node, now: Timestamp) -> bool {
        let has_volume = |task: &Arc<Task>| {
            self.spec_of(task).is_some_and(|spec| spec.stays_on_node() && !spec.kind.is_global())
        };
        self.has(Feature::NodeCollection)
            && node.status == NodeStatus::Down
            && now >= self.after_running(node.status_since, COLLECT_AFTER)
            && self.active_task_count(node.id) == 0
            && !self.tasks_on(node.id).any(has_volume)
            && stranded::on_node(self, node.id).next().is_none()
            && self
                .list::<crate::pb::VolumeRecord>("")
                .all(|volume| volume.home() != Some(node.name.as_str()))
    }
}

/// Brings [`Node::manager`] in line with the managers.
pub(crate) fn refresh_roles(state: &mut State, at: Revision, events: &mut Vec<Event>) {
    let stale: Vec<_> = state.nodes().filter(|n| n.manager != state.runs_manager(&n.name)).cloned().collect();
    for old in stale {
        let node = state.put_node(Node { manager: !old.manager, changed: at, ..Node::clone(&old) });
        events.push(event(at, Change::Updated, Object::Node(node)));
    }
}

fn find(state: &State, node: &str) -> Result<Node, Rejection> {
    let found = state.node_named(&name("node", node)?).map(|node| Node::clone(node));
    found.ok_or_else(|| Rejection::new(ErrorKind::NodeNotFound, format!("there is no node {node}")))
}

fn write(tx: &mut Transaction<'_>, node: Node) -> Receipt {
    let key = node.name.to_string();
    let unchanged = tx.state.node(node.id).is_some_and(|old| **old == node);
    if !unchanged {
        let node = tx.state.put_node(Node { changed: tx.edit.at, ..node });
        tx.events.push(event(tx.edit.at, Change::Updated, Object::Node(node)));
    }
    Receipt::Resource { key, version: 0, unchanged }
}

pub(super) fn cordon(tx: &mut Transaction<'_>, cordon: &pb::NodeCordon) -> Result<Receipt, Rejection> {
    let mut node = find(tx.state, &cordon.node)?;
    node.eligible = !cordon.cordoned;
    if node.eligible && node.drain.take().is_some_and(|drain| drain.completed_at.is_none()) {
        let message = format!("node {} is draining: undrain it to cancel the drain", node.name);
        return Err(Rejection::new(ErrorKind::WrongState, message));
    }
    Ok(write(tx, node))
}

pub(super) fn drain(tx: &mut Transaction<'_>, request: &pb::NodeDrain) -> Result<Receipt, Rejection> {
    let node = find(tx.state, &request.node)?;
    let now = tx.state.now();
    if request.message.len() > MAX_REASON || request.message.chars().any(char::is_control) {
        let message =
            format!("a drain message must have at most {MAX_REASON} bytes and no control characters");
        return Err(Rejection::new(ErrorKind::Invalid, message));
    }
    let old = node.drain.as_ref();
    let drain = Drain {
        started_at: old.filter(|old| old.completed_at.is_none()).map_or(now, |old| old.started_at),
        deadline: request.deadline_ms.map(|millis| now.saturating_add(Duration::from_millis(millis))),
        message: request.message.clone(),
        by: tx.edit.by.clone(),
        ignore_global: request.ignore_global,
        evacuated: old.is_some_and(|old| old.evacuated) && !request.move_volumes,
        move_volumes: request.move_volumes,
        move_limit_rate: request.move_limit_rate,
        readmits_pinned: request.move_volumes,
        ..Drain::default()
    };
    Ok(write(tx, Node { eligible: false, drain: Some(drain), ..node }))
}

pub(super) fn undrain(tx: &mut Transaction<'_>, undrain: &pb::NodeUndrain) -> Result<Receipt, Rejection> {
    let node = find(tx.state, &undrain.node)?;
    Ok(write(tx, Node { eligible: true, drain: None, ..node }))
}

pub(super) fn advance_drain(
    tx: &mut Transaction<'_>,
    progress: &pb::NodeDrainProgress,
) -> Result<Receipt, Rejection> {
    let node = Node::clone(tx.state.node(NodeId(progress.node)).ok_or_else(stale_plan)?);
    let drain = tx.state.advanced_drain(&node, tx.state.now()).ok_or_else(stale_plan)?;
    Ok(write(tx, Node { drain: Some(drain), ..node }))
}

pub(super) fn label(tx: &mut Transaction<'_>, label: &pb::NodeLabel) -> Result<Receipt, Rejection> {
    let mut node = find(tx.state, &label.node)?;
    let mut invalid = InvalidList::default();
    for key in &label.remove {
        if label.set.contains_key(key) {
            invalid.push("labels", format!("{key:?} is both set and removed"));
        } else if node.labels.remove(key).is_none() && node.facts.labels.contains_key(key) {
            invalid.push("labels", format!("{key:?} comes from the agent's configuration: remove it there"));
        }
    }
    node.labels.extend(label.set.clone());
    check_labels("labels", &node.labels, &mut invalid);
    invalid.into_result().map_err(Rejection::Invalid)?;
    Ok(write(tx, node))
}

pub(super) fn remove(tx: &mut Transaction<'_>, remove: &pb::NodeRemove) -> Result<Receipt, Rejection> {
    let node = match find(tx.state, &remove.node) {
        // It has a certificate, but never registered or was collected.
        Err(_) if tx.state.get::<pb::CaNode>(&remove.node).is_some() => {
            crate::ca::forget_node(tx, &remove.node)?;
            return Ok(Receipt::Resource { key: remove.node.clone(), version: 0, unchanged: false });
        }
        found => found?,
    };
    let down_for = tx.state.now().since(node.status_since);
    let unfenced =
        |task: &&Arc<Task>| task.holds_resources() && tx.state.fencing_delay(task) > Some(down_for);
    let may_run_on = stranded::on_node(tx.state, node.id).next().is_some()
        || tx.state.tasks_on(node.id).any(|task| outlasts_fence(tx.state, task));
    let obstacle = match node.status {
        NodeStatus::Ready => Some("is still up: drain it and stop its agent first".to_owned()),
        NodeStatus::Down if may_run_on => Some(
            "still runs a fenced task if it is only cut off: make sure that it is off, then pass --force"
                .to_owned(),
        ),
        NodeStatus::Down => tx.state.tasks_on(node.id).find(unfenced).map(|task| {
            format!("may still run the single-instance task {}: retry after its stop grace period", task.id)
        }),
    };
    if let Some(obstacle) = obstacle.filter(|_| !remove.force) {
        return Err(Rejection::new(ErrorKind::WrongState, format!("node {} {obstacle}", node.name)));
    }
    crate::ca::forget_node(tx, node.name.as_str())?;
    Ok(delete(tx, Arc::new(node)))
}

pub(super) fn collect(tx: &mut Transaction<'_>, collect: &pb::NodeCollect) -> Result<Receipt, Rejection> {
    let node = tx.state.node(NodeId(collect.node)).filter(|n| tx.state.is_collectable(n, tx.state.now()));
    let node = node.cloned().ok_or_else(stale_plan)?;
    Ok(delete(tx, node))
}

/// Deletes a node. Its tasks stay without one, because they determine the version and attempts of their successors.
fn delete(tx: &mut Transaction<'_>, node: Arc<Node>) -> Receipt {
    let tasks: Vec<_> = tx.state.tasks_on(node.id).cloned().collect();
    for old in tasks {
        let mut status = old.status.clone();
        if !status.state.is_terminal() {
            status = TaskStatus { state: TaskState::Orphaned, at: tx.state.now(), ..status }
                .with_reason(&format!("its node {} was removed", node.name));
        }
        task::write_status(
            tx.state,
            tx.edit.at,
            &Task { node: None, ..Task::clone(&old) },
            status,
            tx.events,
        );
    }
    tx.state.drop_node(&node);
    crate::network::forget_node(tx, node.id);
    stranded::forget_node(tx, node.id);
    let key = node.name.to_string();
    tx.events.push(event(tx.edit.at, Change::Deleted, Object::Node(node)));
    Receipt::Resource { key, version: 0, unchanged: false }
}
