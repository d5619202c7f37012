//! Tests the paths between a joining machine and its cluster, before the cluster records anything.

use std::net::IpAddr;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_base::Rng;
use quorate_base::durable::error_text;
use quorate_manager::{Address, ManagerConfig};
use quorate_network::doctor::open_elsewhere;
use quorate_pki::dial_back::{self, PROBE_TIMEOUT};
use quorate_pki::{Contact, JoinToken, PkiError, Role};
use quorate_wire::ca::{CheckJoinRequest, CheckJoinResponse};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::error::Error;
use crate::node::detect::OwnAddresses;
use crate::node::dir::NodeConfig;
use crate::node::readdress::host_of;

/// A machine that is about to join, and what it has learned from a manager.
pub struct Joining<'a> {
    /// The machine's configuration.
    pub config: &'a NodeConfig,
    /// Its token.
    pub token: &'a JoinToken,
    /// The manager.
    pub contact: &'a Contact,
    /// The manager's response to a check without probes.
    pub cluster: CheckJoinResponse,
}

impl Joining<'_> {
    /// Fails at the first path that the node would need and does not have.
    pub async fn check(&self) -> Result<(), Error> {
        self.reach_agent_port().await?;
        if self.token.role() == Role::Manager {
            self.reach_raft_port().await?;
            self.probe_listeners().await?;
        }
        self.probe_data_address().await
    }

    /// A node uses the advertised addresses, whichever one it joined at.
    async fn reach_agent_port(&self) -> Result<(), Error> {
        // A manager that has yet to rejoin a restored cluster has no address.
        let advertised = self.cluster.managers.iter().map(|manager| &manager.agents);
        let advertised = advertised.filter(|address| !address.is_empty());
        let known: Vec<&str> =
            advertised.chain(&self.config.agent.config.managers).map(String::as_str).collect();
        // A cluster lists no manager in its first moments.
        if known.is_empty() || known.contains(&self.contact.address()) {
            return Ok(());
        }
        let attempts = known
            .iter()
            .map(|address| timeout(PROBE_TIMEOUT, Contact::at((*address).to_owned(), self.token)));
        let mut attempts: FuturesUnordered<_> = attempts.collect();
        while let Some(attempt) = attempts.next().await {
            if matches!(attempt, Ok(Ok(_))) {
                return Ok(());
            }
        }
        Err(self.unreachable_manager(&known.join(", "), "no manager responds there"))
    }

    /// Only the contacted manager is known to be up.
    async fn reach_raft_port(&self) -> Result<(), Error> {
        let contacted = self.cluster.managers.iter().find(|manager| manager.name == self.cluster.manager);
        let Some(manager) = contacted else { return Ok(()) };
        let knocked = timeout(PROBE_TIMEOUT, quorate_pki::knock(&manager.raft)).await;
        let knocked = knocked.unwrap_or_else(|late| Err(late.into()));
        knocked.map_err(|error| self.unreachable_manager(&manager.raft, &error_text(&error)))
    }

    fn unreachable_manager(&self, address: &str, why: &str) -> Error {
        let manager = &self.cluster.manager;
        Error::unreachable(format!(
            "the cluster advertises {address}, which this machine cannot reach: {why}"
        ))
        .hint("open that port in the firewall, and forward it in any NAT")
        .hint(format!("if the address is wrong, run on {manager}: quorate node set-address --advertise HOST"))
    }

    async fn probe_listeners(&self) -> Result<(), Error> {
        let own = direct_listeners(&self.config.manager.config);
        let mut bound = Vec::new();
        for Address { listen, .. } in &own {
            bound.push(
                TcpListener::bind(*listen).await.map_err(|error| super::cannot_listen(*listen, &error))?,
            );
        }
        let challenge = Rng::from_entropy().next_u64();
        let listeners = own.iter().map(|address| address.advertised(address.listen)).collect();
        let request = CheckJoinRequest { challenge, listeners, ..CheckJoinRequest::default() };
        let mut responders: FuturesUnordered<_> =
            bound.iter().map(|listener| dial_back::respond(listener, challenge)).collect();
        let response = tokio::select! {
            response = self.contact.check(request) => response.map_err(check_failed)?.unwrap_or_default(),
            Some(Err(error)) = responders.next() => return Err(Error::failed(format!("cannot accept a connection: {error}"))),
        };
        let failures: Vec<_> =
            response.unreachable.iter().map(|(address, why)| format!("{address} ({why})")).collect();
        if failures.is_empty() {
            return Ok(());
        }
        let CheckJoinResponse { manager, source, .. } = &self.cluster;
        let ports: Vec<_> = own.iter().map(|address| address.listen.port()).collect();
        Err(Error::unreachable(format!(
            "manager {manager} cannot connect to this machine at {}",
            failures.join(", ")
        ))
        .hint(format!("correct --advertise; {manager} sees this machine as {source}"))
        .hint(format!("open the ports on this machine ({})", open_elsewhere("tcp", &ports)))
        .hint("behind NAT, forward the ports and add --listen 0.0.0.0, or join as an agent"))
    }

    /// Only an address that is not evidently this machine's gets a probe: the manager may be outside the data network,
    /// and a home router lets in nothing but responses.
    async fn probe_data_address(&self) -> Result<(), Error> {
        let CheckJoinResponse { manager, source, tunnel_port, .. } = &self.cluster;
        let network = &self.config.agent.config.network;
        let port = u16::try_from(*tunnel_port).unwrap_or_default();
        let has_tunnel = port != 0 && network.enabled && !self.config.manager.dedicated;
        let is_evident = |ip: &IpAddr| ip.to_string() == *source || OwnAddresses::read().contains(*ip);
        let Some(ip) = network.node.address.filter(|ip| has_tunnel && !is_evident(ip)) else { return Ok(()) };
        let socket = match dial_back::bind_datagrams(ip, port).await {
            // The tunnel of a node that joins again has the port.
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => return Ok(()),
            bound => bound.map_err(|error| {
                Error::failed(format!("cannot open UDP port {port} for the data address {ip}: {error}"))
                    .hint("correct --data-address")
            })?,
        };
        let challenge = Rng::from_entropy().next_u64();
        let request =
            CheckJoinRequest { challenge, data_address: ip.to_string(), ..CheckJoinRequest::default() };
        self.contact.check(request).await.map_err(check_failed)?;
        if dial_back::receives_datagram(&socket, challenge).await {
            return Ok(());
        }
        Err(Error::unreachable(format!(
            "packets from manager {manager} to the data address {ip} do not reach this machine"
        ))
        .hint(format!(
            "correct --data-address, which defaults to --advertise; {manager} sees this machine as {source}"
        ))
        .hint(format!("behind NAT, forward UDP port {port} and open it in the firewall")))
    }
}

/// The listeners that a probe can reach. One that is advertised on another host than Raft's may be behind a load balancer.
fn direct_listeners(config: &ManagerConfig) -> Vec<&Address> {
    let host = |address: &Address| host_of(&address.advertised(address.listen)).to_owned();
    let all = [&config.api, &config.agents, &config.raft];
    all.into_iter()
        .filter(|address| address.listen.port() != 0 && host(address) == host(&config.raft))
        .collect()
}

fn check_failed(error: PkiError) -> Error {
    Error::unreachable(format!("cannot check this machine's addresses: {error}")).hint("repeat this command")
}
