//! Commands on nodes.

use std::sync::Arc;

use quorate_model::{Name, Node, NodeFacts, NodeId, NodeStatus, Revision, TaskState, TaskStatus};

use crate::{Change, Event, Object, Receipt, Rejection, State, apply::task, feature::Feature, tables::event};

/// Registers a node. Its name is available if it is unused, belongs to the same agent, or belongs to a node that is
/// down (such as a machine whose disk was wiped).
pub(super) fn register(
    state: &mut State,
    at: Revision,
    name: &Name,
    agent: &str,
    facts: &Arc<NodeFacts>,
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    facts.validate().map_err(Rejection::Invalid)?;
    let now = state.now();
    let lacks_runtime = state.has(Feature::MachineFaults)
        && facts.conditions.contains_key(&quorate_model::NodeCondition::RuntimeUnavailable);
    let Some(old) = state.node_named(name).cloned() else {
        let id = NodeId(state.meta.next_node);
        state.meta.next_node += 1;
        let node = state.put_node(Node {
            id,
            name: name.clone(),
            agent: agent.to_owned(),
            facts: (**facts).clone(),
            status: NodeStatus::Ready,
            reason: String::new(),
            eligible: true,
            labels: [].into(),
            drain: None,
            manager: state.runs_manager(name),
            status_since: now,
            runtime_lost_at: lacks_runtime.then_some(now),
            created: at,
            changed: at,
        });
        events.push(event(at, Change::Created, Object::Node(node)));
        return Ok(Receipt::Node { id });
    };
    let replaced = old.agent != agent;
    if replaced && old.status == NodeStatus::Ready {
        return Err(Rejection::NodeNameTaken { name: name.clone() });
    }
    if !replaced && old.status == NodeStatus::Ready && old.facts == **facts {
        return Ok(Receipt::Node { id: old.id });
    }
    let since = if old.status == NodeStatus::Ready { old.status_since } else { now };
    let runtime_lost_at = old.runtime_lost_at.filter(|_| old.status == NodeStatus::Ready).unwrap_or(now);
    let node = state.put_node(Node {
        agent: agent.to_owned(),
        facts: (**facts).clone(),
        status: NodeStatus::Ready,
        reason: String::new(),
        status_since: since,
        runtime_lost_at: lacks_runtime.then_some(runtime_lost_at),
        changed: at,
        ..(*old).clone()
    });
    crate::volume::standby::shutdown::note_registration(state, &node);
    events.push(event(at, Change::Updated, Object::Node(node)));
    if replaced {
        lose_tasks(state, at, old.id, events);
    }
    Ok(Receipt::Node { id: old.id })
}

/// Ends the tasks of a node whose name another agent took over, since the new agent does not know them.
fn lose_tasks(state: &mut State, at: Revision, node: NodeId, events: &mut Vec<Event>) {
    let lost: Vec<_> = state.tasks_on(node).filter(|t| !t.status.state.is_terminal()).cloned().collect();
    for old in lost {
        // This text is stored in the replicated state and covered by its digest: do not reword.
        let status = TaskStatus { state: TaskState::Orphaned, at: state.now(), ..old.status.clone() }
            .with_reason("the node came back with another agent, without its tasks");
        task::write_status(state, at, &old, status, events);
    }
}

pub(super) fn set_status(
    state: &mut State,
    at: Revision,
    id: NodeId,
    status: NodeStatus,
    reason: &str,
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    let Some(old) = state.node(id).cloned() else {
        return Err(Rejection::Gone { what: "node", id: u64::from(id.0) });
    };
    if old.status == status {
        return Ok(Receipt::Done);
    }
    let node = state.put_node(Node {
        status,
        reason: quorate_model::task::cut(reason, quorate_model::task::MAX_REASON).to_owned(),
        status_since: state.now(),
        changed: at,
        ..(*old).clone()
    });
    events.push(event(at, Change::Updated, Object::Node(node)));
    Ok(Receipt::Done)
}
