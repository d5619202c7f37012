//! The `ip` and `bridge` commands that take the observed devices and routes to the planned ones.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use serde::Deserialize;
use serde_json::Value;

use super::{
    GATEWAY_DEVICE, Peer, TRANSIT_DEVICE, Topology, VXLAN_DEVICE, Vxlan, WIREGUARD_DEVICE, gateway_of,
    pseudo_address, task_device, task_of_device,
};

/// The routing protocol number that marks Quorate's routes.
pub(crate) const PROTOCOL: &str = "81";
const VNI: u32 = 81;

/// An entry of `ip -json -details address`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Link {
    pub(crate) ifindex: u32,
    pub(crate) ifname: String,
    pub(crate) flags: Vec<String>,
    pub(crate) mtu: u32,
    pub(crate) address: String,
    pub(crate) linkinfo: Value,
    pub(crate) addr_info: Vec<Address>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    pub(crate) local: Option<IpAddr>,
    pub(crate) prefixlen: u8,
    pub(crate) scope: String,
}

impl Link {
    fn is_up(&self) -> bool {
        self.flags.iter().any(|flag| flag == "UP")
    }

    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.addr_info.iter().any(|own| own.local == Some(address))
    }
}

/// An entry of `ip -json route`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
pub(crate) struct Route {
    pub(crate) dst: String,
    pub(crate) dev: Option<String>,
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) prefsrc: Option<Ipv4Addr>,
    pub(crate) protocol: String,
}

impl Route {
    fn new(dst: &dyn ToString, dev: &str, source: Ipv4Addr) -> Self {
        let dst = dst.to_string();
        let dev = Some(dev.to_owned());
        let protocol = PROTOCOL.to_owned();
        Self { dst, dev, gateway: None, prefsrc: Some(source), protocol }
    }

    pub(crate) fn to_task(address: Ipv4Addr, gateway: Ipv4Addr) -> Self {
        Self::new(&address, &task_device(address), gateway)
    }

    pub(crate) fn command(&self) -> String {
        let (Some(dev), Some(source)) = (&self.dev, self.prefsrc) else {
            return format!("route replace unreachable {} proto {PROTOCOL}", self.dst);
        };
        if self.dst == pseudo_address::RANGE.to_string() {
            return format!(
                "route replace local {} dev {dev} table main src {source} proto {PROTOCOL}",
                self.dst
            );
        }
        let via = self.gateway.map(|next| format!(" via {next} onlink")).unwrap_or_default();
        format!("route replace {} dev {dev}{via} src {source} proto {PROTOCOL}", self.dst)
    }
}

/// An entry of `ip -json neighbour` or `bridge -json fdb`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
pub(crate) struct Neighbour {
    dst: String,
    #[serde(alias = "lladdr")]
    mac: String,
}

/// A MAC address derived from an IP address, so that nodes need not exchange or learn any.
pub(crate) fn mac(address: Ipv4Addr) -> String {
    let [a, b, c, d] = address.octets();
    format!("02:51:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
}

/// Refuses a range that would hide a network of the host. A wider route through a router is no conflict.
pub(crate) fn check_overlap(ranges: [Ipv4Net; 2], routes: &[Route]) -> Result<(), String> {
    for route in routes.iter().filter(|route| route.protocol != PROTOCOL) {
        let host = || route.dst.parse::<Ipv4Addr>().ok().map(Ipv4Net::from);
        let Some(other) = route.dst.parse::<Ipv4Net>().ok().or_else(host) else { continue };
        for (range, kind) in ranges.iter().zip(["task", "service"]) {
            if range.contains(&other) || (other.contains(range) && route.protocol == "kernel") {
                return Err(format!(
                    "the {kind} range {range} overlaps this host's route to {other} on {}: choose another --{kind}-range",
                    route.dev.as_deref().unwrap_or("no interface")
                ));
            }
        }
    }
    Ok(())
}

/// Deletes the tunnel devices that the topology has no use for.
pub(crate) fn obsolete(topology: &Topology, links: &[Link]) -> Vec<String> {
    let is_obsolete = |link: &&Link| match link.ifname.as_str() {
        WIREGUARD_DEVICE => !topology.wireguard,
        name @ (VXLAN_DEVICE | TRANSIT_DEVICE) => {
            let data = &link.linkinfo["info_data"];
            let local = data["local"].as_str().or(data["local6"].as_str()).and_then(|ip| ip.parse().ok());
            topology.vxlan().is_none_or(|wanted| {
                name != wanted.name || data["port"] != wanted.port || local != Some(wanted.local)
            })
        }
        _ => false,
    };
    links.iter().filter(is_obsolete).map(|link| format!("link delete {}", link.ifname)).collect()
}

/// Creates and configures devices. A WireGuard device must already exist.
pub(crate) fn devices(topology: &Topology, links: &[Link]) -> Vec<String> {
    let mtu = topology.mtu;
    let find = |name: &str| links.iter().find(|link| link.ifname == name);
    let gateway = topology.gateway();
    let mut commands = Vec::new();
    let own = find(GATEWAY_DEVICE);
    if own.is_none() {
        // An empty bridge, because Docker hosts have that driver and may lack `dummy`.
        commands.push(format!("link add {GATEWAY_DEVICE} type bridge"));
    }
    if !own.is_some_and(|link| link.has(gateway.into())) {
        let old = own.iter().flat_map(|link| &link.addr_info);
        let old = old.filter_map(|old| Some((old.local.filter(IpAddr::is_ipv4)?, old.prefixlen)));
        commands.extend(old.map(|(ip, length)| format!("address delete {ip}/{length} dev {GATEWAY_DEVICE}")));
        commands.push(format!("address replace {gateway}/32 dev {GATEWAY_DEVICE}"));
    }
    let mut names = vec![GATEWAY_DEVICE];
    names.extend(topology.wireguard.then_some(WIREGUARD_DEVICE));
    if let Some(Vxlan { name, local, port }) = topology.vxlan() {
        let own_mac = mac(topology.subnet.network());
        match find(name) {
            None => commands.push(format!(
                "link add {name} address {own_mac} type vxlan id {VNI} dstport {port} local {local} nolearning"
            )),
            Some(link) if link.address != own_mac => commands.push(format!("link set {name} address {own_mac}")),
            Some(_) => {}
        }
        names.push(name);
    }
    for name in names {
        if !find(name).is_some_and(|link| link.is_up() && link.mtu == mtu) {
            commands.push(format!("link set {name} mtu {mtu} up"));
        }
    }
    let down = links.iter().filter(|link| !link.is_up()).filter_map(|link| task_of_device(&link.ifname));
    commands.extend(down.map(|task| format!("link set {} up", task_device(task))));
    commands
}

pub(crate) fn routes(topology: &Topology, links: &[Link], observed: &[Route]) -> Vec<String> {
    let source = topology.gateway();
    let mut wanted = vec![
        Route { dst: topology.task_range.to_string(), protocol: PROTOCOL.to_owned(), ..Route::default() },
        Route::new(&topology.service_range, GATEWAY_DEVICE, source),
        Route::new(&pseudo_address::RANGE, GATEWAY_DEVICE, source),
        // The rules refuse what takes this route. The kernel limits the rate of the errors of an unreachable one.
        Route {
            gateway: Some(topology.subnet.network()),
            ..Route::new(&topology.subnet, GATEWAY_DEVICE, source)
        },
    ];
    wanted.extend(topology.peers.iter().map(|peer| Route {
        gateway: (!topology.wireguard).then(|| peer.subnet.network()),
        ..Route::new(&peer.subnet, topology.tunnel(), source)
    }));
    if topology.wireguard && topology.keeps_client_addresses {
        let hops = topology.peers.iter().map(|peer| peer.subnet.network());
        wanted
            .extend(hops.map(|hop| Route { gateway: Some(hop), ..Route::new(&hop, TRANSIT_DEVICE, source) }));
    }
    let tasks = links.iter().filter_map(|link| task_of_device(&link.ifname));
    wanted
        .extend(tasks.filter(|task| topology.subnet.contains(task)).map(|task| Route::to_task(task, source)));

    let ours: BTreeSet<_> = observed.iter().filter(|route| route.protocol == PROTOCOL).collect();
    let kept: BTreeSet<_> = wanted.iter().map(|route| &route.dst).collect();
    // A task's route goes with its device, and may be newer than `links`.
    let stale = ours.iter().filter(|route| route.dev.as_deref().and_then(task_of_device).is_none());
    let stale = stale.filter(|route| !kept.contains(&route.dst));
    let deleted = stale.map(|route| format!("route delete {} proto {PROTOCOL}", route.dst));
    deleted.chain(wanted.iter().filter(|route| !ours.contains(route)).map(Route::command)).collect()
}

/// For `ip`: the MAC address of each peer's VXLAN device.
pub(crate) fn neighbours(topology: &Topology, device: &str, observed: &BTreeSet<Neighbour>) -> Vec<String> {
    let hops = topology.peers.iter().map(|peer| peer.subnet.network());
    let wanted = hops.map(|hop| Neighbour { dst: hop.to_string(), mac: mac(hop) }).collect();
    let deleted =
        observed.difference(&wanted).map(|old| format!("neighbour delete {} dev {device}", old.dst));
    let add = |Neighbour { dst, mac }: &Neighbour| {
        format!("neighbour replace {dst} lladdr {mac} dev {device} nud permanent")
    };
    deleted.chain(wanted.difference(observed).map(add)).collect()
}

/// For `bridge`: the IP address behind each of those MAC addresses.
pub(crate) fn forwarding(topology: &Topology, device: &str, observed: &BTreeSet<Neighbour>) -> Vec<String> {
    let entry = |peer: &Peer| {
        let remote: IpAddr = if topology.wireguard { gateway_of(peer.subnet).into() } else { peer.address };
        Neighbour { dst: remote.to_string(), mac: mac(peer.subnet.network()) }
    };
    let wanted = topology.peers.iter().map(entry).collect();
    let line = |verb, Neighbour { dst, mac }: &Neighbour| format!("fdb {verb} {mac} dev {device} dst {dst}");
    let deleted =
        observed.difference(&wanted).filter(|old| !old.dst.is_empty()).map(|old| line("delete", old));
    deleted.chain(wanted.difference(observed).map(|new| line("replace", new))).collect()
}
