//! keepalived's configuration for one address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use super::files::{self, CHECK, CONTESTED, PRIORITY};
use super::interfaces::Placement;
use crate::plan::floating::Election;

pub(super) const VRRP_GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 18);
pub(super) const VRRP_GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0x12);
/// keepalived 2.3 refuses a program below a symbolic link, and `/bin` is one on most systems.
const ENV: &str = "/usr/bin/env";
/// A standby takes over after three missed advertisements. The holder sends them at the highest priority, so only a stall
/// of its whole machine for that long moves the address needlessly. A standby learns the interval from the holder.
const ADVERTISEMENT_SECONDS: &str = "0.15";

/// A failing check leaves the lowest priority instead of a fault, because the kernel serves published ports without the
/// daemon.
pub(super) fn render(election: &Election, placement: &Placement) -> String {
    let Placement { interface, source, .. } = placement;
    let dir = files::directory(election.address);
    let dir = dir.display();
    let router_id = election.router_id;
    let peers = peers(election).join("\n        ");
    // With a host's prefix, the kernel never picks it as the source of the node's own connections.
    let address = IpNet::from(election.address);
    format!(
        r#"# Written by Quorate, which overwrites changes.
global_defs {{
    router_id quorate
    script_user root
    enable_script_security
    vrrp_version 3
    vrrp_priority -20
    max_auto_priority -1
    dynamic_interfaces
}}
vrrp_script daemon {{
    script "{ENV} sh {dir}/{CHECK}"
    interval 1
    timeout 4
    weight -253
}}
track_file standing {{
    file "{dir}/{PRIORITY}"
}}
vrrp_instance quorate_{router_id} {{
    state BACKUP
    interface {interface}
    virtual_router_id {router_id}
    priority 1
    advert_int {ADVERTISEMENT_SECONDS}
    garp_master_delay 1
    garp_master_refresh 5
    higher_prio_send_advert true
    notify_master_rx_lower_pri "{ENV} touch {dir}/{CONTESTED}"
    unicast_src_ip {source}
    check_unicast_src
    unicast_peer {{
        {peers}
    }}
    virtual_ipaddress {{
        {address}
    }}
    track_file {{
        standing weight 1
    }}
    track_script {{
        daemon
    }}
}}
"#
    )
}

/// keepalived drops the address on a reload that adds its first peer or removes its last, so the multicast group is
/// always one. That also shows the router ID to other clusters on the subnet.
fn peers(election: &Election) -> Vec<String> {
    let is_ipv4 = election.address.is_ipv4();
    let group: IpAddr = if is_ipv4 { VRRP_GROUP_V4.into() } else { VRRP_GROUP_V6.into() };
    // No packet from beyond a router has this TTL. Over IPv6, keepalived does not send it.
    let limit = if is_ipv4 && !election.is_providers { " min_ttl 255" } else { "" };
    let others = election.others.iter().map(|other| format!("{}{limit}", other.source));
    [group.to_string()].into_iter().chain(others).collect()
}
