//! The leader's end of one node's network stream.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{Node, TaskId};
use quorate_state::{
    Actor,
    pb::{NetworkPeer, network_operation::Action},
};
use quorate_wire::agent::{
    NetworkAnnouncement, NetworkApplied, SyncNetworkRequest, SyncNetworkResponse, sync_network_request,
    sync_network_response::Body,
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use crate::core::{Core, Leading};

/// Messages are boxed because the queue allocates dozens of slots and is usually empty.
type Outbox = mpsc::Sender<Box<Result<SyncNetworkResponse, Status>>>;

pub(super) struct NodeStream {
    core: Core,
    leading: Leading,
    node: Arc<Node>,
    outbox: Outbox,
    applied: Arc<NetworkApplied>,
    /// The tasks whose withdrawal the agent awaits, each with the revision that the nodes must reach.
    awaited: BTreeMap<u64, Option<u64>>,
}

impl NodeStream {
    pub(super) fn new(core: Core, leading: Leading, node: Arc<Node>, outbox: Outbox) -> Self {
        Self { core, leading, node, outbox, applied: Arc::default(), awaited: BTreeMap::new() }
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
        let message = Box::new(Ok(SyncNetworkResponse { body: Some(body) }));
        let sent = self.outbox.send_timeout(message, lease).await;
        sent.map_err(|_| Status::unavailable("the agent does not read its messages"))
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
                Box::pin(self.announce(announcement)).await?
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
    async fn announce(&self, announcement: NetworkAnnouncement) -> Result<(), Status> {
        let NetworkAnnouncement { address, wireguard_key, problem } = announcement;
        let problem = quorate_model::task::cut(&problem, quorate_model::task::MAX_REASON).to_owned();
        let view = self.view()?;
        let keeps = |new: &str, old: &str| new.is_empty() || new == old;
        let known = view.network_peer(self.node.id).is_some_and(|old| {
            keeps(&address, &old.address)
                && keeps(&wireguard_key, &old.wireguard_key)
                && problem == old.problem
        });
        if known || !view.network_settings().is_enabled() {
            return Ok(());
        }
        let peer = NetworkPeer { node: self.node.id.0, address, wireguard_key, problem, subnet: 0 };
        let (actor, term) = (Actor::Agent(self.node.name.clone()), self.leading.fence.term);
        let written = self.core.proposer.submit_fenced(actor, term, Action::Announce(peer).into()).await;
        written.map(drop).map_err(|error| self.core.write_failed(error).into())
    }
}

impl Drop for NodeStream {
    fn drop(&mut self) {
        self.leading.network.forget(self.node.id, &self.applied);
    }
}
