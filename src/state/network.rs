//! Networks, node subnets, services and the addresses and ports of tasks.

mod announcement;
mod attachment;
mod attachment_table;
mod authenticator;
pub(crate) mod claims;
mod closed_ports;
pub mod floating;
mod gateways;
pub(crate) mod handover;
mod networks;
mod peers;
mod pool;
mod replicas;
mod retained;
pub(crate) mod service;
mod settings;
mod tunnels;

use std::net::Ipv4Addr;

pub use self::{
    attachment::{NetworkNeed, declared_ports},
    attachment_table::Attachment,
    closed_ports::ClosedPorts,
    gateways::{GatewayFault, NodeGateway},
    settings::merge_settings,
    tunnels::{FailingTunnels, TunnelFault},
};
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource,
    apply::Transaction,
    pb::{
        NetworkAttachment, NetworkClaim, NetworkConfig, NetworkCursor, NetworkOperation, NetworkPeer,
        NetworkRecord, ServiceRecord, network_operation::Action,
    },
    resource::Kind,
};
pub(crate) use attachment_table::Attachments;
pub(crate) use peers::forget_node;

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<NetworkConfig>(),
    Kind::of::<NetworkRecord>(),
    Kind::of::<NetworkPeer>(),
    Kind::of::<ServiceRecord>(),
    Kind::of::<NetworkAttachment>(),
    Kind::of::<NetworkClaim>(),
    Kind::of::<NetworkCursor>(),
    Kind::of::<floating::FloatingAddress>(),
];

const NETWORKING_OFF: &str =
    "networking is off in this cluster: run quorate network configure --mode overlay";

/// A stored address in dotted form; empty for none.
#[must_use]
pub fn address_text(address: u32) -> String {
    if address == 0 { String::new() } else { Ipv4Addr::from(address).to_string() }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        NetworkOperation { action: Some(action) }.into()
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &NetworkOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Configure(change)) => settings::configure(tx, change),
        Some(Action::Create(network)) => networks::create(tx, network),
        Some(Action::Delete(name)) => networks::delete(tx, name),
        Some(Action::Announce(peer)) => announcement::apply(tx, peer),
        Some(Action::AddAddress(floating)) => floating::add(tx, floating),
        Some(Action::RemoveAddress(address)) => floating::remove(tx, address),
        None => Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
}

/// One line for log listings.
pub(crate) fn summary(operation: &NetworkOperation) -> String {
    match &operation.action {
        Some(Action::Configure(_)) => "configure networking".to_owned(),
        Some(Action::Create(network)) => format!("create network {}", network.key()),
        Some(Action::Delete(id)) => format!("delete network {}/{}", id.namespace, id.name),
        Some(Action::Announce(peer)) => format!("record the data address of node #{}", peer.node),
        Some(Action::AddAddress(floating)) => format!("add floating address {}", floating.address),
        Some(Action::RemoveAddress(address)) => format!("remove floating address {address}"),
        None => String::new(),
    }
}

fn receipt(key: String, unchanged: bool) -> Receipt {
    Receipt::Resource { key, version: 0, unchanged }
}
