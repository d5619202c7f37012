//! The data plane's input and output.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;

use quorate_gateway::{RouteMetrics, Traffic};
use quorate_proto::agent::GatewayTls;
use quorate_proto::common::{FloatingReport, NetworkSettings};
use serde::{Deserialize, Serialize};

use crate::{GatewayLimits, Map};

/// A node's own settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The interface that carries the tunnel.
    pub interface: Option<String>,
    /// The address at which other nodes reach the tunnel.
    pub address: Option<IpAddr>,
    /// Overrides the MTU of tasks.
    pub mtu: Option<u32>,
    /// Name servers for external names. Empty means those of `/etc/resolv.conf`.
    pub dns: Vec<SocketAddr>,
    /// The address of ingress ports and the gateway. Defaults to all, or to loopback in bridge mode.
    pub listen: Option<IpAddr>,
    /// Address ranges whose forwarding headers the gateway accepts.
    pub trusted_proxies: Vec<String>,
    /// Address ranges whose connections to the gateway begin with a PROXY protocol header.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_protocol: Vec<String>,
    /// The gateway's timeouts and limits.
    #[serde(skip_serializing_if = "GatewayLimits::is_default")]
    pub gateway_limits: GatewayLimits,
    /// The gateway's access log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_log: Option<PathBuf>,
    /// The program that runs when the node takes a floating address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_hook: Option<PathBuf>,
    /// Where the node's manager and agent are configured to listen.
    pub control: Vec<SocketAddr>,
}

/// The node that a data plane serves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its settings.
    pub config: Config,
    /// A manager's address. The route to it selects the default data interface.
    pub manager: Option<IpAddr>,
    /// Identifies the agent's executable.
    pub build: String,
    /// The name servers of the tasks that specify their own.
    pub task_dns: BTreeMap<Ipv4Addr, Vec<IpAddr>>,
    /// The addresses of the host names that managers advertise.
    pub manager_hosts: BTreeMap<String, Vec<Ipv4Addr>>,
    /// Whether the node's first saved map came from a release with map scopes. Earlier releases do not write this field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub began_with_scopes: bool,
    /// Whether a leader has sent the map since the agent started. It then replaces even one with a later revision, which a
    /// rolled-back manager must have sent. See also [`Desired::lose_leader`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_leaders_map: bool,
    /// Whether the machine is shutting down, so that its floating addresses must move.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_stopping: bool,
    /// The namespaces and names of the jobs whose ports and routes stay closed here, because other containers still need them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub withheld_jobs: Vec<(String, String)>,
}

/// What a data plane is to put into effect.
#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// The node.
    pub node: Node,
    /// The network map.
    pub map: Map,
    /// The gateway's certificates and users, once known.
    pub tls: Option<Arc<GatewayTls>>,
}

impl Desired {
    /// The cluster's settings.
    #[must_use]
    pub fn settings(&self) -> NetworkSettings {
        self.map.settings().clone()
    }

    /// Replaces the certificates and users. What a locked manager has withheld keeps its known value.
    pub fn set_tls(&mut self, mut tls: GatewayTls) {
        for certificate in tls.certificates.iter_mut().filter(|certificate| certificate.pem.is_empty()) {
            let known =
                self.tls.iter().flat_map(|old| &old.certificates).find(|old| old.hosts == certificate.hosts);
            certificate.pem = known.map(|old| old.pem.clone()).unwrap_or_default();
        }
        for users in tls.users.iter_mut().filter(|users| users.htpasswd.is_empty()) {
            let mut all = self.tls.iter().flat_map(|old| &old.users);
            let known = all.find(|old| old.namespace == users.namespace && old.secret == users.secret);
            users.htpasswd = known.map(|old| old.htpasswd.clone()).unwrap_or_default();
        }
        self.tls = Some(Arc::new(tls));
    }

    /// Notes that the map is no longer kept current. Only floating addresses depend on that. Returns whether it is news.
    pub fn lose_leader(&mut self) -> bool {
        !self.map.head.floating_addresses.is_empty() && std::mem::take(&mut self.node.has_leaders_map)
    }

    /// Whether it has all certificates and users that the routes need.
    pub(crate) fn has_gateway_secrets(&self) -> bool {
        let mut routes = self.map.services.values().flat_map(|service| service.served_routes());
        match &self.tls {
            Some(tls) => {
                tls.certificates.iter().all(|certificate| certificate.unissued || !certificate.pem.is_empty())
                    && tls.users.iter().all(|users| !users.htpasswd.is_empty())
            }
            None => !routes.any(|route| route.has_tls() || route.user_secrets().next().is_some()),
        }
    }

    /// Takes over `next`, except where it knows less: a restarted agent has an older map and no certificates.
    pub(crate) fn merge(&mut self, next: Self) {
        let is_other_cluster = next.map.head.cluster_id != self.map.head.cluster_id;
        if is_other_cluster || next.node.has_leaders_map || next.map.version() >= self.map.version() {
            self.map = next.map;
        }
        self.node = next.node;
        self.tls = next.tls.or(self.tls.take());
    }

    /// The node's ID, once it is a peer.
    pub(crate) fn node_id(&self) -> Option<u32> {
        crate::plan::find_node(&self.map, &self.node.name).map(|(id, _)| id)
    }

    /// Whether both have the same certificates. It does not compare their contents.
    pub(crate) fn shares_tls(&self, other: &Self) -> bool {
        self.tls.as_ref().map(Arc::as_ptr) == other.tls.as_ref().map(Arc::as_ptr)
    }

    /// The address of listeners that name none. `None` means all addresses.
    #[must_use]
    pub fn listen(&self) -> Option<IpAddr> {
        let default = self.map.settings().is_bridge().then_some(Ipv4Addr::LOCALHOST.into());
        self.node.config.listen.or(default)
    }
}

/// What is wrong with the tunnel to a peer, from bad to worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// Many packets are lost, whatever their size.
    Lossy,
    /// Only small packets make the round trip.
    DropsLarge,
    /// No packet does.
    Dead,
}

/// The failing tunnels, by node ID.
pub type Faults = BTreeMap<u32, Fault>;

/// The result of trying a floating address that another node holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingCheck {
    /// The holder's own address.
    pub holder: IpAddr,
    /// Whether only that one responded.
    pub unreachable: bool,
}

/// What a data plane has put into effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// [`Node::build`] at the daemon's start.
    pub build: String,
    /// The epoch and revision of the last processed map.
    pub applied: Option<(u64, u64)>,
    /// Withdrawn tasks with gateway requests in flight.
    pub draining: BTreeSet<u64>,
    /// The data address.
    pub address: Option<IpAddr>,
    /// The WireGuard public key, or empty.
    pub wireguard_key: String,
    /// See `NetworkAnnouncement.keeps_client_addresses`.
    pub keeps_client_addresses: Option<bool>,
    /// The node's address in its subnet.
    pub gateway: Option<Ipv4Addr>,
    /// The MTU of tasks.
    pub mtu: u32,
    /// The local tasks that have rules, each with the error of a host port that is unavailable.
    pub tasks: BTreeMap<Ipv4Addr, Option<String>>,
    /// Why the node cannot attach tasks.
    pub problem: Option<String>,
    /// Lesser faults, such as an ingress port that another program holds.
    pub warnings: Vec<String>,
    /// Each address at which a task could reach the node's manager or agent.
    pub control_addresses: Vec<SocketAddrV4>,
    /// The failing tunnels to nodes that are not down.
    pub tunnel_faults: Faults,
    /// The gateway's totals, some seconds ago.
    pub routes: Vec<RouteMetrics>,
    /// Which tasks fail the gateway's visitors.
    pub traffic: Traffic,
    /// The node's part in each floating address.
    pub floating: Vec<FloatingReport>,
    /// By floating address. An agent and a daemon of 0.5.0 exchange them apart from the reports.
    pub floating_checks: BTreeMap<IpAddr, FloatingCheck>,
}

impl Status {
    /// The reports to announce, each with the result of its check.
    #[must_use]
    pub fn floating_reports(&self) -> Vec<FloatingReport> {
        let complete = |report: &FloatingReport| {
            let address = report.address.parse::<IpAddr>().ok();
            let check = address.and_then(|address| self.floating_checks.get(&address));
            FloatingReport {
                checked_holder: check.map(|check| check.holder.to_string()).unwrap_or_default(),
                unreachable: check.is_some_and(|check| check.unreachable),
                ..report.clone()
            }
        };
        self.floating.iter().map(complete).collect()
    }

    /// Logs the faults that `before` did not have.
    pub(crate) fn log_changes(&self, before: &Self) {
        match &self.problem {
            same if *same == before.problem => {}
            Some(problem) => tracing::error!("this node cannot attach tasks: {problem}"),
            None => tracing::info!("this node can attach tasks again"),
        }
        for warning in self.warnings.iter().filter(|warning| !before.warnings.contains(warning)) {
            tracing::warn!("{warning}");
        }
    }
}

/// Parses an address range or a single address.
///
/// # Errors
/// It is neither.
pub fn parse_range(text: &str) -> Result<ipnet::IpNet, String> {
    let range = text.trim().parse().or_else(|_| text.trim().parse::<IpAddr>().map(Into::into));
    range.map_err(|_| format!("invalid address range {text:?}; use a form such as 10.0.0.0/24"))
}
