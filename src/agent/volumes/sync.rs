//! Reports the node's storage to the leader, and carries out its orders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::{Backoff, Clock, Rng};
use quorate_network::fencing::Store;
use quorate_runtime::Owner;
use quorate_wire::agent::{NodeVolume, SyncVolumesRequest, SyncVolumesResponse, VolumeOrders, volume_pages};
use quorate_wire::common::{CopyRole, StorageOffer};
use tonic::Status;

use super::Volumes;
use super::inventory::Held;
use super::offers::Offers;
use crate::leader::storage::StorageClient;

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
        store: Option<Store>,
        clock: &Clock,
        mut rng: Rng,
    ) {
        tokio::join!(
            Box::pin(self.disks.run(client, store, rng.fork("disks"))),
            self.follow_mounts(clock),
            Box::pin(self.follow_content()),
            Box::pin(self.follow_takeovers()),
            Box::pin(self.report(client, cluster, clock, rng))
        );
    }

    async fn report(
        &self,
        client: &StorageClient,
        cluster: &(dyn Fn() -> Arc<str> + Sync),
        clock: &Clock,
        rng: Rng,
    ) {
        let mut offers = self.offers.subscribe();
        // An earlier report would withdraw the classes that are still being checked.
        let _checked = offers.wait_for(|all| all.len() == self.classes.all.len()).await.is_ok();
        let mut delays = RETRY.delays(rng);
        let mut known = SyncVolumesResponse::default();
        let mut reports_asked = self.reports_asked.subscribe();
        let mut answered = 0;
        loop {
            let classes = offered(&offers.borrow_and_update());
            let orders = known.orders.clone().unwrap_or_default();
            if known.orders.is_some() && !known.recorded {
                Box::pin(self.forget_locations(&orders)).await;
            }
            let deleted = self.obey(&orders).await;
            self.reports_done.send_replace(answered);
            let asked = *reports_asked.borrow_and_update();
            let mut held = self.held.subscribe();
            let volumes: Vec<_> = self.all().iter().filter(|held| !held.dormant).map(Held::status).collect();
            let failing =
                deleted.len() < orders.delete.len() || volumes.iter().any(|one| !one.error.is_empty());
            let found = match client.node.parse() {
                Ok(node) => self.unclaimed(&Owner { cluster: cluster(), node }).await,
                Err(_) => Vec::new(),
            };
            // A task waits for the response, which comes at once to an agent that knows no orders.
            let is_urgent = asked > answered;
            let request = SyncVolumesRequest {
                node: client.node.clone(),
                agent_id: client.agent_id.clone(),
                classes,
                volumes,
                deleted,
                found,
                known_hash: Some(if is_urgent { 0 } else { known.orders_hash }),
                ..SyncVolumesRequest::default()
            };
            let response = tokio::select! {
                response = exchange(client, request) => response,
                _ = held.changed(), if !is_urgent => continue,
                _ = offers.changed(), if !is_urgent => continue,
                _ = reports_asked.changed(), if !is_urgent => continue,
                () = clock.sleep(ORDER_RETRY), if failing && !is_urgent => continue,
            };
            match response {
                Ok(response) => {
                    if !response.recorded {
                        answered = asked;
                    }
                    known = response;
                    delays.reset();
                }
                Err(status) => {
                    tracing::debug!(error = status.message(), "cannot report the node's volumes");
                    clock.sleep(delays.next_delay()).await;
                }
            }
        }
    }

    /// Drops the records of locations that the cluster no longer has on this node. Their data stays.
    async fn forget_locations(&self, orders: &VolumeOrders) {
        let ordered = orders.keep.iter().filter_map(|order| order.volume.as_ref());
        // It may have been replaced and deleted while this node was away. That order says what becomes of the data.
        let ordered = ordered.chain(&orders.delete);
        let ordered: BTreeSet<String> = ordered.map(NodeVolume::engine_name).collect();
        // The data on a synchronous disk would not stay.
        let is_plain =
            |held: &&Held| held.at_location && held.volume.copy.is_none() && held.volume.disk.is_none();
        for held in self.all().iter().filter(is_plain) {
            if !ordered.contains(&held.volume.engine_name()) {
                let _tried_again_later = Box::pin(self.delete(&held.volume)).await;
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
        let mut phases: [Vec<_>; 3] = Default::default();
        for order in &orders.keep {
            let Some(volume) = &order.volume else { continue };
            let is_settled = |held: Held| held.volume == *volume && held.error.is_empty() && !held.dormant;
            if self.get(&volume.engine_name()).is_some_and(is_settled) && !self.is_withheld(&volume.class) {
                continue;
            }
            // A location needs to know what it has replaced, and a new copy whether the data at its location is the node's own.
            let phase = match volume.role() {
                _ if volume.location.is_empty() => 0,
                Some(CopyRole::Kept | CopyRole::Retired) => 0,
                None => 1,
                Some(_) => 2,
            };
            phases[phase].push(Box::pin(self.accept(volume, order.created)));
        }
        for phase in phases {
            join_all(phase).await;
        }
        deleted
    }
}

fn offered(offers: &Offers) -> BTreeMap<String, StorageOffer> {
    offers.iter().filter_map(|(name, offer)| Some((name.clone(), offer.clone().ok()?))).collect()
}

/// Sends a report in parts, and collects the pages of the orders.
async fn exchange(client: &StorageClient, report: SyncVolumesRequest) -> Result<SyncVolumesResponse, Status> {
    let call = |request: SyncVolumesRequest| {
        client.call(move |mut rpc| Box::pin(async move { rpc.sync_volumes(request).await }))
    };
    let next_page = SyncVolumesRequest {
        node: report.node.clone(),
        agent_id: report.agent_id.clone(),
        classes: report.classes.clone(),
        known_hash: Some(0),
        ..SyncVolumesRequest::default()
    };
    let mut response = SyncVolumesResponse::default();
    for part in volume_pages::report_parts(report) {
        response = call(part.clone()).await?;
        while part.continued && response.recorded {
            response = call(part.clone()).await?;
        }
    }
    // If the orders change meanwhile, the hash of the first page makes the next call return at once.
    let mut orders = response.orders.take().unwrap_or_default();
    while response.more {
        let skip = (orders.delete.len() + orders.keep.len()) as u64;
        let page = call(SyncVolumesRequest { skip, ..next_page.clone() }).await?;
        let VolumeOrders { keep, delete } = page.orders.unwrap_or_default();
        orders.keep.retain(|order| order.volume.as_ref().is_none_or(|volume| !delete.contains(volume)));
        orders.keep.extend(keep);
        orders.delete.extend(delete);
        response.more = page.more;
    }
    Ok(SyncVolumesResponse { orders: Some(orders), ..response })
}
