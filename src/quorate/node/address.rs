//! Watches whether the machine has the addresses that its node listens on.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use quorate_manager::ManagerConfig;

use super::dir::NodeDir;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many checks in a row must miss an address. A network service removes it for a moment when it restarts.
const MISSES: u32 = 3;

/// Whether this machine can listen on the address. Sends no traffic.
pub(crate) fn is_local(ip: IpAddr) -> bool {
    !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

/// The first address of a manager's listeners that the machine does not have.
pub(crate) fn missing(config: &ManagerConfig) -> Option<IpAddr> {
    let ManagerConfig { api, agents, raft, admin, .. } = config;
    [raft, agents, api, admin].map(|address| address.listen.ip()).into_iter().find(|ip| !is_local(*ip))
}

/// Describes a missing address, with the remedy.
pub(crate) fn advice(dir: &NodeDir, ip: IpAddr) -> String {
    format!(
        "this machine does not have the address {ip}; if its address has changed, run {}",
        dir.command("node set-address")
    )
}

/// Completes when the machine has lost an address of the manager.
pub(super) async fn lost(config: &ManagerConfig) {
    let mut misses = 0;
    while misses < MISSES {
        tokio::time::sleep(POLL_INTERVAL).await;
        misses = if missing(config).is_some() { misses + 1 } else { 0 };
    }
}

/// Completes when the machine has the address.
pub(super) async fn appeared(ip: IpAddr) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if is_local(ip) {
            return;
        }
    }
}
