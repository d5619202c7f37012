//! Connects a task's network namespace to the node.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sched::{CloneFlags, setns};

use super::command::{batch, run};
use crate::plan::links::{Route, mac};
use crate::plan::{rules, task_device};

const CARRIER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The kernel delays the activation of a device by at most a second.
const CARRIER_POLLS: u32 = 200;

/// Whether [`attach`] has completed for the namespace of `pid`.
#[must_use]
pub fn is_attached(pid: u32) -> bool {
    let routes = fs::read_to_string(format!("/proc/{pid}/net/route")).unwrap_or_default();
    routes.lines().any(|route| route.starts_with("eth0\t"))
}

/// Gives the namespace of `pid` a routed veth pair. The pair and its route disappear with the namespace. If the task's slot
/// has a `stable` address, the interface shows that one instead of `address`.
///
/// # Errors
/// The process has ended, or a command failed. Calling it again starts over.
pub async fn attach(
    pid: u32,
    address: Ipv4Addr,
    stable: Option<Ipv4Addr>,
    gateway: Ipv4Addr,
    mtu: u32,
) -> Result<(), String> {
    let namespace = File::open(format!("/proc/{pid}/ns/net"))
        .map_err(|error| format!("cannot open the network namespace of process {pid}: {error}"))?;
    let own = fs::metadata("/proc/thread-self/ns/net").map(|own| own.ino()).ok();
    if namespace.metadata().map(|other| other.ino()).ok() == own {
        return Err(format!("process {pid} has no network namespace of its own"));
    }
    let device = task_device(address);
    let host_mac = mac(gateway);
    let task_mac = mac(address);
    if nix::net::if_::if_nametoindex(device.as_str()).is_ok() {
        // Left by an interrupted attempt, or by a namespace that the kernel is still dismantling.
        let _gone = run(&format!("ip link delete {device}"), "").await;
    }
    let outside = [
        format!(
            "link add {device} address {host_mac} mtu {mtu} type veth \
             peer name eth0 address {task_mac} mtu {mtu} netns {pid}"
        ),
        format!("link set {device} up"),
        Route::to_task(address, gateway).command(),
    ];
    batch("ip", &outside).await?;
    super::on_new_thread(async move {
        setns(namespace, CloneFlags::CLONE_NEWNET)
            .map_err(|error| format!("cannot enter the network namespace of process {pid}: {error}"))?;
        let _without_ipv6 = super::sysctl("ipv6/conf/eth0/disable_ipv6", "1");
        super::sysctl("ipv4/conf/eth0/route_localnet", "1")?;
        run("nft -f -", &rules::inside_task(address, stable, gateway)).await?;
        super::conntrack::outlast_half_closed();
        let mut addresses = format!("address add {}/32 dev eth0", stable.unwrap_or(address));
        if stable.is_some() {
            // The task must answer ARP requests for its own address, which no interface has.
            addresses += &format!("\nroute add local {address} dev lo");
            super::sysctl("ipv4/conf/all/arp_ignore", "0")?;
            super::sysctl("ipv4/conf/eth0/arp_ignore", "0")?;
        }
        // The route comes last, because it marks the task as attached. The neighbour entry makes the host's ARP
        // settings irrelevant.
        let inside = format!(
            "link set lo up\n{addresses}\nlink set eth0 up\n\
             neighbour replace {gateway} lladdr {host_mac} dev eth0 nud permanent\n\
             route add default via {gateway} dev eth0 onlink\n"
        );
        run("ip -batch -", &inside).await.map(drop)
    })
    .await?;
    await_running(&device).await;
    Ok(())
}

/// Waits until the host's end of a pair transmits. The kernel activates it in the background once the other end is up, and
/// until then drops the responses to the task's first packets.
async fn await_running(device: &str) {
    for _ in 0..CARRIER_POLLS {
        if !is_pending(device) {
            return;
        }
        tokio::time::sleep(CARRIER_POLL_INTERVAL).await;
    }
}

/// Whether the device exists and does not transmit yet.
fn is_pending(device: &str) -> bool {
    if let Ok(state) = fs::read_to_string(format!("/sys/class/net/{device}/operstate")) {
        return !matches!(state.trim(), "up" | "unknown");
    }
    // `/sys` may show another network namespace. Listing all interfaces takes time in proportion to the node's tasks.
    let is_down = |interface: InterfaceAddress| {
        interface.interface_name == device && !interface.flags.contains(InterfaceFlags::IFF_RUNNING)
    };
    getifaddrs().is_ok_and(|mut interfaces| interfaces.any(is_down))
}
