//! Passes the changes of the state to the sessions that they concern.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, sync::Mutex};

use quorate_base::sync::lock;
use quorate_model::{NodeId, NodeStatus};
use quorate_raft::Update;
use quorate_state::{Change, Event, Object, State};
use tokio::sync::broadcast;

use super::{Handle, set, urgency::Urgency};

type Sessions = BTreeMap<NodeId, Arc<Handle>>;

/// Follows the updates until they end.
pub(super) async fn follow(
    sessions: &Mutex<Sessions>,
    mut updates: broadcast::Receiver<Update>,
    view: impl Fn() -> State,
) -> Result<(), Infallible> {
    let mut previous: Option<State> = None;
    loop {
        let before = previous.take();
        match updates.recv().await {
            Ok(Update::Changed { events, state, .. }) => {
                let sessions = lock(sessions);
                for event in events.iter() {
                    notify(&sessions, event, before.as_ref(), &state);
                }
                previous = Some(state);
            }
            Ok(Update::Replaced { .. }) | Err(broadcast::error::RecvError::Lagged(_)) => {
                let sessions = lock(sessions);
                // Nodes are committed before their sessions are added, so a view taken under this lock is recent
                // enough.
                let view = view();
                for (node, handle) in sessions.iter() {
                    if view.node(*node).is_none_or(|node| node.status == NodeStatus::Down) {
                        handle.superseded.cancel();
                    }
                    handle.inbox.rescan();
                    handle.record_outdated.notify_one();
                }
            }
            Err(broadcast::error::RecvError::Closed) => return Ok(()),
        }
    }
}

fn notify(sessions: &Sessions, event: &Event, before: Option<&State>, after: &State) {
    let is_deleted = event.change == Change::Deleted;
    match &event.object {
        Object::Task(task) => {
            let Some(handle) = task.node.and_then(|node| sessions.get(&node)) else { return };
            if is_deleted || !before.is_some_and(|before| set::is_unchanged(before, task)) {
                handle.inbox.add_task(task.id, Urgency::of(after, task));
            }
        }
        // Its lease expired or it was removed, so it must register again.
        Object::Node(node) if node.status == NodeStatus::Down || is_deleted => {
            if let Some(handle) = sessions.get(&node.id) {
                handle.superseded.cancel();
            }
        }
        // An earlier session may have written older facts.
        Object::Node(node) => {
            if let Some(handle) = sessions.get(&node.id) {
                handle.record_outdated.notify_one();
            }
        }
        Object::Job(_) | Object::Manager(_) | Object::Resource(_) | Object::Settings(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::Resources;
    use quorate_state::{Command, lab::Lab};

    use super::*;

    #[tokio::test]
    async fn a_lagging_subscriber_still_ends_the_sessions_of_lost_nodes() {
        let mut lab = Lab::new();
        let capacity = Resources { cpu_millis: 1000, memory_bytes: 1 << 30 };
        let lost = lab.node(1, capacity).unwrap();
        let well = lab.node(2, capacity).unwrap();
        let down = Command::SetNodeStatus { node: lost, status: NodeStatus::Down, reason: "test".to_owned() };
        let events: Arc<[_]> = lab.apply(down).events.into();
        let sessions = BTreeMap::from([lost, well].map(|node| (node, Arc::<Handle>::default())));
        let (sender, updates) = broadcast::channel(1);
        for events in [events, [].into()] {
            sender
                .send(Update::Changed { revision: lab.at.index, events, state: lab.state.clone() })
                .unwrap();
        }
        drop(sender);
        follow(&Mutex::new(sessions.clone()), updates, || lab.state.clone()).await.unwrap();
        assert!(sessions[&lost].superseded.is_cancelled() && !sessions[&well].superseded.is_cancelled());
        assert!(sessions[&well].inbox.take().rescan, "its tasks may have changed");
    }
}
