//! The map changes of one term, and how far each node has applied them.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{
    sync::lock,
    tasks::{TaskGroup, TaskKind},
};
use quorate_model::{NodeId, NodeStatus};
use quorate_state::State;
use quorate_wire::agent::{
    NetworkApplied, endpoint, needs_complete_map, network_map, network_update, sync_network_response::Body,
};
use tokio::sync::{broadcast, watch};

/// The minimum time between two updates. A single change is sent at once.
const INTERVAL: Duration = Duration::from_millis(10);
/// The same while networking is off, when only the settings can change the map.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// How many updates a stream may lag behind before it needs the complete map.
const BACKLOG: usize = 256;

/// Publishes the network map.
pub(crate) struct Feed {
    published: Mutex<Published>,
    messages: broadcast::Sender<Arc<Body>>,
    /// Each node's last acknowledgement. It also signals that the state has advanced.
    applied: watch::Sender<BTreeMap<NodeId, Arc<NetworkApplied>>>,
}

#[derive(Clone)]
struct Published {
    view: State,
    /// The revision of the last message. The view may be newer, but has the same map.
    revision: u64,
}

impl Feed {
    pub(crate) fn new(view: State) -> Self {
        let published = Mutex::new(Published { revision: view.applied().index.0, view });
        Self { published, messages: broadcast::Sender::new(BACKLOG), applied: watch::Sender::default() }
    }

    /// Follows the state until the term's group ends.
    pub(crate) fn start(node: &quorate_raft::Node, group: &TaskGroup) -> Arc<Self> {
        let (node, mut applied) = (node.clone(), node.applied());
        let feed = Arc::new(Self::new(node.view()));
        let publisher = feed.clone();
        group.spawn(TaskKind::critical("network map"), async move {
            while applied.changed().await.is_ok() {
                let enabled = publisher.refresh(|| node.view()).network_settings().is_enabled();
                tokio::time::sleep(if enabled { INTERVAL } else { IDLE_INTERVAL }).await;
            }
            Ok::<(), Infallible>(())
        });
        feed
    }

    /// Publishes the changes up to the latest view, which is taken under the lock so that the map never goes back.
    pub(super) fn refresh(&self, latest: impl FnOnce() -> State) -> State {
        let mut published = lock(&self.published);
        let view = latest();
        let message = if needs_complete_map(&published.view, &view) {
            Some(Body::Complete(network_map(&view)))
        } else {
            network_update(&published.view, &view).map(Body::Update)
        };
        if let Some(message) = message {
            published.revision = view.applied().index.0;
            let _no_streams = self.messages.send(Arc::new(message));
        }
        published.view = view.clone();
        drop(published);
        self.applied.send_modify(|_| {});
        view
    }

    /// The complete map, and the messages that follow it.
    pub(super) fn subscribe(&self) -> (Body, broadcast::Receiver<Arc<Body>>) {
        let published = lock(&self.published);
        let (view, messages) = (published.view.clone(), self.messages.subscribe());
        drop(published);
        (Body::Complete(network_map(&view)), messages)
    }

    /// Changes whenever a withdrawal may have completed.
    pub(super) fn progress(&self) -> watch::Receiver<BTreeMap<NodeId, Arc<NetworkApplied>>> {
        self.applied.subscribe()
    }

    pub(super) fn acknowledge(&self, node: NodeId, applied: Arc<NetworkApplied>) {
        self.applied.send_modify(|nodes| drop(nodes.insert(node, applied)));
    }

    /// Drops the last acknowledgement of a closed stream, unless a newer stream has replaced it.
    pub(super) fn forget(&self, node: NodeId, last: &Arc<NetworkApplied>) {
        self.applied.send_if_modified(|nodes| {
            nodes.get(&node).is_some_and(|known| Arc::ptr_eq(known, last)) && nodes.remove(&node).is_some()
        });
    }

    /// Whether no live node sends traffic to a task. `since` remembers the first map without it, so that later changes
    /// cannot postpone the result.
    pub(super) fn is_withdrawn(&self, task: u64, since: &mut Option<u64>) -> bool {
        let Published { view, revision } = lock(&self.published).clone();
        if endpoint(&view, task).is_some_and(|endpoint| endpoint.ready) {
            *since = None;
            return false;
        }
        let (since, applied) = (*since.get_or_insert(revision), self.applied.borrow());
        view.nodes().filter(|node| node.status == NodeStatus::Ready).all(|node| match applied.get(&node.id) {
            Some(applied) => applied.revision >= since && !applied.draining.contains(&task),
            // An overlay node keeps forwarding by its old map while its agent is disconnected.
            None => !view.network_settings().is_overlay() || view.overlay_problem(node.id).is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, JobVersion, Resources, Slot, TaskState};
    use quorate_state::{
        Command, NewTasks,
        lab::{Lab, spec},
        pb::{NetworkPeer, network_operation::Action},
    };
    use quorate_wire::common::NetworkSettings;

    use super::*;

    #[test]
    fn a_withdrawal_waits_for_every_live_node_and_its_requests() {
        let mut lab = Lab::newest();
        lab.done(Action::Configure(NetworkSettings { mode: "overlay".into(), ..Default::default() }).into())
            .unwrap();
        let [a, b, silent] = [1, 2, 3].map(|number| {
            let node = lab.node(number, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
            let peer =
                NetworkPeer { node: node.0, address: format!("192.0.2.{number}"), ..Default::default() };
            lab.done(Action::Announce(peer).into()).unwrap();
            node
        });
        let job = lab.job(spec("web", JobKind::Service { replicas: 1 }).unwrap()).unwrap();
        let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: lab.now }];
        lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
        let task = lab.state.tasks().next().unwrap().id;
        lab.done(Command::AssignTasks { placements: vec![(task, a)] }).unwrap();
        lab.report(task, TaskState::Running).unwrap();
        let (feed, mut since) = (Feed::new(lab.state.clone()), None);
        let ack = |node, revision, draining| {
            feed.acknowledge(node, Arc::new(NetworkApplied { revision, draining }))
        };
        assert!(!feed.is_withdrawn(task.0, &mut since), "it is ready");

        lab.done(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![task] }).unwrap();
        let stopped = feed.refresh(|| lab.state.clone()).applied().index.0;
        ack(a, stopped, vec![]);
        ack(b, stopped, vec![]);
        assert!(!feed.is_withdrawn(task.0, &mut since), "a disconnected node still forwards");
        lab.done(Command::SetNodeStatus { node: silent, status: NodeStatus::Down, reason: String::new() })
            .unwrap();
        feed.refresh(|| lab.state.clone());
        for (revision, draining, withdrawn) in
            [(stopped - 1, vec![], false), (stopped, vec![task.0], false), (stopped, vec![], true)]
        {
            ack(b, revision, draining);
            assert_eq!(feed.is_withdrawn(task.0, &mut since), withdrawn);
        }
    }
}
