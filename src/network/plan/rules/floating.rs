//! Leads the API's port on a floating address to a manager, and keeps tasks out of the elections.
//!
//! Routes and published ports need no rules of their own, because they are served on every address of the host.

use std::net::SocketAddr;

use crate::Desired;
use crate::plan::floating::{API_PROXY_PORT, VRRP, api_ports, elections, managers};
use crate::plan::reach::Host;
use crate::plan::ruleset::Ruleset;

pub(super) fn plan(table: &mut Ruleset, desired: &Desired, host: &Host) {
    let elections = elections(desired);
    if elections.is_empty() {
        return;
    }
    let mut translations = Vec::new();
    let mut input = Vec::new();
    for election in &elections {
        let Some(source) = election.source else { continue };
        let address = election.address;
        let ip = if address.is_ipv4() { "ip" } else { "ip6" };
        let to_api =
            api_ports(desired).into_iter().map(|port| format!("{ip} daddr {address} tcp dport {port}"));
        if !election.serves_api {
            // A manager may listen on all addresses.
            input.extend(to_api.map(|packets| format!("{packets} reject with tcp reset")));
            continue;
        }
        // The node's own manager sees the client's address. It may be stopped if the agent has no leader.
        let is_local = |manager: &SocketAddr| {
            manager.is_ipv4() == address.is_ipv4() && host.addresses.contains(&manager.ip())
        };
        let local = managers(desired).into_iter().find(is_local).filter(|_| desired.node.has_leaders_map);
        let target = local.unwrap_or(SocketAddr::new(source, API_PROXY_PORT));
        translations
            .extend(to_api.map(|packets| format!("{packets} fib daddr type local dnat {ip} to {target}")));
        input.push(format!(
            "{ip} daddr {source} tcp dport {API_PROXY_PORT} ct status & dnat == 0 reject with tcp reset"
        ));
    }
    table.chain("floating_prerouting", "nat hook prerouting priority -111", translations.join("\n"));
    table.chain("floating_output", "nat hook output priority -111", translations.join("\n"));
    table.chain("floating_input", "filter hook input priority -11", input.join("\n"));
    // Masquerading would give a task's advertisement the address of a member.
    let forward = format!(r#"meta l4proto {VRRP} iifname "qr-t*" oifname != "qr-*" drop"#);
    table.chain("floating_forward", "filter hook forward priority -11", forward);
}
