//! `TransferService`

use quorate_wire::api::{
    self as pb,
    transfer_service_server::{TransferService, TransferServiceServer},
};
use tonic::{Request, Response, Status, Streaming, codec::CompressionEncoding::Gzip};

use crate::{api::Context, relay::Relays, request::output::ResponseStream};

/// Implements `TransferService`.
pub(super) struct TransferApi {
    relays: Relays,
}

pub(super) fn server(context: &Context<'_>) -> TransferServiceServer<TransferApi> {
    let api = TransferApi { relays: context.relays.clone() };
    TransferServiceServer::new(api).accept_compressed(Gzip)
}

#[quorate_service_macro::service]
impl TransferService for TransferApi {
    type DownloadFilesStream = ResponseStream<pb::DownloadFilesResponse>;
    type UploadFilesStream = ResponseStream<pb::UploadFilesResponse>;

    async fn download_files(
        &self,
        request: Request<pb::DownloadFilesRequest>,
    ) -> Result<Response<Self::DownloadFilesStream>, Status> {
        self.relays.download(request).await
    }

    async fn upload_files(
        &self,
        request: Request<Streaming<pb::UploadFilesRequest>>,
    ) -> Result<Response<Self::UploadFilesStream>, Status> {
        self.relays.upload(request).await
    }
}
