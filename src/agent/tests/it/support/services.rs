//! The mock manager's services besides sessions and relays.

use futures::stream::{self, Empty};
use quorate_wire::agent as pb;
use quorate_wire::agent::node_storage_service_server::NodeStorageService;
use quorate_wire::agent::proxy_service_server::ProxyService;
use tonic::{Request, Response, Status, Streaming};

type Reply<T> = Result<Response<T>, Status>;

/// A cluster without volumes, uploads, logins and spare images.
pub(super) struct NoStorage;

fn not_stored<T>() -> Reply<T> {
    Err(Status::unavailable("the mock manager stores nothing"))
}

#[tonic::async_trait]
impl NodeStorageService for NoStorage {
    type CopyImageStream = Empty<Result<pb::CopyImageResponse, Status>>;

    async fn sync_volumes(&self, _: Request<pb::SyncVolumesRequest>) -> Reply<pb::SyncVolumesResponse> {
        not_stored()
    }

    async fn sync_disks(&self, _: Request<pb::SyncDisksRequest>) -> Reply<pb::SyncDisksResponse> {
        not_stored()
    }

    async fn describe_image(&self, _: Request<pb::DescribeImageRequest>) -> Reply<pb::DescribeImageResponse> {
        not_stored()
    }

    async fn read_image(&self, _: Request<pb::ReadImageRequest>) -> Reply<pb::ReadImageResponse> {
        not_stored()
    }

    async fn get_registry_login(
        &self,
        _: Request<pb::GetRegistryLoginRequest>,
    ) -> Reply<pb::GetRegistryLoginResponse> {
        Ok(Response::new(pb::GetRegistryLoginResponse::default()))
    }

    async fn copy_image(&self, _: Request<pb::CopyImageRequest>) -> Reply<Self::CopyImageStream> {
        Ok(Response::new(stream::empty()))
    }

    async fn report_shutdown(
        &self,
        _: Request<pb::ReportShutdownRequest>,
    ) -> Reply<pb::ReportShutdownResponse> {
        Ok(Response::new(pb::ReportShutdownResponse::default()))
    }
}

/// Responds to an agent's search as the leader.
pub(super) struct Leader;

#[tonic::async_trait]
impl ProxyService for Leader {
    type ProxyStream = Empty<Result<pb::ProxyResponse, Status>>;

    async fn find_leader(&self, _: Request<pb::FindLeaderRequest>) -> Reply<pb::FindLeaderResponse> {
        Ok(Response::new(pb::FindLeaderResponse { is_leader: true, ..Default::default() }))
    }

    async fn proxy(&self, _: Request<Streaming<pb::ProxyRequest>>) -> Reply<Self::ProxyStream> {
        Err(Status::failed_precondition("the leader is no proxy"))
    }
}
