//! The network map's stream from the leader.

use std::time::Duration;

use quorate_base::Backoff;
use quorate_network::{Desired, Fault};
use quorate_wire::agent::network_map_service_client::NetworkMapServiceClient;
use quorate_wire::agent::sync_network_request::Body as Request;
use quorate_wire::agent::sync_network_response::Body as Response;
use quorate_wire::agent::{
    MapChecksums, MapScope, NetworkAnnouncement, NetworkApplied, NetworkHello, PartJoiner, SyncNetworkRequest,
};
use quorate_wire::common::TunnelFault;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use super::Network;
use super::withdrawals::Withdrawals;
use crate::leader::SessionState;

const RETRY: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(3));

pub(super) struct Feed {
    pub(super) network: Network,
    /// The session's connection. One of its own would cost the leader memory and a descriptor for every node.
    pub(super) channel: watch::Receiver<Option<Channel>>,
    pub(super) agent_id: String,
    pub(super) scope: MapScope,
}

impl Feed {
    /// Keeps a stream open to the leader of each session.
    pub(super) async fn run(&self, mut session: watch::Receiver<SessionState>) {
        loop {
            let state = session.borrow_and_update().clone();
            let follow = async {
                match &state {
                    SessionState::Connected { address, .. } => self.follow(address).await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                () = follow => {}
                changed = session.changed() => if changed.is_err() { return },
            }
            self.stop_following();
        }
    }

    /// Returns whether a leader was sending the map.
    fn stop_following(&self) -> bool {
        self.network.desired.send_if_modified(Desired::lose_leader);
        self.network.following.send_replace(false)
    }

    /// Runs until cancelled.
    async fn follow(&self, address: &str) {
        let mut failures = 0;
        loop {
            // Earlier failures are normal while leadership moves.
            if let Err(status) = Box::pin(self.stream(address)).await
                && failures == 6
            {
                tracing::warn!(address, error = status.message(), "no network map");
            }
            failures = if self.stop_following() { 0 } else { failures + 1 };
            tokio::time::sleep(RETRY.nominal(failures)).await;
        }
    }

    async fn stream(&self, address: &str) -> Result<(), Status> {
        let channel =
            self.channel.borrow().clone().ok_or_else(|| Status::unavailable("the session has ended"))?;
        let resolved = tokio::net::lookup_host(address).await.into_iter().flatten();
        let manager = resolved.map(|found| found.ip()).min_by_key(|ip| (ip.is_loopback(), ip.is_ipv6()));
        // Kept once known, so that the data interface does not change with the leader.
        self.network.desired.send_if_modified(|desired| {
            desired.node.manager.is_none_or(|ip| ip.is_loopback())
                && std::mem::replace(&mut desired.node.manager, manager) != manager
        });
        let (outbound, requests) = mpsc::channel(16);
        let receive = async {
            let mut client = NetworkMapServiceClient::new(channel);
            let mut inbound = client.sync_network(ReceiverStream::new(requests)).await?.into_inner();
            let mut parts = PartJoiner::default();
            while let Some(response) = inbound.message().await? {
                let whole = parts.join(response).map_err(|error| Status::internal(error.to_string()))?;
                whole.into_iter().for_each(|body| self.accept(body));
            }
            Ok(())
        };
        tokio::select! {
            result = receive => result,
            Some(()) = self.report(outbound) => Ok(()),
        }
    }

    fn accept(&self, response: Response) {
        let Network { desired, withdrawing, following, .. } = &self.network;
        match response {
            Response::Complete(map) => {
                desired.send_modify(|desired| {
                    desired.map.replace(map);
                    desired.node.has_leaders_map = true;
                });
                following.send_replace(true);
            }
            Response::Update(update) => {
                let starts_stream = update.head.is_some();
                desired.send_modify(|desired| {
                    desired.map.apply(update);
                    desired.node.has_leaders_map = true;
                });
                if starts_stream {
                    following.send_replace(true);
                }
            }
            Response::Tls(tls) => desired.send_modify(|desired| desired.set_tls(tls)),
            Response::Withdrawn(task) => drop(withdrawing.send_if_modified(|waits| waits.end(task))),
            // Parts do not nest.
            Response::Part(_) => {}
        }
    }

    /// Sends the hello, then whatever changes. Returns `None` when the stream has ended.
    async fn report(&self, outbound: mpsc::Sender<SyncNetworkRequest>) -> Option<()> {
        let send = |body| outbound.send(SyncNetworkRequest { body: Some(body) });
        send(self.hello()).await.ok()?;
        self.network.following.subscribe().wait_for(|now| *now).await.ok()?;
        let mut status = self.network.status.subscribe();
        let mut withdrawing = self.network.withdrawing.subscribe();
        let mut sent = [None, None];
        let mut asked = Withdrawals::default();
        loop {
            let current = status.borrow_and_update().clone();
            for (report, last) in self.reports(current).into_iter().zip(&mut sent) {
                if std::mem::replace(last, report.clone()) != report
                    && let Some(report) = report
                {
                    send(report).await.ok()?;
                }
            }
            let pending = withdrawing.borrow_and_update().clone();
            for task in pending.begun_since(&asked) {
                send(Request::AwaitWithdrawal(task)).await.ok()?;
            }
            asked = pending;
            tokio::select! {
                _ = status.changed() => {}
                _ = withdrawing.changed() => {}
            }
        }
    }

    fn hello(&self) -> Request {
        let desired = self.network.desired.borrow().clone();
        let map = &desired.map;
        let (epoch, revision) = map.version();
        Request::Hello(NetworkHello {
            node: desired.node.name.clone(),
            agent_id: self.agent_id.clone(),
            epoch,
            revision,
            accepts_parts: true,
            scope: self.scope.into(),
            checksums: MapChecksums::of(
                map.peers.iter().map(|(id, peer)| (id, &**peer)),
                map.services.iter().map(|(id, service)| (id, &**service)),
                map.endpoints.iter().map(|(id, endpoint)| (id, &**endpoint)),
            ),
        })
    }

    fn reports(&self, status: quorate_network::Status) -> [Option<Request>; 2] {
        let faults = status.tunnel_faults.iter().map(|(&peer, &fault)| TunnelFault {
            peer,
            large_only: fault != Fault::Dead,
            lossy: fault == Fault::Lossy,
        });
        let tunnel_faults = faults.collect();
        let floating = status.floating_reports();
        let announcement =
            (status.applied.is_some() || status.problem.is_some()).then(|| NetworkAnnouncement {
                address: status.address.map(|address| address.to_string()).unwrap_or_default(),
                wireguard_key: status.wireguard_key,
                problem: status.problem.unwrap_or_default(),
                warnings: status.warnings,
                keeps_client_addresses: status.keeps_client_addresses,
                control_addresses: status.control_addresses.iter().map(ToString::to_string).collect(),
                tunnel_faults,
                traffic_faults: status.traffic.faults,
                floating,
            });
        let applied =
            status.applied.filter(|(epoch, _)| *epoch == self.network.desired.borrow().map.head.epoch);
        let applied = applied
            .map(|(_, revision)| NetworkApplied { revision, draining: Vec::from_iter(status.draining) });
        [announcement.map(Request::Announce), applied.map(Request::Applied)]
    }
}
