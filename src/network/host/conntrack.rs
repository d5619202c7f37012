//! Connection tracking: deletes stale UDP flows in the background, and keeps half-closed TCP connections.

use std::time::Duration;

use tokio::sync::watch;

use super::command::run;
use crate::plan::flows;
use crate::plan::incremental::Inputs;

/// The minimum interval between sweeps, each of which walks the kernel's whole table.
const INTERVAL: Duration = Duration::from_millis(250);

/// How long a half-closed connection may be silent. The kernel's default is one minute.
const HALF_CLOSED_SECONDS: u32 = 3600;

/// Keeps the translation of a connection whose client has finished sending, so that a late response still arrives. Applies to
/// the calling thread's network namespace, and lowers nothing.
pub(crate) fn outlast_half_closed() {
    const NAME: &str = "netfilter/nf_conntrack_tcp_timeout_close_wait";
    let current = std::fs::read_to_string(format!("/proc/sys/net/{NAME}")).unwrap_or_default();
    let is_long_enough = current.trim().parse::<u32>().is_ok_and(|seconds| seconds >= HALF_CLOSED_SECONDS);
    if !is_long_enough && let Err(error) = super::sysctl(NAME, &HALF_CLOSED_SECONDS.to_string()) {
        tracing::debug!(error, "half-closed connections keep the kernel's timeout");
    }
}

/// What the current rules were planned from.
pub(crate) type Loaded = Option<Inputs>;

/// Sweeps whenever `loaded` is marked as changed.
pub(crate) async fn sweep(mut loaded: watch::Receiver<Loaded>) {
    while loaded.changed().await.is_ok() {
        let listing = run("conntrack -L -f ipv4 -p udp", "").await;
        let listing =
            listing.inspect_err(|error| tracing::debug!(error, "cannot list flows")).unwrap_or_default();
        let current = loaded.borrow().clone().filter(|_| !listing.is_empty());
        if let Some(Inputs { topology, desired, ports, host }) = current {
            let mut filters = flows::stale(&topology, &desired.map, &ports, &listing);
            let local = [host.addresses, crate::floating::addresses()].concat();
            filters.extend(flows::proxied(&topology, &local, &ports, &listing));
            for filter in filters {
                // It fails if the flows have expired meanwhile.
                let _expired = run(&format!("conntrack -D -p udp {filter}"), "").await;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
