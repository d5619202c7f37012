//! The WireGuard device and the node's key.

use std::path::Path;

use quorate_base::Clock;

use super::command::run;
use crate::plan::wireguard::{changes, is_key};
use crate::plan::{Topology, WIREGUARD_DEVICE};

/// The node's key pair. The private key never leaves the node.
pub(crate) struct Key {
    private: String,
    pub(crate) public: String,
}

impl Key {
    /// Reads the key in `dir`, or creates one.
    pub(crate) async fn open(dir: &Path) -> Result<Self, String> {
        let path = dir.join("wireguard.key");
        let mut private = std::fs::read_to_string(&path).unwrap_or_default();
        if !is_key(private.trim()) {
            private = run("wg genkey", "").await?;
            crate::daemon::files::replace(&path, private.as_bytes())?;
        }
        Ok(Self { public: run("wg pubkey", &private).await?.trim().to_owned(), private })
    }
}

/// Creates the device in the kernel, or else with wireguard-go, which detaches itself.
pub(crate) async fn create() -> Result<(), String> {
    if run(&format!("ip link add {WIREGUARD_DEVICE} type wireguard"), "").await.is_err() {
        let started = run(&format!("wireguard-go {WIREGUARD_DEVICE}"), "").await;
        started.map_err(|error| format!("the kernel has no WireGuard, and {error}"))?;
        tracing::info!("the kernel has no WireGuard; using wireguard-go");
    }
    Ok(())
}

/// Returns whether anything changed.
pub(crate) async fn configure(
    topology: &Topology,
    previous: Option<&Topology>,
    key: &Key,
) -> Result<bool, String> {
    let dump = run(&format!("wg show {WIREGUARD_DEVICE} dump"), "").await?;
    let changes = changes(topology, previous, &key.public, &dump, Clock::system().now());
    for chunk in changes.chunks(500) {
        run(&format!("wg set {WIREGUARD_DEVICE} {}", chunk.join(" ")), &key.private).await?;
    }
    Ok(!changes.is_empty())
}
