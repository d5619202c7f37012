//! The leader's end of one node's network stream.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{Node, TaskId};
use quorate_state::{
    Actor,
    pb::{NetworkPeer, network_operation::Action},
};
use quorate_wire::agent::{
    MapMessage, NetworkAnnouncement, NetworkHello, SyncNetworkRequest, SyncNetworkResponse,
    sync_network_request, sync_network_response::Body,
};
use tokio::sync::{mpsc, watch};
use tonic::{Status, Streaming};

use super::{
    feed::Subscription,
    frontier::{Frontier, Withdrawal},
    tunnel_reports::TunnelReports,
};
use crate::{
    agents::{leading::Leading, liveness::stretched_lease},
    core::Core,
};

/// How often an announcement that was not stored in full is tried again.
const ANNOUNCE_RETRY: Duration = Duration::from_secs(2);

/// Messages are boxed because the queue allocates dozens of slots and is usually empty.
type Outbox = mpsc::Sender<Box<Result<SyncNetworkResponse, Status>>>;

pub(super) struct NodeStream {
    core: Core,
    leading: Leading,
    node: Arc<Node>,
    outbox: Outbox,
    /// The agent sends an announcement once, but its address may become free, or a tunnel fault be confirmed.
    deferred: Option<NetworkPeer>,
    tunnels: TunnelReports,
    subscription: Subscription,
    /// The tasks whose withdrawal the agent awaits.
    awaited: BTreeMap<u64, Withdrawal>,
    /// Set while any task is awaited.
    frontier: Option<watch::Receiver<Option<Arc<Frontier>>>>,
}

impl NodeStream {
    pub(super) fn new(
        core: Core,
        leading: Leading,
        node: Arc<Node>,
        outbox: Outbox,
        hello: NetworkHello,
    ) -> Self {
        Self {
            subscription: leading.network.subscribe(node.id, hello),
            core,
            leading,
            node,
            outbox,
            deferred: None,
            tunnels: TunnelReports::default(),
            awaited: BTreeMap::new(),
            frontier: None,
        }
    }

    /// Private keys are sent only if the connection is `private`.
    pub(super) async fn run(
        &mut self,
        mut inbound: Streaming<SyncNetworkRequest>,
        private: bool,
    ) -> Result<(), Status> {
        let first = self.subscription.next().await;
        self.send_map(first).await?;
        let mut retry = tokio::time::interval(ANNOUNCE_RETRY);
        retry.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                message = inbound.message() => {
                    let Some(message) = message? else { return Ok(()) };
                    self.receive(message).await?;
                }
                message = self.subscription.next() => self.send_map(message).await?,
                tls = self.leading.tls.next(private) => self.send(Body::Tls(tls)).await?,
                Some(frontier) = next_frontier(&mut self.frontier) => self.confirm(frontier).await?,
                _ = retry.tick(), if self.deferred.is_some() => {
                    if let Some(peer) = self.deferred.take() {
                        Box::pin(self.announce(peer)).await?;
                    }
                }
            }
        }
    }

    /// Reports the withdrawals that are complete.
    async fn confirm(&mut self, frontier: Arc<Frontier>) -> Result<(), Status> {
        let complete =
            self.awaited.extract_if(.., |task, withdrawal| withdrawal.is_complete(*task, &frontier));
        let complete: Vec<u64> = complete.map(|(task, _)| task).collect();
        // A slow agent must not keep an old state in memory.
        drop(frontier);
        if self.awaited.is_empty() {
            self.frontier = None;
        }
        for task in complete {
            self.send(Body::Withdrawn(task)).await?;
        }
        Ok(())
    }

    async fn send(&self, body: Body) -> Result<(), Status> {
        self.send_map(Some(MapMessage::Whole(Arc::new(body)))).await
    }

    async fn send_map(&self, message: Option<MapMessage>) -> Result<(), Status> {
        let message =
            message.ok_or_else(|| Status::unavailable("the stream lags behind, or was replaced"))?;
        let lease = stretched_lease(&self.view()?);
        for body in message.into_bodies() {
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
                let NetworkAnnouncement {
                    address,
                    wireguard_key,
                    problem,
                    warnings,
                    control_addresses,
                    tunnel_faults,
                    traffic_faults,
                    floating,
                    keeps_client_addresses,
                } = announcement;
                let node = self.node.id.0;
                let peer = NetworkPeer {
                    node,
                    address,
                    wireguard_key,
                    problem,
                    subnet: 0,
                    keeps_client_addresses,
                    warnings,
                    control_addresses,
                    tunnel_faults,
                    traffic_faults,
                    floating,
                };
                Box::pin(self.announce(peer)).await?;
            }
            Some(sync_network_request::Body::Applied(applied)) => self.subscription.acknowledge(applied),
            Some(sync_network_request::Body::AwaitWithdrawal(task)) => {
                let view = self.core.node.view();
                if view.task(TaskId(task)).is_some_and(|task| task.node == Some(self.node.id)) {
                    self.awaited.entry(task).or_insert_with(|| Withdrawal::new(&view));
                    self.frontier = Some(self.leading.network.frontier());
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
        let mut peer = view.bounded_announcement(&announced);
        let stored =
            view.network_peer(self.node.id).map_or(&[][..], |stored| stored.tunnel_faults.as_slice());
        let now = self.core.clock.monotonic();
        let liveness = &self.leading.liveness;
        peer.tunnel_faults =
            self.tunnels.confirm(&peer.tunnel_faults, stored, now, |node| liveness.quiet(node));
        let has_unstored_faults = peer.tunnel_faults != announced.tunnel_faults;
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
        self.deferred = (is_refused || has_unstored_faults).then_some(announced);
        Ok(())
    }
}

/// Waits for a new frontier. Returns `None` at once if no task is awaited. Safe to cancel.
async fn next_frontier(
    frontier: &mut Option<watch::Receiver<Option<Arc<Frontier>>>>,
) -> Option<Arc<Frontier>> {
    let frontier = frontier.as_mut()?;
    loop {
        frontier.changed().await.ok()?;
        let latest = frontier.borrow_and_update().clone();
        if latest.is_some() {
            return latest;
        }
    }
}
