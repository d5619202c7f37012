//! Streaming Connect calls. The response has status 200, one envelope per message, and a last one with the result.

use std::{convert::Infallible, future::pending, time::Duration};

use axum::{
    body::Body,
    http::{header, request::Parts},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use quorate_methods::Method;
use quorate_wire::{json::Failure, status::ApiError};
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, service::Routes};

use super::{
    bridge::{self, Item},
    discard,
    encoding::{Codec, Compression, END_STREAM, envelope, single_message},
    error::HttpError,
    read_body,
};
use crate::transport::intake::{Account, Compressed, Limits, Messages};

/// Request messages, converted to protobuf.
type Requests = BoxStream<'static, Result<Bytes, ApiError>>;

/// A streaming call whose headers have been validated.
#[derive(Clone, Copy)]
pub(super) struct StreamingCall {
    pub(super) method: &'static Method,
    pub(super) codec: Codec,
    pub(super) timeout: Option<Duration>,
}

impl StreamingCall {
    /// Serves the call until it ends, times out, or receives an invalid message.
    pub(super) async fn serve(
        self,
        grpc: Routes,
        parts: Parts,
        body: Body,
        account: Option<&Account>,
    ) -> Result<Response, HttpError> {
        let requests = match self.requests(&parts, body, account).await {
            Ok(requests) => requests,
            // A malformed JSON request gets an HTTP error instead of an envelope.
            Err(error) if self.codec == Codec::Json => return Err(error),
            Err(error) => return Ok(self.fail(error.into_status())),
        };
        let (sender, receiver) = mpsc::channel(1);
        let mut abort = Box::pin(async move {
            let forwarding = forward(requests, sender);
            let Some(timeout) = self.timeout else { return forwarding.await };
            let result = tokio::time::timeout(timeout, forwarding).await;
            result.unwrap_or_else(|_| Status::deadline_exceeded("the stream's deadline was exceeded"))
        });
        let request = bridge::request(parts, ReceiverStream::new(receiver));
        let opened = tokio::select! {
            biased;
            status = &mut abort => Err(status),
            opened = bridge::open(grpc, self.method, request) => opened,
        };
        Ok(match opened {
            Ok(messages) => {
                let messages = messages.map(move |message| Ok(self.codec.response(self.method, message?)?));
                self.respond(bridge::items(messages, abort))
            }
            Err(status) => self.fail(status),
        })
    }

    async fn requests(
        self,
        parts: &Parts,
        body: Body,
        account: Option<&Account>,
    ) -> Result<Requests, HttpError> {
        let Self { method, codec, .. } = self;
        let Some(account) = account else {
            discard(&parts.headers, body).await;
            return Ok(stream::empty().boxed());
        };
        let whole = Compression::of_body(&parts.headers)?;
        let envelopes = Compression::of_envelopes(&parts.headers)?;
        if !method.client_streams {
            let (body, _charge) = read_body(parts, body, account).await?;
            let message = codec.request(method, single_message(&whole.decompress(body)?, envelopes)?)?;
            return Ok(stream::iter([Ok(message)]).boxed());
        }
        // Request envelopes have the same layout as gRPC frames.
        let compressed =
            if envelopes == Compression::Gzip { Compressed::Gzip } else { Compressed::Unexpected };
        let messages = Messages::opaque(body, compressed, Limits::of(method.path), account.clone());
        Ok(messages.into_stream().map(move |message| codec.request(method, message?.content())).boxed())
    }

    fn fail(self, status: Status) -> Response {
        self.respond(stream::iter([Item::End(Some(status))]))
    }

    fn respond(self, items: impl Stream<Item = Item> + Send + 'static) -> Response {
        let envelopes = items.map(|item| {
            Ok::<_, Infallible>(match item {
                Item::Message(message) => envelope(0, &message),
                Item::End(None) => envelope(END_STREAM, b"{}"),
                Item::End(Some(status)) => {
                    envelope(END_STREAM, json!({"error": Failure::of(&status).body}).to_string().as_bytes())
                }
            })
        });
        let headers = [(header::CONTENT_TYPE, self.codec.content_type(self.method))];
        (headers, Body::from_stream(envelopes)).into_response()
    }
}

/// Forwards request messages to the service. Completes only if one is invalid.
async fn forward(mut requests: Requests, service: mpsc::Sender<Bytes>) -> Status {
    while let Some(request) = requests.next().await {
        let message = match request {
            Ok(message) => message,
            Err(error) => return error.into(),
        };
        if service.send(message).await.is_err() {
            break;
        }
    }
    drop(service);
    pending().await
}
