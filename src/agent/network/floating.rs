//! The agent's part in floating addresses. The network daemon does the rest.

use std::sync::Arc;
use std::time::Duration;

use quorate_network::Status;
use quorate_pki::Security;
use quorate_wire::agent::CheckedAddress;
use quorate_wire::common::FloatingAddress;

use super::Network;

/// A move takes about a second. After this long, no other node is fit to take the address.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(4);

impl Network {
    /// Finds out whether this node could hold a new address, and whether that is free.
    pub(crate) async fn check_address(&self, floating: &FloatingAddress) -> CheckedAddress {
        let config = self.desired.borrow().node.config.clone();
        let data_address = self.status.borrow().address;
        quorate_network::floating::check(floating, data_address, &config).await
    }

    /// Moves the node's addresses away before its machine shuts down. This needs no manager.
    pub(crate) async fn hand_over_addresses(&self) {
        if self.status.borrow().floating.is_empty() {
            return;
        }
        self.desired.send_modify(|desired| desired.node.is_stopping = true);
        let mut status = self.status.subscribe();
        let holds_none = |now: &Status| now.floating.iter().all(|report| !report.holds);
        if tokio::time::timeout(HANDOVER_TIMEOUT, status.wait_for(holds_none)).await.is_err() {
            tracing::warn!("no other node has taken over the floating address");
        }
    }

    /// A removed node gets no further map, and would compete for the addresses in its last one.
    pub(super) async fn forget_addresses_on_removal(self, security: Security) {
        let Some(mut membership) = security.tls().map(|tls| tls.membership()) else { return };
        loop {
            if membership.borrow_and_update().removed {
                self.desired
                    .send_modify(|desired| Arc::make_mut(&mut desired.map.head).floating_addresses.clear());
            }
            if membership.changed().await.is_err() {
                return;
            }
        }
    }
}
