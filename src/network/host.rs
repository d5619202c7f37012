//! Inspects and programs the host's network stack, through `ip`, `bridge`, `nft`, `iptables`, `wg` and `conntrack`.

mod attach;
pub(crate) mod challenges;
pub(crate) mod command;
pub(crate) mod conntrack;
pub(crate) mod drift;
pub(crate) mod firewall;
pub(crate) mod links;
mod netlink;
pub(crate) mod nft;
pub(crate) mod uplink;
pub(crate) mod wireguard;

pub use attach::{attach, is_attached};
use quorate_proto::common::NetworkSettings;

use crate::plan;

/// Checks, without changing anything, that this host can join an overlay with these settings.
///
/// # Errors
/// What is missing or conflicts, with a remedy.
pub async fn preflight(settings: &NetworkSettings) -> Result<(), String> {
    prerequisites(settings)?;
    nft::check_version().await?;
    check_ranges(settings).await?;
    Box::pin(crate::doctor::kernel(settings)).await.map(drop)
}

pub(crate) async fn check_ranges(settings: &NetworkSettings) -> Result<(), String> {
    plan::links::check_overlap(plan::ranges(settings)?, &links::routes().await?)
}

pub(crate) fn prerequisites(settings: &NetworkSettings) -> Result<(), String> {
    if !nix::unistd::geteuid().is_root() {
        return Err("the overlay network needs root: run the node as root".to_owned());
    }
    let tunnel = if settings.is_wireguard() { "wg" } else { "bridge" };
    ["ip", "nft", tunnel].into_iter().try_for_each(|program| command::locate(program).map(drop))
}

/// Runs `work` on a thread of its own, which may therefore change its network namespace.
pub(crate) async fn on_new_thread(
    work: impl Future<Output = Result<(), String>> + Send + 'static,
) -> Result<(), String> {
    let runtime = tokio::runtime::Handle::current();
    let (done, result) = tokio::sync::oneshot::channel();
    let work = Box::pin(work);
    quorate_base::tasks::spawn_thread("netns", move || drop(done.send(runtime.block_on(work))))
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    result.await.map_err(|error| error.to_string())?
}

fn has_sysctl(name: &str, value: &str) -> bool {
    std::fs::read_to_string(format!("/proc/sys/net/{name}")).is_ok_and(|current| current.trim() == value)
}

/// Sets a kernel parameter below `net`, in the calling thread's namespace.
pub(crate) fn sysctl(name: &str, value: &str) -> Result<(), String> {
    if has_sysctl(name, value) {
        return Ok(());
    }
    let path = format!("/proc/sys/net/{name}");
    std::fs::write(&path, value).map_err(|error| format!("cannot set {path}: {error}"))
}
