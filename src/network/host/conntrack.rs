//! Deletes stale UDP flows in the background.

use std::sync::Arc;
use std::time::Duration;

use quorate_proto::agent::NetworkMap;
use tokio::sync::watch;

use super::command::run;
use crate::plan::ports::Ports;
use crate::plan::{Topology, flows};

/// The minimum interval between sweeps, each of which walks the kernel's whole table.
const INTERVAL: Duration = Duration::from_millis(250);

/// What the current rules were planned from.
pub(crate) type Loaded = Option<Arc<(Topology, Arc<NetworkMap>, Ports)>>;

/// Sweeps after every change of the rules.
pub(crate) async fn sweep(mut loaded: watch::Receiver<Loaded>) {
    while loaded.changed().await.is_ok() {
        let listing = run("conntrack -L -f ipv4 -p udp", "").await;
        let listing =
            listing.inspect_err(|error| tracing::debug!(error, "cannot list flows")).unwrap_or_default();
        let current = loaded.borrow().clone().filter(|_| !listing.is_empty());
        if let Some((topology, map, ports)) = current.as_deref() {
            for filter in flows::stale(topology, map, ports, &listing) {
                // It fails if the flows have expired meanwhile.
                let _expired = run(&format!("conntrack -D -p udp {filter}"), "").await;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
