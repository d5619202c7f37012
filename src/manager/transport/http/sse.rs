//! Watches as server-sent events, for browsers and curl: `GET /api/watch?kinds=job,task&namespace=shop`.
//!
//! An event's ID is its revision, so a browser that reconnects with `Last-Event-ID` resumes automatically on any
//! manager. Partial revisions have no ID.

use std::convert::Infallible;

use axum::{
    body::Body,
    extract::{Query, Request, State},
    http::{HeaderMap, HeaderName, StatusCode, Uri, header, request::Parts},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::StreamExt as _;
use prost::Message;
use quorate_methods::method;
use quorate_wire::{
    api::{ObjectKind, WatchRequest, WatchResponse},
    json::Failure,
};
use serde::Deserialize;
use tonic::Status;

use super::{
    Services,
    bridge::{self, Item},
    error::HttpError,
};

/// The route.
pub(super) const PATH: &str = "/api/watch";
pub(super) const LAST_EVENT: HeaderName = HeaderName::from_static("last-event-id");
/// Disables response buffering in proxies.
const BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// `WatchRequest` as a query.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Params {
    kinds: String,
    namespace: String,
    job: String,
    task: String,
    node: String,
    selector: String,
    start_revision: u64,
}

/// Serves a watch request.
pub(super) async fn watch(State(services): State<Services>, request: Request) -> Result<Response, HttpError> {
    let (parts, _) = request.into_parts();
    let wanted = wanted(&parts.uri, &parts.headers)?;
    events(services, "/quorate.api.v1.WatchService/Watch", parts, &wanted, event).await
}

/// Serves the method at `path` as an event stream. `render` gets each message as protobuf and as JSON, and returns
/// `None` if it cannot decode it.
pub(super) async fn events(
    services: Services,
    path: &'static str,
    parts: Parts,
    request: &impl Message,
    mut render: impl FnMut(Bytes, &str) -> Option<String> + Send + 'static,
) -> Result<Response, HttpError> {
    let call =
        method(path).ok_or_else(|| HttpError::new(StatusCode::NOT_FOUND, "unknown streaming method"))?;
    let request = bridge::request(parts, futures::stream::iter([Bytes::from(request.encode_to_vec())]));
    let events = bridge::open(services.grpc, call, request).await?.map(move |message| {
        let message = message?;
        let json = call.response(&message)?;
        let event = render(message, &String::from_utf8_lossy(&json));
        event.map(Bytes::from).ok_or_else(|| Status::internal("cannot decode a stream message"))
    });
    let events = bridge::items(events, std::future::pending()).map(|item| {
        Ok::<_, Infallible>(match item {
            Item::Message(event) => event,
            Item::End(Some(status)) => {
                format!("event: error\ndata: {}\n\n", Failure::of(&status).body).into()
            }
            // Browsers reconnect when a stream closes, so clients need an explicit end event.
            Item::End(None) => "event: end\ndata: {}\n\n".into(),
        })
    });
    let headers =
        [(header::CONTENT_TYPE, "text/event-stream"), (header::CACHE_CONTROL, "no-store"), (BUFFERING, "no")];
    Ok((headers, Body::from_stream(events)).into_response())
}

/// Builds the request from the query. `Last-Event-ID` overrides `start_revision`.
fn wanted(uri: &Uri, headers: &HeaderMap) -> Result<WatchRequest, HttpError> {
    let bad = |text: String| HttpError::new(StatusCode::BAD_REQUEST, text);
    let Query(query) = Query::<Params>::try_from_uri(uri).map_err(|e| bad(e.body_text()))?;
    let kinds = query.kinds.split(',').filter(|kind| !kind.is_empty()).map(|kind| {
        let known = ObjectKind::from_str_name(&format!("OBJECT_KIND_{}", kind.to_ascii_uppercase()));
        let known = known.filter(|known| *known != ObjectKind::Unspecified);
        known.map(i32::from).ok_or_else(|| {
            bad(format!(
                "unknown kind {kind:?}: use job, task, node, manager, deployment, network, service, volume"
            ))
        })
    });
    let mut request = WatchRequest {
        kinds: kinds.collect::<Result<_, _>>()?,
        namespace: query.namespace,
        job: query.job,
        task: query.task,
        node: query.node,
        selector: query.selector,
        start_revision: query.start_revision,
        read: None,
    };
    if let Some(last) = headers.get(LAST_EVENT) {
        let revision = last.to_str().ok().and_then(|text| text.trim().parse().ok());
        request.start_revision =
            revision.ok_or_else(|| bad(format!("invalid {LAST_EVENT} {last:?}: expected a revision")))?;
    }
    Ok(request)
}

/// Renders a message as an event.
fn event(message: Bytes, json: &str) -> Option<String> {
    let seen = WatchResponse::decode(message).ok()?;
    let name = match (seen.bookmark, seen.snapshot) {
        (true, _) => "bookmark",
        (_, true) => "snapshot",
        _ => "change",
    };
    let id = if seen.partial { String::new() } else { format!("id: {}\n", seen.revision) };
    Some(format!("{id}event: {name}\ndata: {json}\n\n"))
}
