//! Queues each node's messages, and knows how far the nodes have applied them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;
use quorate_model::{NodeId, NodeStatus};
use quorate_state::State;
use quorate_wire::agent::{MapMessage, MapRouter, NetworkApplied, NetworkHello};
use tokio::sync::mpsc;

use super::frontier::Frontier;

/// The last acknowledgement on a stream.
pub(super) type Acknowledgement = Arc<Mutex<Option<NetworkApplied>>>;

/// A new stream.
pub(super) struct Request {
    pub(super) node: NodeId,
    pub(super) hello: NetworkHello,
    pub(super) messages: mpsc::Sender<MapMessage>,
    pub(super) applied: Acknowledgement,
}

struct Link {
    messages: mpsc::Sender<MapMessage>,
    applied: Acknowledgement,
    /// The revision of the last message.
    sent: u64,
}

pub(super) struct Publisher {
    router: MapRouter,
    links: BTreeMap<u32, Link>,
    /// The revision of the map's last change.
    revision: u64,
}

impl Publisher {
    pub(super) fn new(view: State) -> Self {
        Self { revision: view.applied().index.0, router: MapRouter::new(view), links: BTreeMap::new() }
    }

    /// Sends the changes up to `view`, and their first message to new streams. Returns the number of messages.
    pub(super) fn publish(&mut self, view: State, requests: Vec<Request>) -> usize {
        for (node, _) in self.links.extract_if(.., |_, link| link.messages.is_closed()) {
            self.router.unsubscribe(node);
        }
        let revision = view.applied().index.0;
        let changes = self.router.advance(view);
        if changes.is_some() {
            self.revision = revision;
        }
        let mut messages = changes.unwrap_or_default();
        for request in requests.into_iter().filter(|request| !request.messages.is_closed()) {
            let node = request.node.0;
            messages
                .insert(node, self.router.subscribe(node, request.hello.scope(), &request.hello.checksums));
            self.links
                .insert(node, Link { messages: request.messages, applied: request.applied, sent: revision });
        }
        let count = messages.len();
        for (node, message) in messages {
            let Some(link) = self.links.get_mut(&node) else { continue };
            link.sent = revision;
            if link.messages.try_send(message).is_err() {
                self.links.remove(&node);
                self.router.unsubscribe(node);
            }
        }
        count
    }

    pub(super) fn frontier(&self) -> Frontier {
        let view = self.router.view();
        let mut applied = Some(self.revision);
        let mut draining = BTreeSet::new();
        for node in view.nodes().filter(|node| node.status == NodeStatus::Ready) {
            let link = self.links.get(&node.id.0);
            match link.and_then(|link| Some((link.sent, lock(&link.applied).clone()?))) {
                Some((sent, last)) => {
                    // A node that has applied its last message is not concerned by the changes since.
                    if last.revision < sent {
                        applied = applied.min(Some(last.revision));
                    }
                    draining.extend(last.draining);
                }
                // An overlay node keeps forwarding by its old map while its agent is disconnected.
                None if view.network_settings().is_overlay() && view.overlay_problem(node.id).is_none() => {
                    applied = None;
                }
                None => {}
            }
        }
        Frontier { view: view.clone(), revision: self.revision, applied, draining }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, JobVersion, Resources, Slot, TaskId, TaskState};
    use quorate_state::{
        Command, NewTasks,
        lab::{Lab, spec},
        pb::{NetworkPeer, network_operation::Action},
    };
    use quorate_wire::{agent::MapScope, common::NetworkSettings};

    use super::*;
    use crate::agents::network_map::frontier::Withdrawal;

    /// An overlay of three nodes, with a ready task on the first.
    fn cluster() -> (Lab, [NodeId; 3], TaskId) {
        let mut lab = Lab::new();
        lab.done(Action::Configure(NetworkSettings { mode: "overlay".into(), ..Default::default() }).into())
            .unwrap();
        let nodes = [1, 2, 3].map(|number| {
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
        lab.done(Command::AssignTasks { placements: vec![(task, nodes[0])] }).unwrap();
        lab.report(task, TaskState::Running).unwrap();
        (lab, nodes, task)
    }

    struct Stream {
        messages: mpsc::Receiver<MapMessage>,
        applied: Acknowledgement,
    }

    impl Stream {
        /// It holds two messages.
        fn open(publisher: &mut Publisher, lab: &Lab, node: NodeId, scope: MapScope) -> Self {
            let (sender, messages) = mpsc::channel(2);
            let applied = Acknowledgement::default();
            let hello = NetworkHello { scope: scope.into(), ..NetworkHello::default() };
            let request = Request { node, hello, messages: sender, applied: applied.clone() };
            publisher.publish(lab.state.clone(), vec![request]);
            Self { messages, applied }
        }

        fn acknowledge(&self, revision: u64, draining: Vec<u64>) {
            *lock(&self.applied) = Some(NetworkApplied { revision, draining });
        }
    }

    fn stop(publisher: &mut Publisher, lab: &mut Lab, task: TaskId) -> u64 {
        lab.done(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![task] }).unwrap();
        publisher.publish(lab.state.clone(), Vec::new());
        lab.state.applied().index.0
    }

    #[test]
    fn a_withdrawal_waits_for_every_live_node_and_its_requests() {
        let (mut lab, [a, b, silent], task) = cluster();
        let mut publisher = Publisher::new(lab.state.clone());
        let [a, b] = [a, b].map(|node| Stream::open(&mut publisher, &lab, node, MapScope::Unspecified));
        let mut withdrawal = Withdrawal::new(&lab.state);
        assert!(!withdrawal.is_complete(task.0, &publisher.frontier()), "it is ready");

        let stopped = stop(&mut publisher, &mut lab, task);
        a.acknowledge(stopped, vec![]);
        b.acknowledge(stopped, vec![]);
        assert!(!withdrawal.is_complete(task.0, &publisher.frontier()), "a disconnected node still forwards");
        lab.done(Command::SetNodeStatus { node: silent, status: NodeStatus::Down, reason: String::new() })
            .unwrap();
        let mut streams = [a, b];
        streams.iter_mut().for_each(|stream| drop(stream.messages.try_recv()));
        publisher.publish(lab.state.clone(), Vec::new());
        for (revision, draining, withdrawn) in
            [(stopped - 1, vec![], false), (stopped, vec![task.0], false), (stopped, vec![], true)]
        {
            streams[1].acknowledge(revision, draining);
            assert_eq!(withdrawal.is_complete(task.0, &publisher.frontier()), withdrawn);
        }
    }

    #[test]
    fn a_withdrawal_needs_nothing_new_from_the_nodes_that_do_not_use_the_task() {
        let (mut lab, nodes, task) = cluster();
        let mut publisher = Publisher::new(lab.state.clone());
        let streams = nodes.map(|node| Stream::open(&mut publisher, &lab, node, MapScope::Used));
        let [host, other, slow] = &streams;
        let opened = lab.state.applied().index.0;
        let stale = publisher.frontier();
        let stopped = stop(&mut publisher, &mut lab, task);
        assert_eq!([host.messages.len(), other.messages.len()], [2, 1]);
        other.acknowledge(opened, vec![]);
        let mut withdrawal = Withdrawal::new(&lab.state);
        // Until it has applied its first message, a node's old map may have anything.
        for (of_host, of_slow, withdrawn) in
            [(opened, opened, false), (stopped, opened - 1, false), (stopped, opened, true)]
        {
            host.acknowledge(of_host, vec![]);
            slow.acknowledge(of_slow, vec![]);
            assert_eq!(withdrawal.is_complete(task.0, &publisher.frontier()), withdrawn);
        }
        let unknown_task = task.0 + 1;
        let stale = Frontier { applied: Some(opened), ..stale };
        assert!(!Withdrawal::new(&lab.state).is_complete(unknown_task, &stale), "the map is too old to tell");
    }

    #[test]
    fn a_stream_that_lags_is_ended_instead_of_missing_a_change() {
        let (mut lab, [node, ..], task) = cluster();
        let mut publisher = Publisher::new(lab.state.clone());
        let stream = Stream::open(&mut publisher, &lab, node, MapScope::Used);
        stop(&mut publisher, &mut lab, task);
        assert!(!stream.messages.is_closed());
        lab.report(task, TaskState::Shutdown).unwrap();
        publisher.publish(lab.state.clone(), Vec::new());
        assert!(stream.messages.is_closed());
    }
}
