//! Tells whether the host's network may have changed, so that an idle node runs no programs to list it.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

use netlink_packet_core::NetlinkBuffer;
use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType};
use quorate_base::Mono;

use super::nft;

/// The host is inspected this often in any case, for what the kernel does not announce, such as a removed program.
const MAX_TRUST: Duration = Duration::from_secs(60);
/// Lists the tables of legacy iptables, whose changes nobody announces.
const LEGACY_TABLES: &str = "/proc/thread-self/net/ip_tables_names";
const GROUPS: [u32; 9] = [
    libc::RTNLGRP_LINK,
    libc::RTNLGRP_NEIGH,
    libc::RTNLGRP_IPV4_IFADDR,
    libc::RTNLGRP_IPV6_IFADDR,
    libc::RTNLGRP_IPV4_ROUTE,
    libc::RTNLGRP_IPV6_ROUTE,
    libc::RTNLGRP_IPV4_RULE,
    libc::RTNLGRP_IPV6_RULE,
    libc::RTNLGRP_IPV4_NETCONF,
];
/// Where `struct ndmsg` has the state of a neighbour.
const NEIGHBOUR_STATE: std::ops::Range<usize> = 8..10;

/// The kernel's announcements about devices, addresses, routes and the firewall. They queue up until they are asked for.
#[derive(Debug, Default)]
pub(crate) struct Drift {
    announcements: Option<OwnedFd>,
    /// When the host was last to be inspected, and the firewall's generation then.
    inspected: Option<(Mono, u32)>,
}

impl Drift {
    /// Whether to inspect the host now. Call it first, so that a change during the inspection leads to another.
    pub(crate) fn is_possible(&mut self, now: Mono) -> bool {
        let is_announced = self.take_announcements();
        let generation = nft::generation();
        let is_trusted = |(at, known): (Mono, u32)| generation == Some(known) && now.since(at) < MAX_TRUST;
        let is_possible = is_announced || !self.inspected.is_some_and(is_trusted) || has_legacy_filter();
        if is_possible {
            self.inspected = generation.map(|generation| (now, generation));
        }
        is_possible
    }

    /// For an inspection that has failed: what it was to find may still be there.
    pub(crate) fn distrust(&mut self) {
        self.inspected = None;
    }

    /// Also true if some may have been missed.
    fn take_announcements(&mut self) -> bool {
        let Some(announcements) = &self.announcements else {
            self.announcements = subscribe().ok();
            return true;
        };
        let mut is_announced = false;
        // The kernel drops the rest of a longer message, and only those about neighbours are read.
        let mut buffer = [0; 512];
        loop {
            match socket::recv(announcements.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Ok(length) => is_announced |= !is_address_resolution(&buffer[..length]),
                Err(Errno::EAGAIN) => return is_announced,
                Err(_) => {
                    self.announcements = subscribe().ok();
                    return true;
                }
            }
        }
    }
}

fn subscribe() -> io::Result<OwnedFd> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let announcements =
        socket::socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
    let groups = GROUPS.iter().map(|group| 1_u32 << (group - 1)).sum();
    socket::bind(announcements.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
    Ok(announcements)
}

/// Traffic causes these all the time. The overlay's own neighbours are permanent.
fn is_address_resolution(message: &[u8]) -> bool {
    let Ok(message) = NetlinkBuffer::new_checked(message) else { return false };
    let state = message.payload().get(NEIGHBOUR_STATE).and_then(|bytes| bytes.try_into().ok());
    let is_transient = state.is_some_and(|state| u16::from_ne_bytes(state) & libc::NUD_PERMANENT == 0);
    message.message_type() == libc::RTM_NEWNEIGH && is_transient
}

fn has_legacy_filter() -> bool {
    std::fs::read_to_string(LEGACY_TABLES).is_ok_and(|names| names.lines().any(|name| name == "filter"))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use quorate_base::Clock;

    use super::*;

    fn sh(script: &str) {
        assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success(), "{script}");
    }

    #[test]
    fn each_kind_of_change_leads_to_one_inspection_as_root() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("this test needs root");
        // Otherwise the kernel would announce addresses of its own, a little later.
        sh("echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6 || true");
        sh(
            "ip link add v type vxlan id 1 dstport 4789; ip link set v up; echo 0 >/proc/sys/net/ipv4/ip_forward",
        );
        let now = Clock::system().monotonic();
        let mut drift = Drift::default();
        assert!(drift.is_possible(now));
        for (change, is_drift) in [
            ("ip address add 10.0.0.1/24 dev v", true),
            ("ip route add 10.1.0.0/24 dev v", true),
            ("ip rule add to 10.2.0.0/24 table 7", true),
            ("ip neighbour add 10.0.0.2 lladdr 02:00:00:00:00:02 dev v nud permanent", true),
            ("ip neighbour add 10.0.0.3 lladdr 02:00:00:00:00:03 dev v nud stale", false),
            ("ip neighbour delete 10.0.0.2 dev v", true),
            ("bridge fdb add 02:00:00:00:00:02 dev v dst 192.0.2.2", true),
            ("bridge fdb delete 02:00:00:00:00:02 dev v", true),
            ("ip link set v mtu 1300", true),
            ("echo 1 >/proc/sys/net/ipv4/ip_forward", true),
            ("nft add table ip foreign", true),
        ] {
            sh(change);
            assert_eq!([drift.is_possible(now), drift.is_possible(now)], [is_drift, false], "{change}");
        }
        drift.distrust();
        assert_eq!([drift.is_possible(now), drift.is_possible(now)], [true, false]);
        assert!(drift.is_possible(now.saturating_add(MAX_TRUST)));
    }
}
