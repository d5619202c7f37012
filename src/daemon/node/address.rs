//! Watches whether the machine has the addresses that its node listens on.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use quorate_manager::{Manager, ManagerConfig};
use quorate_pki::keyring::KEY_FILE;

use super::dir::NodeDir;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How many checks in a row must miss an address. A network service removes it for a moment when it restarts.
const MISSES: u32 = 3;

/// Whether this machine can listen on the address. Sends no traffic.
pub fn is_local(ip: IpAddr) -> bool {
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

/// Completes when `manager` leads without the address at which managers or agents reach it. It can still dial the other
/// managers, and would mark every node down. A manager that does not lead does no harm, and resumes with its address.
pub(super) async fn lost_while_leading(manager: &Manager, config: &ManagerConfig) {
    let mut misses = 0;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let is_reachable = is_local(config.raft.listen.ip()) && is_local(config.agents.listen.ip());
        misses = if is_reachable { 0 } else { misses + 1 };
        let is_leading = manager.node().leadership().borrow().me;
        if misses >= MISSES && is_leading && restarts_unlocked(manager, config) {
            return;
        }
    }
}

/// Whether the manager would have the data key after a restart. With autolock, only another manager can supply it.
fn restarts_unlocked(manager: &Manager, config: &ManagerConfig) -> bool {
    let voters = manager.node().status().members.iter().filter(|member| member.voter).count();
    voters > 1 || config.data_dir.join(KEY_FILE).exists()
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
