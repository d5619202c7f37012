//! A node's answer to whether an address can be added. It changes nothing on the host.

use std::net::IpAddr;

use ipnet::IpNet;
use quorate_proto::agent::CheckedAddress;
use quorate_proto::common::FloatingAddress;

use super::TICK;
use super::interfaces::{Interfaces, check_programs};
use super::probe::{Audience, Probe};
use crate::Config;

/// Long enough to hear a VRRP router with the usual interval of one second.
const PROBE_TICKS: u32 = 12;

/// Finds out whether this node could hold the address, and whether something has it already.
pub async fn check(
    floating: &FloatingAddress,
    data_address: Option<IpAddr>,
    config: &Config,
) -> CheckedAddress {
    let mut checked = CheckedAddress::default();
    let Ok(address) = floating.address.parse::<IpAddr>() else { return checked };
    // An address that was removed a moment ago is about to be released.
    if super::addresses().contains(&address) {
        tokio::time::sleep(TICK * 5).await;
    }
    let interfaces = Interfaces::read().unwrap_or_default();
    checked.subnets = interfaces.subnets().map(|subnet| subnet.to_string()).collect();
    checked.user = local_user(address, &interfaces).unwrap_or_default();
    let Some(placed) = interfaces.place(address, floating.provider, data_address, config) else {
        return checked;
    };
    checked.is_candidate = true;
    let opened = placed.and_then(|placement| {
        check_programs(config)?;
        Probe::open(address, floating.provider, &placement, &interfaces, Audience::Subnet)
    });
    let mut probe = match opened {
        Ok(probe) => probe,
        Err(problem) => return CheckedAddress { problem, ..checked },
    };
    while probe.polls < PROBE_TICKS && checked.user.is_empty() {
        probe.poll();
        checked.user = probe.findings.user.clone().unwrap_or_default();
        tokio::time::sleep(TICK).await;
    }
    checked.router_ids = probe.findings.router_ids.into_iter().map(u32::from).collect();
    checked
}

fn local_user(address: IpAddr, interfaces: &Interfaces) -> Option<String> {
    if interfaces.has(address) {
        return Some("an interface of the node".to_owned());
    }
    let reserves_it =
        |subnet: &IpNet| subnet.network() == address || (address.is_ipv4() && subnet.broadcast() == address);
    let subnet = interfaces.subnets().find(reserves_it)?;
    Some(format!("the subnet {subnet} as its network or broadcast address"))
}
