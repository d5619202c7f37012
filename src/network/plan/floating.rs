//! The elections of the floating addresses, and the way from each address to the API.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use quorate_proto::agent::MapPeer;
use quorate_proto::common::{FloatingAddress, FloatingReport};

use super::ports::{Port, Target};
use super::{ECHO_PORT, control, find_node};
use crate::Desired;

/// VRRP's IP protocol number.
pub(crate) const VRRP: u8 = 112;
/// The TCP port of the proxy to the managers. The API's own must stay free for a manager that this node may run.
pub(crate) const API_PROXY_PORT: u16 = ECHO_PORT;
/// The holder advertises to each member, so a large cluster uses only this many fit nodes.
const MAX_MEMBERS: usize = 16;

/// One address and its members, as this node sees them.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    pub(crate) address: IpAddr,
    pub(crate) router_id: u8,
    pub(crate) is_providers: bool,
    pub(crate) serves_api: bool,
    /// This node's data address.
    pub(crate) data_address: Option<IpAddr>,
    /// The address from which this node takes part, once the map has it.
    pub(crate) source: Option<IpAddr>,
    /// Whether this node is drained or shutting down.
    pub(crate) is_leaving: bool,
    pub(crate) others: Vec<OtherMember>,
}

/// Another node in an election. One that is down stays a member, because its keepalived may well be running.
#[derive(Clone, Debug)]
pub(crate) struct OtherMember {
    pub(crate) source: IpAddr,
    /// Whether it joined the cluster before this node.
    pub(crate) is_older: bool,
    pub(crate) is_down: bool,
    pub(crate) has_problem: bool,
    holds: bool,
    pub(crate) is_ready: bool,
}

impl Election {
    /// This node's position among the members.
    pub(crate) fn rank(&self) -> u8 {
        u8::try_from(self.others.iter().filter(|other| other.is_older).count()).unwrap_or(u8::MAX)
    }

    /// Whether it has enough members without this node.
    pub(crate) fn is_full(&self) -> bool {
        self.others.iter().filter(|other| other.is_older && other.is_ready).count() >= MAX_MEMBERS
    }

    pub(crate) fn has_successor(&self) -> bool {
        self.others.iter().any(|other| other.is_ready)
    }

    /// The oldest other live node that reports holding the address.
    pub(crate) fn other_holder(&self) -> Option<&OtherMember> {
        self.others.iter().find(|other| other.holds && !other.is_down)
    }
}

/// A node that is not in its own map takes part in nothing.
pub(crate) fn elections(desired: &Desired) -> Vec<Election> {
    desired.map.head.floating_addresses.iter().filter_map(|floating| election(desired, floating)).collect()
}

fn election(desired: &Desired, floating: &FloatingAddress) -> Option<Election> {
    let address: IpAddr = floating.address.parse().ok()?;
    let (own_id, own) = find_node(&desired.map, &desired.node.name)?;
    let source_of = |report: &FloatingReport| {
        report.source.parse::<IpAddr>().ok().filter(|source| source.is_ipv4() == address.is_ipv4())
    };
    let own_source = report_of(own, floating).and_then(source_of);
    let others = desired.map.peers.iter().filter(|(id, _)| **id != own_id).filter_map(|(id, peer)| {
        let report = report_of(peer, floating)?;
        Some(OtherMember {
            // This node may have replaced a dead one at the same address.
            source: source_of(report).filter(|source| Some(*source) != own_source)?,
            is_older: *id < own_id,
            is_down: peer.down,
            has_problem: !report.problem.is_empty(),
            holds: report.holds,
            is_ready: report.ready && !peer.down && !peer.leaving,
        })
    });
    Some(Election {
        address,
        router_id: u8::try_from(floating.router_id).ok()?,
        is_providers: floating.provider,
        serves_api: !floating.no_api,
        data_address: own.address.parse().ok(),
        source: own_source,
        is_leaving: own.leaving,
        others: others.collect(),
    })
}

fn report_of<'p>(peer: &'p MapPeer, floating: &FloatingAddress) -> Option<&'p FloatingReport> {
    peer.floating.iter().find(|report| report.address == floating.address)
}

/// The managers' API addresses. One on loopback is private on purpose.
pub(crate) fn managers(desired: &Desired) -> Vec<SocketAddr> {
    let all =
        desired.map.head.manager_api_addresses.iter().filter_map(|text| control::resolve(desired, text));
    all.flatten().filter(|manager| !manager.ip().is_loopback()).collect()
}

/// The ports at which a floating address serves the API.
pub(crate) fn api_ports(desired: &Desired) -> BTreeSet<u16> {
    managers(desired).iter().map(SocketAddr::port).collect()
}

/// Every address at which this node's tasks would reach the API by way of a floating address.
pub(super) fn api_addresses(desired: &Desired) -> Vec<SocketAddr> {
    let mut all = Vec::new();
    for election in elections(desired).iter().filter(|election| election.serves_api) {
        all.extend(api_ports(desired).into_iter().map(|port| SocketAddr::new(election.address, port)));
        all.extend(election.source.map(|source| SocketAddr::new(source, API_PROXY_PORT)));
    }
    all
}

/// The proxies to the managers, for the time that the holder runs none itself.
pub(crate) fn api_proxies(desired: &Desired) -> Vec<(Port, Target)> {
    let is_down = |manager: &SocketAddr| {
        desired.map.peers.values().any(|peer| peer.down && peer.address.parse() == Ok(manager.ip()))
    };
    let (down, live): (Vec<_>, Vec<_>) = managers(desired).into_iter().partition(is_down);
    let target = Target { backends: if live.is_empty() { down } else { live }, ..Target::default() };
    let serving = elections(desired).into_iter().filter(|election| election.serves_api);
    let sources = serving.filter_map(|election| election.source);
    sources.map(|ip| (Port { ip: Some(ip), number: API_PROXY_PORT, udp: false }, target.clone())).collect()
}
