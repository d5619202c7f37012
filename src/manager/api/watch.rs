//! `WatchService`. It is a custom gRPC service, because tonic's generated one cannot send pre-encoded responses.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use axum::{body::Body as AxumBody, response::IntoResponse as _};
use futures::future::BoxFuture;
use prost::Message as _;
use quorate_wire::{
    api::{self as pb, watch_service_server::SERVICE_NAME},
    json::Encoded,
    status::{ApiError, Reason},
};
use tonic::{
    Status, Streaming,
    body::Body,
    codec::CompressionEncoding,
    codegen::{Service, http},
    metadata::{GRPC_CONTENT_TYPE, MetadataValue},
    server::NamedService,
};

use crate::watch::{
    WatchApi,
    body::{WatchBody, WatchStream},
};

/// The one call of the service.
const PATH: &str = "/quorate.api.v1.WatchService/Watch";

/// Serves [`WatchApi`].
#[derive(Clone)]
pub(super) struct WatchServer(WatchApi);

pub(super) fn server(context: &super::Context<'_>) -> WatchServer {
    WatchServer(WatchApi::new(
        context.core.clone(),
        context.hub.clone(),
        context.config.watches,
        context.calls.clone(),
    ))
}

impl WatchServer {
    /// Reads the one message of a request, and opens the watch.
    async fn watch(&self, request: http::Request<Body>) -> Result<WatchStream, Status> {
        if request.uri().path() != PATH {
            return Err(Status::unimplemented(""));
        }
        let compression = compression(request.headers())?;
        let mut messages = Streaming::new_request(Encoded, request.into_body(), compression, None);
        let message = messages.message().await?;
        let message = message.ok_or_else(|| Status::invalid_argument("the request has no message"))?;
        let request = pb::WatchRequest::decode(message);
        let request = request.map_err(|error| Status::internal(error.to_string()))?;
        Ok(self.0.watch(&request).await?)
    }
}

/// Parses `grpc-encoding`, accepting the same formats as the generated services.
fn compression(headers: &http::HeaderMap) -> Result<Option<CompressionEncoding>, Status> {
    match headers.get("grpc-encoding").filter(|encoding| *encoding != "identity") {
        None => Ok(None),
        Some(encoding) if encoding == "gzip" => Ok(Some(CompressionEncoding::Gzip)),
        Some(encoding) => {
            let message = format!("unsupported grpc-encoding {encoding:?}: use gzip or identity");
            let mut status = Status::from(ApiError::new(Reason::Unsupported, message));
            status.metadata_mut().insert("grpc-accept-encoding", MetadataValue::from_static("gzip,identity"));
            Err(status)
        }
    }
}

impl NamedService for WatchServer {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for WatchServer {
    type Response = http::Response<AxumBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            Ok(match service.watch(request).await {
                Ok(stream) => {
                    let headers = [(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE)];
                    (headers, AxumBody::new(WatchBody::new(stream))).into_response()
                }
                Err(status) => status.into_http::<Body>().into_response(),
            })
        })
    }
}
