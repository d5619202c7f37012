//! Keeps the agent out of a cluster whose version is below [`ClusterVersion::FLOOR`].
//!
//! Only the welcome has the version, and the leader has marked the node ready by then. So after such a welcome the agent
//! checks each manager's release before its hello. Otherwise every attempt would attract tasks that never start.

use std::time::Duration;

use quorate_base::sync::lock;
use quorate_model::ClusterVersion;
use quorate_wire::agent::node_storage_service_client::NodeStorageServiceClient;
use quorate_wire::agent::{SyncDisksRequest, Welcome};
use tonic::Code;
use tonic::transport::Channel;

use super::{End, Session};

/// A new or restored cluster is below the floor until its leader has raised the version. It gets this many leases for that.
const LEASES_TO_RAISE: u32 = 3;

pub(super) fn is_below_floor(welcome: &Welcome) -> bool {
    ClusterVersion(welcome.cluster_version) < ClusterVersion::FLOOR
}

impl Session {
    /// Rejects the welcome of a cluster below the floor.
    pub(super) fn check_version(&self, welcome: &Welcome, lease: Duration) -> Result<(), End> {
        let mut since = lock(&self.below_floor_since);
        if !is_below_floor(welcome) {
            *since = None;
            return Ok(());
        }
        let now = self.core.clock.monotonic();
        let may_be_starting = now.since(*since.get_or_insert(now)) < lease.saturating_mul(LEASES_TO_RAISE);
        Err(if may_be_starting { End::Starting } else { End::BelowFloor })
    }

    /// Rejects a manager from before the floor, if the last welcome was below it.
    pub(super) async fn check_release(&self, channel: &Channel) -> Result<(), End> {
        if lock(&self.below_floor_since).is_none() {
            return Ok(());
        }
        // The call exists from the floor's release on. It names no node, so it changes nothing.
        let mut client = NodeStorageServiceClient::new(channel.clone());
        match Box::pin(client.sync_disks(SyncDisksRequest::default())).await {
            Err(status) if status.code() == Code::Unimplemented => Err(End::BelowFloor),
            _ => Ok(()),
        }
    }
}
