//! Cluster volumes and uploaded images: their APIs, and the services that nodes and peers call.

mod blobs;
mod image_api;
mod node_api;
mod replication;
mod uploads;
mod verify;
pub(crate) mod volume_api;

use std::{convert::Infallible, path::Path, sync::Arc};

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_state::{Actor, Command, Request};
use quorate_wire::{
    agent::node_storage_service_server::NodeStorageServiceServer,
    api::{image_service_server::ImageServiceServer, volume_service_server::VolumeServiceServer},
    raft::blob_service_server::BlobServiceServer,
    status::ApiError,
};
use tonic::{codec::CompressionEncoding::Gzip, service::Routes};

use crate::{core::Core, routing::Router};

/// Implements the four services.
#[derive(Clone)]
pub(crate) struct StorageApi {
    core: Core,
    router: Router,
    blobs: Arc<blobs::Blobs>,
}

impl StorageApi {
    /// Also starts to copy and collect blobs.
    pub(crate) fn start(core: &Core, router: &Router, data_dir: &Path, group: &TaskGroup) -> Self {
        let blobs = Arc::new(blobs::Blobs::new(data_dir.join("blobs")));
        let api = Self { core: core.clone(), router: router.clone(), blobs };
        let owned = api.clone();
        group.spawn(TaskKind::critical("image blobs"), async move {
            tokio::join!(Box::pin(owned.replicate()), Box::pin(owned.collect()));
            Ok::<_, Infallible>(())
        });
        api
    }

    pub(crate) fn api_routes(&self, routes: Routes) -> Routes {
        routes
            .add_service(VolumeServiceServer::new(self.clone()).accept_compressed(Gzip))
            .add_service(ImageServiceServer::new(self.clone()).accept_compressed(Gzip))
    }

    /// Adds to the routes of the agent port and of the peer port.
    pub(crate) fn node_routes(&self, agents: Routes, peers: Routes) -> (Routes, Routes) {
        (
            // Older agents send all their volumes and orders in one message.
            agents
                .add_service(NodeStorageServiceServer::new(self.clone()).max_decoding_message_size(16 << 20)),
            peers.add_service(BlobServiceServer::new(self.clone())),
        )
    }

    /// Returns the revision of the write.
    async fn submit(
        &self,
        actor: Actor,
        request: Option<Request>,
        command: Command,
    ) -> Result<u64, ApiError> {
        let bytes = if let Command::Operation(operation) = &command { operation.encoded_len() } else { 0 };
        let written = self.core.proposer.submit(actor, request, command, bytes).await;
        Ok(written.map_err(|error| self.core.write_failed(error))?.revision.0)
    }

    /// Writes on behalf of the current caller.
    async fn write(&self, request_id: &str, command: Command) -> Result<u64, ApiError> {
        let request = crate::api::idempotency_key(request_id, &command)?;
        Box::pin(self.submit(crate::api::principal(), request, command)).await
    }
}
