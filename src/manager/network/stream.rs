//! The leader's end of one node's network stream.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{Node, TaskId};
use quorate_state::{
    Actor,
    pb::{NetworkPeer, network_operation::Action},
};
use quorate_wire::agent::{
    NetworkAnnouncement, NetworkApplied, SyncNetworkRequest, SyncNetworkResponse, split_response,
    sync_network_request, sync_network_response::Body,
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::core::{Core, Leading};

/// How often an announcement that was not stored in full is tried again.
const ANNOUNCE_RETRY: Duration = Duration::from_secs(2);

/// Messages are boxed because the queue allocates dozens of slots and is usually empty.
type Outbox = mpsc::Sender<Box<Result<SyncNetworkResponse, Status>>>;

pub(super) struct NodeStream {
    core: Core,
    leading: Leading,
    node: Arc<Node>,
    outbox: Outbox,
    /// An earlier release takes only whole messages, of up to 128 MiB.
    accepts_parts: bool,
    /// The agent sends an announcement once, but its address may become free, or the cluster version rise.
    deferred: Option<NetworkPeer>,
    applied: Arc<NetworkApplied>,
    /// The tasks whose withdrawal the agent awaits, each with the revision that the nodes must reach.
    awaited: BTreeMap<u64, Option<u64>>,
}

impl NodeStream {
    pub(super) fn new(
        core: Core,
        leading: Leading,
        node: Arc<Node>,
        outbox: Outbox,
        accepts_parts: bool,
    ) -> Self {
        Self {
            core,
            leading,
            node,
            outbox,
            accepts_parts,
            deferred: None,
            applied: Arc::default(),
            awaited: BTreeMap::new(),
        }
    }

    /// Private keys are sent only if the connection is `private`.
    pub(super) async fn run(
        &mut self,
        mut inbound: Streaming<SyncNetworkRequest>,
        private: bool,
    ) -> Result<(), Status> {
        let feed = self.leading.network.clone();
        let mut progress = feed.progress();
        let (complete, mut messages) = feed.subscribe();
        self.send(complete).await?;
        let mut retry = tokio::time::interval(ANNOUNCE_RETRY);
        retry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                message = inbound.message() => {
                    let Some(message) = message? else { return Ok(()) };
                    self.receive(message).await?;
                }
                message = messages.recv() => {
                    let body = message.map(Arc::unwrap_or_clone).unwrap_or_else(|_lagged| {
                        let complete;
                        (complete, messages) = feed.subscribe();
                        complete
                    });
                    self.send(body).await?;
                }
                tls = self.leading.tls.next(private) => self.send(Body::Tls(tls)).await?,
                _ = progress.changed(), if !self.awaited.is_empty() => {}
                _ = retry.tick(), if self.deferred.is_some() => {
                    if let Some(peer) = self.deferred.take() {
                        Box::pin(self.announce(peer)).await?;
                    }
                }
            }
            let done: Vec<_> =
                self.awaited.extract_if(.., |task, since| feed.is_withdrawn(*task, since)).collect();
            for (task, _) in done {
                self.send(Body::Withdrawn(task)).await?;
            }
        }
    }

    async fn send(&self, body: Body) -> Result<(), Status> {
        let lease = self.view()?.settings().node_lease;
        let messages = if self.accepts_parts { split_response(body) } else { vec![body] };
        for body in messages {
            let message = Box::new(Ok(SyncNetworkResponse { body: Some(body) }));
            let sent = self.outbox.send_timeout(message, lease).await;
            sent.map_err(|_| Status::unavailable("the agent does not read its messages"))?;
        }
        Ok(())
    }

    /// The latest state, unless the node has been removed or has another agent.
    fn view(&self) -> Result<quorate_state::State, Status> {
        let view = self.core.node.view();
        let registered = view.node(self.node.id).is_some_and(|node| node.agent == self.node.agent);
        registered
            .then_some(view)
            .ok_or_else(|| Status::unavailable("this agent's node is no longer registered"))
    }

    async fn receive(&mut self, message: SyncNetworkRequest) -> Result<(), Status> {
        match message.body {
            Some(sync_network_request::Body::Announce(announcement)) => {
                let NetworkAnnouncement { address, wireguard_key, problem, warnings, control_addresses } =
                    announcement;
                let node = self.node.id.0;
                let peer = NetworkPeer {
                    node,
                    address,
                    wireguard_key,
                    problem,
                    subnet: 0,
                    warnings,
                    control_addresses,
                };
                Box::pin(self.announce(peer)).await?;
            }
            Some(sync_network_request::Body::Applied(applied)) => {
                self.applied = Arc::new(applied);
                self.leading.network.acknowledge(self.node.id, self.applied.clone());
            }
            Some(sync_network_request::Body::AwaitWithdrawal(task)) => {
                // The published map could be from before the task became ready.
                let view = self.leading.network.refresh(|| self.core.node.view());
                if view.task(TaskId(task)).is_some_and(|task| task.node == Some(self.node.id)) {
                    self.awaited.entry(task).or_default();
                } else {
                    self.send(Body::Withdrawn(task)).await?;
                }
            }
            // Ignore a repeated hello and message kinds from newer agents.
            Some(sync_network_request::Body::Hello(_)) | None => {}
        }
        Ok(())
    }

    /// Writes an announcement to the log if it changes anything.
    async fn announce(&mut self, announced: NetworkPeer) -> Result<(), Status> {
        let view = self.view()?;
        let peer = view.bounded_announcement(&announced);
        // A node in bridge mode has no record until it has something to report.
        let blank = NetworkPeer { node: peer.node, ..NetworkPeer::default() };
        let is_known = view.announced_peer(&peer) == *view.network_peer(self.node.id).unwrap_or(&blank);
        if !is_known && view.network_settings().is_enabled() {
            let actor = Actor::Agent(self.node.name.clone());
            let command = Action::Announce(peer.clone()).into();
            let written = self.core.proposer.submit_fenced(actor, self.leading.fence.term, command).await;
            written.map_err(|error| self.core.write_failed(error))?;
        }
        let is_refused =
            self.view()?.network_peer(self.node.id).is_some_and(|stored| stored.problem != peer.problem);
        self.deferred = (is_refused || !view.has_safeguards()).then_some(announced);
        Ok(())
    }
}

impl Drop for NodeStream {
    fn drop(&mut self) {
        self.leading.network.forget(self.node.id, &self.applied);
    }
}
