//! Diagnoses a host's prerequisites and its paths to other nodes, without changing its network.

pub(crate) mod filter;
mod firewall;
pub(crate) mod floating;
pub(crate) mod forwarding;
pub(crate) mod needs;
pub(crate) mod remedy;
pub(crate) mod transit;

use std::net::SocketAddr;
use std::path::Path;

use futures::StreamExt as _;
use nix::sched::{CloneFlags, unshare};
use quorate_proto::agent::{MapPeer, NetworkMap};
use quorate_proto::common::NetworkSettings;
use serde::Serialize;

pub use self::firewall::check_firewall;
pub use self::needs::ControlPort;
pub use self::remedy::open_elsewhere;
use crate::host::command::{locate, run};
use crate::host::{self, links, nft, uplink};
use crate::plan::{self, ECHO_PORT, Topology, Uplink};
use crate::{Desired, daemon, probe};

const PARALLEL_PROBES: usize = 64;

/// The outcome of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It passed.
    Ok,
    /// The node works with a limitation.
    Warning,
    /// It needs fixing.
    Failed,
}

/// One finding.
#[derive(Clone, Debug, Serialize)]
pub struct Check {
    /// What was checked.
    pub name: String,
    /// How it went.
    pub result: Outcome,
    /// What was found, with a remedy for a fault.
    pub detail: String,
}

impl Check {
    /// A check that fails on `Err`.
    #[must_use]
    pub fn new(name: &str, found: Result<String, String>) -> Self {
        let result = if found.is_ok() { Outcome::Ok } else { Outcome::Failed };
        Self { name: name.to_owned(), result, detail: found.unwrap_or_else(|error| error) }
    }

    /// Turns a failure into a warning.
    #[must_use]
    pub fn optional(self) -> Self {
        Self { result: if self.result == Outcome::Ok { Outcome::Ok } else { Outcome::Warning }, ..self }
    }
}

/// Checks what an overlay with these settings needs from the host.
pub async fn prerequisites(settings: &NetworkSettings) -> Vec<Check> {
    let programs =
        host::prerequisites(settings).and(nft::check_version().await).map(|()| "installed".to_owned());
    let mut checks = vec![Check::new("network tools", programs.clone())];
    if programs.is_err() {
        return checks;
    }
    let conntrack =
        locate("conntrack").map_err(|error| format!("{error}, or UDP flows stay with stopped tasks"));
    checks.push(Check::new("conntrack", conntrack.map(|_| "installed".to_owned())).optional());
    checks.push(Check::new("kernel", Box::pin(kernel(settings)).await));
    let free = format!("{} and {} overlap no route", settings.task_range, settings.service_range);
    checks.push(Check::new("address ranges", host::check_ranges(settings).await.map(|()| free)));
    checks
}

/// Runs a command in a new, empty network namespace.
async fn try_isolated(line: String, input: String) -> Result<(), String> {
    host::on_new_thread(async move {
        unshare(CloneFlags::CLONE_NEWNET)
            .map_err(|error| format!("cannot create a network namespace: {error}"))?;
        run(&line, &input).await.map(drop)
    })
    .await
}

/// Tries the devices and rules that the daemon will need. Returns a summary.
pub(crate) async fn kernel(settings: &NetworkSettings) -> Result<String, String> {
    let device = async |kind: &str, options: &str| {
        let created = try_isolated(format!("ip link add probe type {kind} {options}"), String::new()).await;
        created.map_err(|error| {
            format!("cannot create a {kind} device ({error}): load the kernel module {kind}")
        })
    };
    device("veth", "").await?;
    device("bridge", "").await?;
    let tunnel = if !settings.is_wireguard() {
        device("vxlan", "id 1 dstport 1").await.map(|()| "VXLAN")?
    } else if device("wireguard", "").await.is_ok() {
        "WireGuard"
    } else {
        locate("wireguard-go").map_err(|error| format!("the kernel has no WireGuard, and {error}"))?;
        "WireGuard in userspace (slower)"
    };
    let [task_range, service_range] = plan::ranges(settings)?;
    let local = task_range.addr().into();
    let uplink = Uplink { name: String::new(), exclusive: None, local, announced: local, mtu: 0 };
    let subnet = task_range;
    let peers = Vec::new();
    let topology = Topology {
        node: 0,
        subnet,
        task_range,
        service_range,
        wireguard: false,
        port: 1,
        mtu: 0,
        uplink,
        peers,
        unlinked: Vec::new(),
        keeps_client_addresses: false,
    };
    let target = plan::ports::Target { backends: vec![SocketAddr::new(local, 1)], ..Default::default() };
    let ports = plan::ports::Ports::unit(plan::ports::Port { ip: None, number: 1, udp: false }, target);
    let map = NetworkMap { settings: Some(with_every_restriction(settings)), ..NetworkMap::default() };
    let desired = Desired { map: map.into(), ..Desired::default() };
    let rules = plan::rules::plan(&topology, &desired, &ports, &plan::reach::Host::default()).replacement();
    try_isolated("nft -f -".to_owned(), rules).await.map_err(|error| {
        format!("cannot load the rules ({error}): use a kernel with the nftables nat, fib, numgen and reject modules")
    })?;
    Ok(format!("veth, nftables and {tunnel} work"))
}

fn with_every_restriction(settings: &NetworkSettings) -> NetworkSettings {
    NetworkSettings {
        allow_control_ports: "none".to_owned(),
        allow_docker_networks: "none".to_owned(),
        allow_link_local: "none".to_owned(),
        ..settings.clone()
    }
}

/// Checks the daemon of `dir`, and the tunnel to each other node. `desired` is from [`daemon::load`], and `restart` is advice
/// on how to restart the agent, which restarts the daemon.
pub async fn running(dir: &Path, desired: &Desired, restart: &str) -> Vec<Check> {
    let uplink = links::list().await.and_then(|links| uplink::select(&desired.node, &links));
    let uplink = uplink.map(|uplink| format!("{}, {}, MTU {}", uplink.name, uplink.announced, uplink.mtu));
    let mut checks = vec![Check::new("data interface", uplink)];
    let status = daemon::status(dir).await.unwrap_or_else(|error| crate::Status {
        problem: Some(format!(
            "not responding ({}), so DNS and the gateway are down: {restart}",
            error.kind()
        )),
        ..crate::Status::default()
    });
    let summary = match (status.problem, status.gateway) {
        (Some(problem), _) => Err(problem),
        (None, None) => Err("the node has no subnet: see quorate network status".to_owned()),
        (None, Some(gateway)) => Ok(format!("running at {gateway}, task MTU {}", status.mtu)),
    };
    checks.push(Check::new("network daemon", summary));
    checks.extend(
        status.warnings.into_iter().map(|warning| Check::new("network daemon", Err(warning)).optional()),
    );
    checks.extend(
        desired
            .settings()
            .reach_warning()
            .map(|warning| Check::new("task isolation", Err(warning)).optional()),
    );
    let addresses = desired.map.peers.values().map(|peer| (peer.name.as_str(), peer.address.as_str()));
    let exposure = desired.map.settings().encryption_warning(addresses);
    checks.extend(exposure.map(|warning| Check::new("encryption", Err(warning)).optional()));
    checks.extend(floating::checks(desired));
    if status.gateway.is_some() {
        let port = desired.settings().tunnel_port;
        let peers = desired.map.peers.values().filter(|peer| peer.name != desired.node.name);
        let probes = futures::stream::iter(peers).map(|peer| tunnel(peer, port, status.mtu));
        checks.extend(probes.buffered(PARALLEL_PROBES).collect::<Vec<_>>().await);
    }
    checks
}

async fn tunnel(peer: &MapPeer, port: u32, mtu: u32) -> Check {
    let name = format!("tunnel to {}", peer.name);
    let address = &peer.address;
    let Ok(subnet) = peer.subnet.parse() else {
        return Check::new(&name, Err("it has no subnet: run quorate doctor there".to_owned())).optional();
    };
    let found = match probe::path_mtu((plan::gateway_of(subnet), ECHO_PORT).into(), mtu).await {
        Some(size) if size == mtu => Ok(format!("{address}, {mtu}-byte packets pass")),
        Some(size) => {
            Err(format!("packets over {size} bytes are lost: quorate network configure --mtu {size}"))
        }
        None if peer.down => return Check::new(&name, Err("the node is down".to_owned())).optional(),
        None => {
            let commands = open_elsewhere("udp", u16::try_from(port).ok().as_slice());
            Err(format!(
                "no response from {address}: run quorate doctor there, and open UDP port {port} on both nodes and between them ({commands})"
            ))
        }
    };
    Check::new(&name, found)
}
