//! Makes the copy of the gateway's certificates and users follow what the leader sends.

use std::sync::Arc;
use std::time::Duration;

use quorate_network::Desired;
use tokio::sync::watch;

use crate::secrets::Kept;

/// Delay after a failed write.
const RETRY: Duration = Duration::from_secs(15);

/// Runs until the data plane stops.
pub(super) async fn follow(kept: Kept, mut desired: watch::Receiver<Desired>) {
    let mut saved = Arc::default();
    loop {
        let current = desired.borrow_and_update().tls.clone();
        if let Some(tls) = current.filter(|tls| !Arc::ptr_eq(tls, &saved)) {
            if !kept.save_gateway(Arc::clone(&tls)).await {
                tokio::time::sleep(RETRY).await;
                continue;
            }
            saved = tls;
        }
        if desired.changed().await.is_err() {
            return;
        }
    }
}
