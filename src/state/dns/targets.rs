//! Which addresses records point at, and when visitors have stopped coming to a drained node.

use std::{collections::BTreeSet, fmt, net::IpAddr, time::Duration};

use quorate_base::Timestamp;
use quorate_model::{Node, NodeStatus};

use super::DnsStatus;
use crate::{
    State,
    pb::{DnsHost, DnsWithdrawal, DnsZone},
};

/// The node label with the addresses at which visitors reach the node, or `none`.
pub const PUBLIC_ADDRESS_LABEL: &str = "public-address";
/// Keeps a response within one UDP packet.
const MAX_PUBLISHED_NODES: usize = 16;
/// The time that a node gets to receive its routes and certificates after it becomes ready.
const WARM_UP: Duration = Duration::from_secs(5);

/// Reads `none`, or IP addresses separated by commas or spaces.
///
/// # Errors
/// What is wrong with the text.
pub fn parse_addresses(text: &str) -> Result<BTreeSet<IpAddr>, String> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(BTreeSet::new());
    }
    let parse = |word: &str| {
        let address = word.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let unicast = address.filter(|address| !address.is_unspecified() && !address.is_multicast());
        let canonical = unicast.map(|address| address.to_canonical());
        canonical.ok_or_else(|| format!("{word:?} is not the IP address of a host"))
    };
    let words = text.split([',', ' ']).filter(|word| !word.is_empty());
    let addresses = words.map(parse).collect::<Result<BTreeSet<_>, _>>()?;
    if addresses.is_empty() {
        return Err("it names no address".to_owned());
    }
    Ok(addresses)
}

fn is_private(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            // 100.64.0.0/10, which carriers and mesh VPNs use.
            let is_shared = matches!(v4.octets(), [100, 64..=127, ..]);
            v4.is_private() || v4.is_loopback() || v4.is_link_local() || is_shared
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_loopback() || v6.is_unicast_link_local(),
    }
}

/// The addresses that records can point at, at one moment.
#[derive(Debug, Default)]
pub struct DnsTargets {
    http: BTreeSet<IpAddr>,
    https: BTreeSet<IpAddr>,
    /// The addresses of all nodes, whatever their health.
    pub all: BTreeSet<IpAddr>,
    /// Why nodes are never published.
    pub warnings: Vec<String>,
}

impl DnsTargets {
    /// What a host in `zone` should resolve to. Empty if no gateway works.
    #[must_use]
    pub fn of(&self, zone: &DnsZone, has_tls: bool) -> BTreeSet<IpAddr> {
        if !zone.fixed_addresses.is_empty() {
            return zone.fixed_addresses.iter().filter_map(|address| address.parse().ok()).collect();
        }
        if has_tls { self.https.clone() } else { self.http.clone() }
    }
}

/// Why a gateway is a worse choice than others, worst reason first. Only those of the lowest rank are published.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_warming_up: bool,
    is_leaving: bool,
    lacks_other_port: bool,
}

/// Why DNS still sends visitors to a drained node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsWait {
    /// A record still has its address.
    Published,
    /// A record still has its address, and cannot be updated.
    Failed,
    /// Resolvers may have its address until then.
    Cached(Timestamp),
}

impl fmt::Display for DnsWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Published => {
                f.write_str("DNS records still point at the node: see quorate gateway dns records")
            }
            Self::Failed => f.write_str(
                "DNS records that point at the node cannot be updated, so stopping it turns visitors away: see \
                 quorate gateway dns records",
            ),
            Self::Cached(until) => write!(f, "DNS resolvers may have the node's address until {until}"),
        }
    }
}

impl State {
    /// The addresses in a node's label, or else its address in the cluster.
    fn public_addresses(&self, node: &Node) -> Result<BTreeSet<IpAddr>, String> {
        if let Some(label) = node.label(PUBLIC_ADDRESS_LABEL) {
            return parse_addresses(label);
        }
        let announced = self.network_peer(node.id).and_then(|peer| parse_addresses(&peer.address).ok());
        announced.ok_or_else(|| "its address is unknown".to_owned())
    }

    /// Chooses the gateways that visitors are sent to.
    #[must_use]
    pub fn dns_targets(&self, now: Timestamp) -> DnsTargets {
        let all: BTreeSet<IpAddr> =
            self.nodes().flat_map(|node| self.public_addresses(node).unwrap_or_default()).collect();
        let faces_internet = !all.iter().all(is_private);
        let usable_addresses = |node: &Node| -> Result<BTreeSet<IpAddr>, String> {
            let addresses = self.public_addresses(node)?;
            let is_labelled = node.label(PUBLIC_ADDRESS_LABEL).is_some();
            if faces_internet && !is_labelled && addresses.iter().all(is_private) {
                return Err("its address is private, while others are public".to_owned());
            }
            Ok(addresses)
        };
        let published: BTreeSet<&String> =
            self.list::<DnsHost>("").flat_map(|host| &host.addresses).collect();
        let mut candidates = Vec::new();
        let mut warnings = Vec::new();
        for gateway in self.gateways() {
            let node = gateway.node;
            match usable_addresses(node) {
                Ok(addresses) if addresses.is_empty() => {}
                Ok(addresses) => {
                    let is_published = addresses.iter().any(|address| published.contains(&address.to_string()));
                    let rank = Rank {
                        is_warming_up: !is_published && now.since(node.status_since) < WARM_UP,
                        is_leaving: gateway.is_leaving(),
                        lacks_other_port: !gateway.works(),
                    };
                    candidates.push((rank, gateway, addresses));
                }
                Err(why) => warnings.push(format!(
                    "node {} is not published: {why}; set its label {PUBLIC_ADDRESS_LABEL} to an address, or to none",
                    node.name
                )),
            }
        }
        let best_among = |port: u32, is_wanted: fn(&IpAddr) -> bool| -> BTreeSet<IpAddr> {
            let serving = candidates.iter().filter(|(_, gateway, addresses)| {
                gateway.fault_on(port).is_none() && addresses.iter().any(is_wanted)
            });
            let best = serving.clone().map(|(rank, ..)| *rank).min();
            let chosen = serving.filter(|(rank, ..)| Some(*rank) == best).take(MAX_PUBLISHED_NODES);
            chosen.flat_map(|(.., addresses)| addresses.iter().copied()).filter(is_wanted).collect()
        };
        // Many visitors have no IPv6, so a gateway without IPv4 does not replace one that has it.
        let best_on = |port: u32| &best_among(port, |_| true) | &best_among(port, IpAddr::is_ipv4);
        let settings = self.network_settings();
        DnsTargets { http: best_on(settings.http_port), https: best_on(settings.https_port), all, warnings }
    }

    /// What a node's drain waits for, up to its deadline, so that switching the node off afterwards refuses no visitor.
    #[must_use]
    pub fn dns_wait(&self, node: &Node, now: Timestamp) -> Option<DnsWait> {
        let drain = node.drain.as_ref().filter(|drain| drain.completed_at.is_none())?;
        let is_overdue = drain.deadline.is_some_and(|deadline| deadline <= now);
        if is_overdue { None } else { self.dns_visitors(node, now) }
    }

    /// Why DNS still sends visitors to a drained node, even if its drain no longer waits for that.
    #[must_use]
    pub fn dns_visitors(&self, node: &Node, now: Timestamp) -> Option<DnsWait> {
        if self.count::<DnsHost>() == 0 || node.drain.is_none() || node.status == NodeStatus::Down {
            return None;
        }
        let addresses = self.public_addresses(node).ok()?;
        // A node that is warming up is about to take over, so it counts.
        let targets = self.dns_targets(now.saturating_add(WARM_UP));
        for (host, routed) in self.routed_hosts() {
            let Some((stored, zone)) = self.get::<DnsHost>(host).zip(self.zone_of(host)) else { continue };
            let wanted = targets.of(zone, routed.has_tls);
            let has_unwanted =
                addresses.difference(&wanted).any(|one| stored.addresses.contains(&one.to_string()));
            if has_unwanted && !wanted.is_empty() {
                let has_failed =
                    matches!(self.dns_status(routed.namespace, host), Some(DnsStatus::Failed(_)));
                return Some(if has_failed { DnsWait::Failed } else { DnsWait::Published });
            }
        }
        let withdrawals = addresses.iter().filter_map(|one| self.get::<DnsWithdrawal>(&one.to_string()));
        let until = Timestamp::from_millis(withdrawals.map(|one| one.cached_until_ms).max()?);
        (until > now).then_some(DnsWait::Cached(until))
    }
}
