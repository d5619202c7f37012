//! Finds what would keep the transit device within WireGuard from working (ADR 0061).
//!
//! Such a node does without the device, because its ingress ports matter more than their clients' addresses.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, UdpSocket};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use super::filter::Filter;
use super::forwarding;
use super::needs::{self, Purpose};
use crate::Desired;
use crate::plan::{TRANSIT_DEVICE, TRANSIT_PORT};

/// Describes the obstacle, with its consequence and remedy.
pub(crate) async fn obstacle(desired: &Desired) -> Result<Option<String>, String> {
    let cause = if is_port_taken() {
        Some(format!("UDP port {TRANSIT_PORT} is in use: free it"))
    } else {
        blockage(&forwarding::foreign_rules(&["input", "forward"]).await?, desired)
    };
    Ok(cause.map(|cause| format!("ingress ports lose client addresses, because {cause}")))
}

fn is_port_taken() -> bool {
    // The device itself has the port while it is up.
    let may_be_up = getifaddrs().ok().is_none_or(|mut all| {
        all.any(|one| one.interface_name == TRANSIT_DEVICE && one.flags.contains(InterfaceFlags::IFF_UP))
    });
    let bind = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, TRANSIT_PORT));
    !may_be_up && bind().is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// Describes a firewall that passes the tunnel's traffic to tasks, but not that of the transit device.
pub(crate) fn blockage(filter: &Filter, desired: &Desired) -> Option<String> {
    // Doing without the device gains nothing while everything is dropped, as during a reload of the firewall.
    if !forwarding::findings(filter, desired).is_empty() {
        return None;
    }
    let mut needs = needs::of_tasks(desired, None)?;
    needs.retain(|(purpose, _)| *purpose == Purpose::Transit);
    forwarding::describe(filter, &needs, desired).into_iter().next()
}
