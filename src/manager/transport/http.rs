//! Serves gRPC, gRPC-Web, Connect and server-sent events on the API port. The content type selects the protocol.
//! All of them call the same services, so forwarding, validation and errors are identical.

mod bridge;
mod connect;
mod discovery;
mod encoding;
mod error;
pub(crate) mod hooks;
mod logs;
mod origins;
mod socket;
mod sse;
mod stream;
mod web_ui;

use std::{convert::Infallible, time::Duration};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, Method, StatusCode, Version, header, request::Parts},
    middleware::map_request_with_state,
    response::{IntoResponse, Redirect, Response},
    routing::{any, get},
};
use bytes::Bytes;
use futures::StreamExt as _;
use quorate_base::tasks::TaskGroup;
use quorate_pki::Security;
use quorate_telemetry::admin::foreign_host;
use quorate_wire::status::{ApiError, Reason};
use tonic::service::Routes;
use tonic_web::{GrpcWebLayer, GrpcWebService};
use tower::{Layer as _, ServiceExt as _};

use self::error::HttpError;
use crate::transport::{
    front::{Admitted, Front},
    intake::{self, Account, Charge, Limits, MAX_API_MESSAGE, MESSAGE_DEADLINE},
};

pub(crate) use self::origins::Origins;

/// Maximum size of a buffered request body: one message plus framing.
const MAX_BODY: usize = MAX_API_MESSAGE + (64 << 10);
/// How much of an oversized body is read and discarded. A client that is still sending would miss the error.
const MAX_DRAINED: usize = 64 << 20;
/// How long the body of a refused request is discarded, for the same reason.
const REFUSED_DRAIN: Duration = Duration::from_millis(50);
/// Maximum header size over HTTP/1.1. The transport enforces the HTTP/2 limit.
const MAX_HEADERS: usize = 16 << 10;

/// The API services, with and without gRPC-Web translation.
#[derive(Clone)]
struct Services {
    grpc: Routes,
    web: GrpcWebService<Routes>,
    /// Whether being local is all that protects the port.
    loopback: bool,
    origins: Origins,
    front: Front,
    /// For sockets, which outlive their requests.
    calls: TaskGroup,
}

impl Services {
    fn check_host(&self, request: &Request) -> Result<(), HttpError> {
        match self.loopback.then(|| foreign_host(request.uri(), request.headers())).flatten() {
            Some(why) => Err(ApiError::new(Reason::PermissionDenied, why).into()),
            None => Ok(()),
        }
    }
}

/// The protocol of a request.
enum Protocol {
    Grpc,
    GrpcWeb,
    Connect,
}

impl Protocol {
    fn of(headers: &HeaderMap) -> Self {
        match media_type(headers).as_str() {
            "application/grpc-web"
            | "application/grpc-web+proto"
            | "application/grpc-web-text"
            | "application/grpc-web-text+proto" => Self::GrpcWeb,
            "application/grpc" => Self::Grpc,
            other if other.starts_with("application/grpc+") => Self::Grpc,
            // Unknown content types go here too, because Connect's errors are readable JSON.
            _ => Self::Connect,
        }
    }
}

/// Exposes the `grpc` services over every supported protocol, and serves the web UI.
pub(crate) fn routes_for(
    grpc: Routes,
    security: &Security,
    origins: Origins,
    front: Front,
    calls: TaskGroup,
) -> Routes {
    let grpc = grpc.prepare();
    let web = GrpcWebLayer::new().layer(grpc.clone());
    let services = Services {
        grpc,
        web,
        origins,
        front,
        calls,
        loopback: matches!(security, Security::PlaintextLoopback),
    };
    let check_host = async |State(services): State<Services>, request: Request| {
        services.check_host(&request).map(|()| request)
    };
    let to_ui = get(async || Redirect::temporary(web_ui::ROOT)).fallback(serve);
    axum::Router::new()
        .route(sse::PATH, get(sse::watch))
        .route(logs::PATH, get(logs::read))
        .route(discovery::PATH, get(discovery::prometheus))
        .route(quorate_ui::socket::PATH, any(socket::open))
        .route("/", to_ui.clone())
        .route("/ui", to_ui)
        .route(web_ui::ROOT, get(web_ui::file))
        .route("/ui/{*file}", get(web_ui::file))
        .route_layer(map_request_with_state(services.clone(), check_host))
        .fallback(serve)
        .with_state(services)
        .into()
}

async fn serve(State(services): State<Services>, request: Request) -> Response {
    if let Err(refused) = services.check_host(&request) {
        return refused.into_response();
    }
    let origin = services.origins.allowed(&request);
    let is_preflight = origin.is_some() && request.method() == Method::OPTIONS;
    let served = if is_preflight { Ok(origins::preflight()) } else { call(services, request).await };
    let mut response = served.unwrap_or_else(IntoResponse::into_response);
    if let Some(origin) = origin {
        response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    response
}

/// Serves an API call. Every protocol passes the front before any of its body is kept.
async fn call(services: Services, request: Request) -> Result<Response, HttpError> {
    let (mut parts, body) = request.into_parts();
    let admitted = services.front.admit(&mut parts).await;
    let account = admitted.as_ref().map(|admitted| &admitted.account);
    let response = match (Protocol::of(&parts.headers), parts.version) {
        // Calling the axum router directly avoids another box around the response body.
        (Protocol::Grpc, Version::HTTP_2) => {
            into_response(services.grpc.into_axum_router().oneshot(Request::from_parts(parts, body)).await)
        }
        (Protocol::Grpc, _) => {
            return Err(HttpError::new(
                StatusCode::HTTP_VERSION_NOT_SUPPORTED,
                "gRPC needs HTTP/2; over HTTP/1.1 send JSON (application/json) or gRPC-Web",
            ));
        }
        (Protocol::GrpcWeb, _) => Box::pin(grpc_web(services.web, parts, body, account)).await?,
        (Protocol::Connect, _) => Box::pin(connect::serve(services.grpc, parts, body, account)).await?,
    };
    Ok(match admitted {
        Some(Admitted { account, charge, is_limited: true }) => {
            response.map(|body| intake::charge_response(body, account, charge))
        }
        _ => response,
    })
}

fn into_response(served: Result<impl IntoResponse, Infallible>) -> Response {
    match served {
        Ok(response) => response.into_response(),
        Err(never) => match never {},
    }
}

/// Buffers the single request message first, so that a slow client does not occupy a service.
async fn grpc_web(
    web: GrpcWebService<Routes>,
    parts: Parts,
    body: Body,
    account: Option<&Account>,
) -> Result<Response, HttpError> {
    check_header_size(&parts)?;
    let (body, _charge) = match account {
        Some(account) => read_body(&parts, body, account).await.map(|(body, charge)| (body, Some(charge)))?,
        None => (discard(&parts.headers, body).await, None),
    };
    let request = Request::from_parts(parts, tonic::body::Body::new(Body::from(body)));
    Ok(into_response(web.oneshot(request).await.map(|response| response.map(Body::new))))
}

fn check_header_size(parts: &Parts) -> Result<(), HttpError> {
    let header_bytes: usize =
        parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    if parts.version < Version::HTTP_2 && header_bytes > MAX_HEADERS {
        return Err(HttpError::new(
            StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            format!("the headers are {header_bytes} bytes; the limit is {MAX_HEADERS}"),
        ));
    }
    Ok(())
}

/// Throws away what arrives promptly of the body of a refused request, and returns an empty one.
async fn discard(headers: &HeaderMap, body: Body) -> Bytes {
    // Reading would invite a client that waits for 100 Continue to send it.
    if !headers.contains_key(header::EXPECT) {
        let mut chunks = body.into_data_stream();
        let all = async { while let Some(Ok(_)) = chunks.next().await {} };
        let _still_sending = tokio::time::timeout(REFUSED_DRAIN, all).await;
    }
    Bytes::new()
}

/// Reads the whole body, enforcing the size and time limits and the caller's budget.
async fn read_body(parts: &Parts, body: Body, account: &Account) -> Result<(Bytes, Charge), HttpError> {
    let headers = &parts.headers;
    // The methods with small messages get room for base64.
    let limit = MAX_BODY.min(2 * Limits::of(parts.uri.path()).encoded);
    let too_large = || {
        let text = format!("the body is larger than {} KiB", limit >> 10);
        HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    };
    let declared = headers.get(header::CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<usize>().ok());
    // The client is waiting for 100 Continue, so there is nothing to drain.
    if headers.contains_key(header::EXPECT) && declared.is_some_and(|bytes| bytes > limit) {
        return Err(too_large());
    }
    let reading = async {
        let mut charge = account.open();
        let mut whole = Vec::new();
        let mut seen = 0_usize;
        let mut chunks = body.into_data_stream();
        while let Some(chunk) = chunks.next().await {
            let broken = |e| HttpError::new(StatusCode::BAD_REQUEST, format!("cannot read the body: {e}"));
            let chunk = chunk.map_err(broken)?;
            seen += chunk.len();
            if seen > MAX_DRAINED {
                break;
            }
            if seen <= limit {
                charge.grow(chunk.len())?;
                whole.extend_from_slice(&chunk);
            }
        }
        if seen > limit {
            return Err(too_large());
        }
        Ok((whole.into(), charge))
    };
    tokio::time::timeout(MESSAGE_DEADLINE, reading).await.unwrap_or_else(|_| {
        let text = format!("the body did not arrive within {} s", MESSAGE_DEADLINE.as_secs());
        Err(HttpError::new(StatusCode::REQUEST_TIMEOUT, text))
    })
}

/// The lowercase content type without parameters, or an empty string if there is none.
fn media_type(headers: &HeaderMap) -> String {
    let declared =
        headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    declared.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

#[cfg(test)]
mod tests;
