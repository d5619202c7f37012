//! `ContainerService`.

use quorate_wire::api::{
    self as pb,
    container_service_client::ContainerServiceClient,
    container_service_server::{ContainerService, ContainerServiceServer},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{api::Context, core::routing::Router, relay::Relays, request::leader::LeaderRequest};

/// Implements `ContainerService`.
pub(super) struct ContainerApi {
    router: Router,
    relays: Relays,
}

pub(super) fn server(context: &Context<'_>) -> ContainerServiceServer<ContainerApi> {
    let api = ContainerApi { router: context.router.clone(), relays: context.relays.clone() };
    ContainerServiceServer::new(api).accept_compressed(Gzip)
}

impl LeaderRequest for pb::ListProcessesRequest {}

impl LeaderRequest for pb::GetContainerImageRequest {}

impl LeaderRequest for pb::GetContainerStatsRequest {}

#[quorate_service_macro::service]
impl ContainerService for ContainerApi {
    async fn list_processes(
        &self,
        request: Request<pb::ListProcessesRequest>,
    ) -> Result<Response<pb::ListProcessesResponse>, Status> {
        let local = |body| self.relays.list_processes(body);
        let forward =
            async |channel, request| ContainerServiceClient::new(channel).list_processes(request).await;
        self.router.write(request, local, forward).await
    }

    async fn get_container_stats(
        &self,
        request: Request<pb::GetContainerStatsRequest>,
    ) -> Result<Response<pb::GetContainerStatsResponse>, Status> {
        let local = |body| self.relays.container_stats(body);
        let forward =
            async |channel, request| ContainerServiceClient::new(channel).get_container_stats(request).await;
        self.router.write(request, local, forward).await
    }

    async fn get_container_image(
        &self,
        request: Request<pb::GetContainerImageRequest>,
    ) -> Result<Response<pb::GetContainerImageResponse>, Status> {
        let local = |body| self.relays.container_image(body);
        let forward =
            async |channel, request| ContainerServiceClient::new(channel).get_container_image(request).await;
        self.router.write(request, local, forward).await
    }
}
