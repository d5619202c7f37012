//! In-process gRPC calls on behalf of HTTP clients.

use axum::http::{HeaderName, header, request::Parts, uri::PathAndQuery};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_methods::Method;
use quorate_wire::json::Encoded;
use tonic::{Request, Response, Status, Streaming, client::Grpc, metadata::MetadataMap, service::Routes};

/// Headers that describe the HTTP connection or body rather than the call.
const NOT_METADATA: [HeaderName; 9] = [
    header::ACCEPT_ENCODING,
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::EXPECT,
    header::HOST,
    header::TE,
    header::TRANSFER_ENCODING,
];

/// An item of a response stream.
pub(super) enum Item {
    /// A message in the client's format.
    Message(Bytes),
    /// The last item, with the error if the call failed.
    End(Option<Status>),
}

/// Builds a gRPC request whose metadata is the HTTP request's headers.
pub(super) fn request<T>(mut parts: Parts, message: T) -> Request<T> {
    for name in NOT_METADATA {
        parts.headers.remove(name);
    }
    Request::from_parts(MetadataMap::from_headers(parts.headers), parts.extensions, message)
}

/// Calls a unary method.
pub(super) async fn unary(grpc: Routes, method: &Method, request: Request<Bytes>) -> Result<Bytes, Status> {
    let mut client = Grpc::new(grpc).max_decoding_message_size(usize::MAX);
    client.unary(request, PathAndQuery::from_static(method.path), Encoded).await.map(Response::into_inner)
}

/// Starts a streaming call.
pub(super) async fn open(
    grpc: Routes,
    method: &Method,
    request: Request<impl Stream<Item = Bytes> + Send + 'static>,
) -> Result<Streaming<Bytes>, Status> {
    let mut client = Grpc::new(grpc).max_decoding_message_size(usize::MAX);
    client.streaming(request, PathAndQuery::from_static(method.path), Encoded).await.map(Response::into_inner)
}

/// Yields messages up to the first error, then exactly one [`Item::End`].
pub(super) fn items(
    messages: impl Stream<Item = Result<Bytes, Status>> + Send + Unpin,
    abort: impl Future<Output = Status> + Send + Unpin,
) -> impl Stream<Item = Item> + Send {
    futures::stream::unfold(Some((messages, abort)), |state| async move {
        let (mut messages, mut abort) = state?;
        let next = tokio::select! {
            // A stream that always has a message ready must still be aborted.
            biased;
            status = &mut abort => Some(Err(status)),
            next = messages.next() => next,
        };
        Some(match next {
            Some(Ok(message)) => (Item::Message(message), Some((messages, abort))),
            end => (Item::End(end.and_then(Result::err)), None),
        })
    })
}
