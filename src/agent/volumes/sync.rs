//! Reports the node's storage to the leader, and carries out its orders.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::{Backoff, Clock, Rng};
use quorate_wire::agent::{NodeVolume, SyncVolumesRequest, VolumeOrders};

use super::Volumes;
use super::inventory::Held;
use crate::runtime::Owner;
use crate::storage_client::StorageClient;

/// The delays after failed calls.
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));
/// How soon a failed order is tried again.
const ORDER_RETRY: Duration = Duration::from_secs(3);

impl Volumes {
    /// Runs until cancelled.
    pub(crate) async fn sync(
        &self,
        client: &StorageClient,
        cluster: &(dyn Fn() -> Arc<str> + Sync),
        clock: &Clock,
        rng: Rng,
    ) {
        let classes = self.classes.offers(&self.all());
        let (mut delays, mut known) = (RETRY.delays(rng), None::<VolumeOrders>);
        loop {
            let orders = known.clone().unwrap_or_default();
            let deleted = self.obey(&orders).await;
            let mut held = self.held.subscribe();
            let volumes: Vec<_> = self.all().into_iter().map(Held::into_status).collect();
            let failing =
                deleted.len() < orders.delete.len() || volumes.iter().any(|one| !one.error.is_empty());
            let found = match client.node.parse() {
                Ok(node) => self.unclaimed(&Owner { cluster: cluster(), node }).await,
                Err(_) => Vec::new(),
            };
            let (node, agent_id, classes) = (client.node.clone(), client.agent_id.clone(), classes.clone());
            let request =
                SyncVolumesRequest { node, agent_id, classes, volumes, deleted, known: known.clone(), found };
            let response = tokio::select! {
                response = client.call(|mut rpc| Box::pin(async move { rpc.sync_volumes(request).await })) => response,
                _ = held.changed() => continue,
                () = self.image_volume_created.notified() => continue,
                () = clock.sleep(ORDER_RETRY), if failing => continue,
            };
            match response {
                Ok(response) => {
                    known = response.orders;
                    delays.reset();
                }
                Err(status) => {
                    tracing::debug!(error = status.message(), "cannot report the node's volumes");
                    clock.sleep(delays.next_delay()).await;
                }
            }
        }
    }

    /// Returns the deletions that are complete.
    async fn obey(&self, orders: &VolumeOrders) -> Vec<NodeVolume> {
        let mut deleted = Vec::new();
        for volume in &orders.delete {
            match Box::pin(self.delete(volume)).await {
                Ok(()) => deleted.push(volume.clone()),
                Err(fault) => {
                    tracing::warn!(volume = volume.engine_name(), %fault, "cannot delete the volume yet")
                }
            }
        }
        let mut pending = Vec::new();
        for order in &orders.keep {
            let Some(volume) = &order.volume else { continue };
            if self
                .get(&volume.engine_name())
                .is_none_or(|held| held.volume != *volume || !held.error.is_empty())
            {
                pending.push(Box::pin(self.accept(volume, order.created)));
            }
        }
        join_all(pending).await;
        deleted
    }
}
