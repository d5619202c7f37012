//! Sends each new connection to a random backend.

use std::net::Ipv4Addr;

use crate::plan::ruleset::Ruleset;

pub(super) struct Backend {
    pub(super) address: Ipv4Addr,
    /// Set if the port is translated too.
    pub(super) port: Option<u16>,
}

/// The map `NAMEs` leads to a chain per backend count, which draws an index into maps that its services share. A map
/// per service would take time quadratic in their number to load.
///
/// Older versions of nft concatenate neither `numgen` nor both sides of a map. So the index passes through the priority of
/// the connection's first packet, which unlike its mark no policy routing reads, and ports have a map of their own.
pub(super) struct Balancer {
    name: &'static str,
    /// The fields of a packet that identify its frontend.
    key: &'static str,
    key_type: &'static str,
}

/// Virtual addresses.
pub(super) const VIPS: Balancer = Balancer { name: "vip", key: "ip daddr", key_type: "ipv4_addr" };
/// Ports that are published on all of the node's addresses.
pub(super) const PORTS: Balancer =
    Balancer { name: "port", key: "meta l4proto . th dport", key_type: "inet_proto . inet_service" };
/// Ports that are published on one address.
pub(super) const BOUND_PORTS: Balancer = Balancer {
    name: "bound_port",
    key: "ip daddr . meta l4proto . th dport",
    key_type: "ipv4_addr . inet_proto . inet_service",
};

impl Balancer {
    /// The name of the map from a frontend to the chain for its number of backends.
    fn frontends(&self) -> String {
        format!("{}s", self.name)
    }

    pub(super) fn declare(&self, table: &mut Ruleset) {
        table.declare(&self.frontends(), &format!("type {} : verdict", self.key_type));
    }

    pub(super) fn add(&self, table: &mut Ruleset, frontend: &str, backends: &[Backend]) {
        let Self { key, key_type, .. } = self;
        let count = backends.len();
        // The chain and its map of addresses have the same name.
        let name = format!("{}{count}", self.name);
        let ports = format!("{name}_ports");
        table.insert(&self.frontends(), frontend, format!("goto {name}"));
        table.declare(&name, &format!("type {key_type} . classid : ipv4_addr"));
        for (index, backend) in backends.iter().enumerate() {
            table.insert(&name, format!("{frontend} . {index}"), backend.address);
            if let Some(port) = backend.port {
                table.insert(&ports, format!("{frontend} . {index}"), port);
            }
        }
        let lookup = format!("{key} . meta priority map");
        let mut rule = format!("meta priority set numgen random mod {count} dnat ip to {lookup} @{name}");
        let translates_ports = backends.iter().any(|backend| backend.port.is_some());
        if translates_ports {
            table.declare(&ports, &format!("type {key_type} . classid : inet_service"));
            rule = format!("meta l4proto {{ tcp, udp }} {rule} : {lookup} @{ports}");
        }
        table.chain(&name, "", rule);
    }
}
