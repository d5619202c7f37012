//! Floating addresses. The nodes elect each one's holder among themselves, so the state only records their reports.

mod status;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use ipnet::IpNet;
use quorate_model::{
    NodeId,
    task::{MAX_REASON, cut},
};
pub use quorate_proto::common::FloatingAddress;
use quorate_proto::common::{FloatingReport, NetworkSettings};

use super::{receipt, settings};
use crate::{
    ErrorKind, Receipt, Rejection, Resource, State, apply::Transaction, feature::Feature, pb::NetworkPeer,
};

/// Each address costs its nodes a keepalived, and the managers' certificates a name.
const MAX_ADDRESSES: usize = 16;

impl Resource for FloatingAddress {
    const KIND: u32 = 47;

    fn key(&self) -> String {
        self.address.clone()
    }
}

/// Parses an address as people write it, also in brackets or with the prefix length of its subnet.
///
/// # Errors
/// It is not an address that a machine can have on a network.
pub fn parse(text: &str) -> Result<IpAddr, String> {
    let bare = text.trim().trim_matches(['[', ']']);
    let parsed = bare.parse::<IpAddr>().ok().or_else(|| Some(bare.parse::<IpNet>().ok()?.addr()));
    let Some(address) = parsed.map(|address| address.to_canonical()) else {
        return Err(format!("invalid IP address {:?}: use a form such as 192.168.1.50", cut(text, 64)));
    };
    let is_link_scoped = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    if is_link_scoped || address.is_unspecified() || address.is_loopback() || address.is_multicast() {
        return Err(format!("{address} is reserved: choose a free address on the nodes' subnet"));
    }
    Ok(address)
}

impl State {
    /// All floating addresses.
    pub fn floating_addresses(&self) -> impl Iterator<Item = &FloatingAddress> {
        self.list::<FloatingAddress>("")
    }

    /// The floating address with this canonical spelling.
    #[must_use]
    pub fn floating_address(&self, address: &str) -> Option<&FloatingAddress> {
        self.get(address)
    }

    /// Checks what can be known about a new address without asking the nodes.
    ///
    /// # Errors
    /// The cluster cannot have it.
    pub fn check_floating_address(&self, address: &str) -> Result<(), Rejection> {
        if !self.network_settings().is_overlay() {
            let text =
                "a floating address needs the overlay network: run quorate network configure --mode overlay";
            return Err(Rejection::new(ErrorKind::WrongState, text));
        }
        if let Some(range) = settings::covering(self.network_settings(), address) {
            let text =
                format!("{address} is in the cluster's own range {range}: choose one on the nodes' subnet");
            return Err(Rejection::new(ErrorKind::Invalid, text));
        }
        let owner = self.list::<NetworkPeer>("").find(|peer| peer.address == address);
        if let Some(node) = owner.and_then(|peer| self.node(NodeId(peer.node))) {
            let text = format!("{address} is in use by node {}: choose a free address", node.name);
            return Err(Rejection::new(ErrorKind::InUse, text));
        }
        if self.floating_addresses().count() >= MAX_ADDRESSES {
            let text =
                format!("a cluster can have at most {MAX_ADDRESSES} floating addresses: remove one first");
            return Err(Rejection::new(ErrorKind::Invalid, text));
        }
        Ok(())
    }

    /// At most one report for each known address, without what is malformed or too long.
    pub(super) fn bounded_floating_reports(&self, reports: &[FloatingReport]) -> Vec<FloatingReport> {
        let bounded = |floating: &FloatingAddress| {
            let report = reports.iter().find(|report| report.address == floating.address)?;
            let checked_holder =
                parse(&report.checked_holder).ok().filter(|_| self.has(Feature::TrafficFaults));
            Some(FloatingReport {
                checked_holder: checked_holder.map(|holder| holder.to_string()).unwrap_or_default(),
                unreachable: report.unreachable && checked_holder.is_some(),
                source: parse(&report.source).map(|source| source.to_string()).unwrap_or_default(),
                problem: cut(&report.problem, MAX_REASON).to_owned(),
                ..report.clone()
            })
        };
        self.floating_addresses().filter_map(bounded).collect()
    }
}

pub(super) fn add(tx: &mut Transaction<'_>, floating: &FloatingAddress) -> Result<Receipt, Rejection> {
    if let Some(known) = tx.state.floating_address(&floating.address).cloned() {
        return update(tx, known, floating);
    }
    let is_canonical = parse(&floating.address).is_ok_and(|address| address.to_string() == floating.address);
    if !is_canonical || !(1..=255).contains(&floating.router_id) {
        return Err(Rejection::new(ErrorKind::Invalid, "invalid floating address or VRRP router ID"));
    }
    tx.state.check_floating_address(&floating.address)?;
    if tx.state.floating_addresses().any(|other| other.router_id == floating.router_id) {
        return Err(Rejection::new(
            ErrorKind::Conflict,
            "another address was added at the same time: try again",
        ));
    }
    tx.put(floating.clone());
    Ok(receipt(floating.key(), false))
}

/// Changes only what does not disturb the election.
fn update(
    tx: &mut Transaction<'_>,
    known: FloatingAddress,
    wanted: &FloatingAddress,
) -> Result<Receipt, Rejection> {
    if known.provider != wanted.provider {
        let how = if known.provider { "with" } else { "without" };
        let text = format!("{} was added {how} --provider: remove it first to change that", known.address);
        return Err(Rejection::new(ErrorKind::AlreadyExists, text));
    }
    let is_unchanged = known.no_api == wanted.no_api;
    if !is_unchanged {
        tx.put(FloatingAddress { no_api: wanted.no_api, ..known });
    }
    Ok(receipt(wanted.key(), is_unchanged))
}

pub(super) fn remove(tx: &mut Transaction<'_>, address: &str) -> Result<Receipt, Rejection> {
    if !tx.delete::<FloatingAddress>(address) {
        let text = format!("{address} is not a floating address: see quorate gateway address ls");
        return Err(Rejection::new(ErrorKind::NotFound, text));
    }
    // An old report must not name a holder if the address is added again.
    let view = tx.state.clone();
    for peer in view.list::<NetworkPeer>("") {
        let floating = view.bounded_floating_reports(&peer.floating);
        if floating != peer.floating {
            tx.put(NetworkPeer { floating, ..peer.clone() });
        }
    }
    Ok(receipt(address.to_owned(), false))
}

/// Refuses network settings under which an address would stop working.
pub(super) fn check_settings(state: &State, new: &NetworkSettings) -> Result<(), Rejection> {
    for FloatingAddress { address, .. } in state.floating_addresses() {
        if !new.is_overlay() {
            let text = format!("the floating address {address} needs the overlay network: remove it first");
            return Err(Rejection::new(ErrorKind::InUse, text));
        }
        if let Some(range) = settings::covering(new, address) {
            let text = format!("{range} overlaps the floating address {address}: choose another range");
            return Err(Rejection::new(ErrorKind::Invalid, text));
        }
    }
    Ok(())
}
