//! The rules that keep tasks from control ports, other Docker networks and link-local addresses.
//!
//! They apply on the task's own node, because masquerading hides the task from any other. They see the destination after its
//! translation, so a virtual address is no way around them. IPv6 needs no rule: a task can send only from its IPv4 address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_proto::common::NetworkSettings;
use quorate_proto::{Restricted, own_port};

use super::links::Link;
use super::ruleset::Ruleset;
use super::{Topology, control};
use crate::Desired;

/// Docker names the bridge of a network after the start of its ID.
const BRIDGE_PREFIX: &str = "br-";
const BRIDGE_ID_DIGITS: usize = 12;

pub(crate) fn is_docker_bridge_name(name: &str) -> bool {
    let is_id = |id: &str| id.len() == BRIDGE_ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.strip_prefix(BRIDGE_PREFIX).is_some_and(is_id)
}

/// What the rules depend on in the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) addresses: Vec<IpAddr>,
    /// The bridges that Docker's own rules name.
    pub(crate) docker_bridges: BTreeSet<String>,
    /// Devices that only look like Docker's, such as `br-lan`.
    pub(crate) other_bridges: BTreeSet<String>,
}

impl Host {
    pub(crate) fn observe(&mut self, links: &[Link]) {
        let names = links.iter().map(|link| &link.ifname);
        let others = names.filter(|name| name.starts_with(BRIDGE_PREFIX) && !is_docker_bridge_name(name));
        self.other_bridges = others.cloned().collect();
        // No other node reaches the address of a Docker bridge, and these come and go.
        let outer = links.iter().filter(|link| !self.is_docker_bridge(&link.ifname));
        let addresses = outer.flat_map(|link| &link.addr_info).filter_map(|address| address.local).collect();
        self.addresses = addresses;
    }

    fn is_docker_bridge(&self, name: &str) -> bool {
        self.docker_bridges.contains(name)
            || (name.starts_with(BRIDGE_PREFIX) && !self.other_bridges.contains(name))
    }
}

/// Adds the chains `reach_input` and `reach_forward`, for the first packet of a local task's connection.
pub(super) fn plan(table: &mut Ruleset, topology: &Topology, desired: &Desired, host: &Host) {
    let settings = desired.settings();
    let mut input = Vec::new();
    let mut forward = Vec::new();
    for kind in Restricted::ALL.into_iter().filter(|kind| !settings.allows_all(*kind)) {
        let destinations = match kind {
            Restricted::ControlPorts => control_ports(table, topology, desired, host),
            Restricted::DockerNetworks => docker_networks(table, host),
            Restricted::LinkLocal => link_local(),
        };
        let set = allowed_tasks(kind);
        table.declare(set, "type ipv4_addr");
        let refuse = |destination: String| format!("{destination} ip saddr != @{set} counter goto refuse");
        input.extend(destinations.on_host.into_iter().map(refuse));
        forward.extend(destinations.beyond.into_iter().map(refuse));
    }
    table.chain("reach_input", "", input.join("\n"));
    table.chain("reach_forward", "", forward.join("\n"));
}

/// The set of the local tasks that may reach a kind of destination. It is declared only if some tasks may not.
const fn allowed_tasks(kind: Restricted) -> &'static str {
    match kind {
        Restricted::ControlPorts => "may_reach_control",
        Restricted::DockerNetworks => "may_reach_docker",
        Restricted::LinkLocal => "may_reach_link_local",
    }
}

/// Lets a local task reach what its namespace may.
pub(super) fn allow(table: &mut Ruleset, settings: &NetworkSettings, namespace: &str, task: Ipv4Addr) {
    for kind in Restricted::ALL.into_iter().filter(|kind| settings.allows(*kind, namespace)) {
        table.add(allowed_tasks(kind), task);
    }
}

/// The matches for one kind of destination.
struct Destinations {
    on_host: Vec<String>,
    beyond: Vec<String>,
}

fn control_ports(table: &mut Ruleset, topology: &Topology, desired: &Desired, host: &Host) -> Destinations {
    let listeners = control::listeners(desired, &host.addresses);
    let mut known = control::of_cluster(desired);
    known.extend(control::expand(&listeners, &Vec::from_iter(listeners.iter().map(SocketAddr::ip))));
    let known = known.iter().filter(|address| !address.ip().is_unspecified());
    table.set(
        "control",
        "ipv4_addr . inet_service",
        known.map(|one| format!("{} . {}", one.ip(), one.port())),
    );
    let wildcards = listeners.iter().filter(|listener| listener.ip().is_unspecified());
    table.set("own_control_ports", "inet_service", wildcards.map(SocketAddr::port));
    let known = "ip daddr . tcp dport @control".to_owned();
    // A manager may have addresses that nobody announces, and a load balancer. Little else uses these ports.
    let usual = format!("ip daddr != {} tcp dport {}-{}", topology.task_range, own_port::API, own_port::RAFT);
    Destinations {
        on_host: vec![known.clone(), "tcp dport @own_control_ports".to_owned()],
        beyond: vec![known, usual],
    }
}

/// The prefix also covers a network that is newer than these rules. A container's published ports are translated, and stay open.
fn docker_networks(table: &mut Ruleset, host: &Host) -> Destinations {
    let is_plain =
        |name: &&String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    for (set, names) in [("docker_bridges", &host.docker_bridges), ("other_bridges", &host.other_bridges)] {
        table.set(set, "ifname", names.iter().filter(is_plain).map(|name| format!("\"{name}\"")));
    }
    let bridges = [
        "oifname @docker_bridges".to_owned(),
        format!("oifname \"{BRIDGE_PREFIX}*\" oifname != @other_bridges"),
    ];
    let beyond = bridges.map(|bridge| format!("{bridge} ct status & dnat == 0")).into();
    Destinations { on_host: Vec::new(), beyond }
}

fn link_local() -> Destinations {
    let range = vec!["ip daddr 169.254.0.0/16".to_owned()];
    Destinations { on_host: range.clone(), beyond: range }
}
