//! Floating addresses. keepalived elects each one's holder by VRRP and moves the address. The daemon configures and
//! supervises it, and tells it how fit this node is (ADR 0062).
//!
//! keepalived outlives the daemon, and the next daemon adopts it through the files in `files`.

mod check;
mod config;
mod files;
mod handover;
mod hook;
mod interfaces;
mod keepalived;
mod member;
mod probe;
mod reach;
pub(crate) mod rival;
mod standing;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_base::Clock;
use quorate_proto::common::FloatingReport;
use tokio::sync::watch;

pub use self::check::check;
pub use self::files::addresses;
use self::interfaces::Interfaces;
use self::keepalived::Keepalived;
use self::member::{Member, Surroundings};
use crate::daemon::files::HostClaim;
use crate::plan::find_node;
use crate::plan::floating::elections;
use crate::{Desired, Status};

/// Waits are counted in ticks where a stall of this daemon must not look like a fault of something else.
const TICK: Duration = Duration::from_millis(100);
/// How many ticks pass between two readings of the host's interfaces, and between two signs of life.
const REFRESH_TICKS: u32 = 5;

/// What a new daemon reports until its first step. Without a report, the other nodes would drop this one as a peer.
pub(crate) fn inherited_reports(desired: &Desired) -> Vec<FloatingReport> {
    let mut reports =
        find_node(&desired.map, &desired.node.name).map(|(_, own)| own.floating.clone()).unwrap_or_default();
    for report in &mut reports {
        let running = report.address.parse().ok().filter(|address| Keepalived::of(*address).is_running());
        report.holds = running.is_some_and(member::is_local);
        report.ready &= running.is_some();
    }
    reports
}

/// Takes part in the election of every address. When it is dropped, keepalived keeps running.
pub(crate) async fn run(dir: PathBuf, mut desired: watch::Receiver<Desired>, status: watch::Sender<Status>) {
    let mut members = BTreeMap::<IpAddr, Member>::new();
    let mut interfaces = Interfaces::default();
    let leases = crate::fencing::Store::of(&dir);
    for tick in (0..REFRESH_TICKS).cycle() {
        if members.is_empty() && addresses().is_empty() {
            let has_addresses = |now: &Desired| !now.map.head.floating_addresses.is_empty();
            if desired.wait_for(has_addresses).await.is_err() {
                return;
            }
        }
        // The files may be those of another node on this machine.
        if HostClaim::of(&dir).is_some() {
            if tick == 0 || members.is_empty() {
                files::show_life();
                interfaces = Interfaces::read().unwrap_or(interfaces);
            }
            let mut current = desired.borrow().clone();
            // A frozen agent keeps its connection, and cannot say that its map is stale.
            current.node.has_leaders_map &= leases.has_leader() != Some(false);
            Box::pin(step(&mut members, &current, &interfaces, &status)).await;
        }
        tokio::time::sleep(TICK).await;
    }
}

async fn step(
    members: &mut BTreeMap<IpAddr, Member>,
    desired: &Desired,
    interfaces: &Interfaces,
    status: &watch::Sender<Status>,
) {
    // Until a new daemon knows whether its gateway works, its predecessor's verdict stands.
    if status.borrow().applied.is_none() {
        return;
    }
    let elections = elections(desired);
    let is_wanted = |address: &IpAddr| elections.iter().any(|election| election.address == *address);
    members.retain(|address, _| is_wanted(address));
    for address in addresses() {
        if !is_wanted(&address) {
            Keepalived::of(address).remove().await;
        }
    }
    let gateway_fault = standing::gateway_fault(desired, &status.borrow());
    let now = Clock::system().monotonic();
    let mut reports = Vec::new();
    for election in &elections {
        let around =
            Surroundings { election, desired, interfaces, gateway_fault: gateway_fault.as_deref(), now };
        let member = members.entry(election.address).or_insert_with(|| Member::adopt(election.address, now));
        reports.extend(member.step(&around).await);
    }
    let checks = members.iter().filter_map(|(address, member)| Some((*address, member.reach.result()?)));
    let checks = BTreeMap::from_iter(checks);
    status.send_if_modified(|status| {
        let has_changed = status.floating != reports || status.floating_checks != checks;
        status.floating = reports;
        status.floating_checks = checks;
        has_changed
    });
}

/// Stops every keepalived of this node, and takes the addresses off the host. No daemon may be supervising them.
pub(crate) async fn release_all(_claim: &HostClaim) {
    for address in addresses() {
        Keepalived::of(address).remove().await;
    }
    files::remove_all();
}
