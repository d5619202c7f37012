//! Handles one request: routing, retries, the timeout and upgrades.

use std::{io, pin::pin, time::Duration};

use bytes::Bytes;
use hyper::{
    Method, Request, Response, StatusCode, Uri, Version,
    body::{Body as _, Incoming},
    header::{CONNECTION, CONTENT_TYPE, HeaderValue, LOCATION},
    upgrade::{self, OnUpgrade},
};
use hyper_util::rt::TokioIo;
use quorate_base::{Clock, sync::lock};
use tracing::debug;

use crate::{
    Shared,
    body::{Download, Progress, Upload},
    client::{Active, Client, Exhausted},
    path,
    pool::Lease,
    rewrite, stall,
};

const MAX_ATTEMPTS: usize = 4;
const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// A request that the gateway cannot complete.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Refusal(StatusCode, &'static str);

const BAD_HOST: Refusal = Refusal(StatusCode::BAD_REQUEST, "the request needs one valid Host header");
const BAD_PATH: Refusal =
    Refusal(StatusCode::BAD_REQUEST, "the path must start with / and have no .. segment");
const AMBIGUOUS_PATH: Refusal =
    Refusal(StatusCode::BAD_REQUEST, "an escape, backslash or semicolon in the path hides another route");
const ADDRESS_BUSY: Refusal =
    Refusal(StatusCode::TOO_MANY_REQUESTS, "this address has too many requests in flight");
const NAMESPACE_BUSY: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "the service's namespace has too many requests in flight");
const MALFORMED: Refusal = Refusal(StatusCode::BAD_REQUEST, "the request is malformed");
const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "no route matches this host and path");
const NO_RESPONSE: Refusal = Refusal(StatusCode::BAD_GATEWAY, "the service sent no valid response");
const NO_TASK: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "the service has no ready task");
const TIMED_OUT: Refusal = Refusal(StatusCode::GATEWAY_TIMEOUT, "the service did not respond in time");

impl From<Exhausted> for Refusal {
    fn from(exhausted: Exhausted) -> Self {
        match exhausted {
            Exhausted::Address => ADDRESS_BUSY,
            Exhausted::Namespace => NAMESPACE_BUSY,
        }
    }
}

impl Refusal {
    fn is_overload(self) -> bool {
        self == ADDRESS_BUSY || self == NAMESPACE_BUSY
    }

    fn to_grpc(self) -> Response<Download> {
        let Self(status, message) = self;
        // UNIMPLEMENTED or UNAVAILABLE.
        let code = if status.is_client_error() && !self.is_overload() { "12" } else { "14" };
        let mut response = local(StatusCode::OK, Bytes::new());
        for (name, value) in
            [("content-type", "application/grpc"), ("grpc-status", code), ("grpc-message", message)]
        {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    fn to_http(self, is_head: bool, version: Version) -> Response<Download> {
        let Self(status, message) = self;
        let mut response = local(status, if is_head { Bytes::new() } else { format!("{message}\n").into() });
        // The clients of an overloaded service must not fill the gateway with idle connections.
        if self.is_overload() && version != Version::HTTP_2 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

pub(crate) async fn respond(client: Active, request: Request<Incoming>) -> Response<Download> {
    let request = request.map(Upload::new);
    let grpc = rewrite::is_grpc(&request);
    let is_head = request.method() == Method::HEAD;
    let version = request.version();
    let response = match route(client, request, grpc).await {
        Ok(response) => response,
        Err(refusal) if grpc => refusal.to_grpc(),
        Err(refusal) => refusal.to_http(is_head, version),
    };
    stall::wait_for_client();
    response
}

async fn route(
    mut client: Active,
    mut request: Request<Upload>,
    grpc: bool,
) -> Result<Response<Download>, Refusal> {
    let shared = &*client.shared;
    rewrite::normalize_path(&mut request).map_err(|_| MALFORMED)?;
    let authority = rewrite::authority(&request).ok_or(BAD_HOST)?;
    let uri = request.uri().clone();
    let host = rewrite::host(&authority).ok_or(BAD_HOST)?;
    let path = uri.path();
    if !path::is_routable(path) || request.method() == Method::CONNECT {
        return Err(BAD_PATH);
    }
    if let Some(proof) =
        path.strip_prefix(CHALLENGE_PATH).and_then(|token| shared.certificates.challenge(&host, token))
    {
        return Ok(local(StatusCode::OK, proof.into()));
    }
    let upgrade = rewrite::is_upgrade(&request).then(|| upgrade::on(&mut request));
    // The lease is taken under the table's lock, so that a withdrawal sees every request to its backends.
    let (lease, shares, limit) = {
        let table = shared.table();
        let entry = table.find(&host, path).ok_or(NO_ROUTE)?;
        if table.is_ambiguous(&host, path, entry) {
            return Err(AMBIGUOUS_PATH);
        }
        let route = &entry.route;
        if route.tls && !route.allow_http && !rewrite::is_https(&client, request.headers()) {
            return redirect(shared, &host, &uri);
        }
        rewrite::request(&mut request, &client, route, &authority).map_err(|_| MALFORMED)?;
        // A gRPC stream may stay silent, and has the caller's deadline.
        let limit = route.timeout.or((!grpc).then_some(shared.config.limits.response));
        (entry.lease(&[]).ok_or(NO_TASK)?, client.take_shares(&route.namespace)?, limit)
    };
    let (mut response, lease) = {
        let timeout = pin!(stalled(limit, request.body().progress()));
        tokio::select! {
            biased;
            forwarded = forward(&client, (&host, path), lease, request) => forwarded?,
            () = timeout => return Err(TIMED_OUT),
        }
    };
    *response.version_mut() = Version::HTTP_11;
    client.shares = Some(shares);
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let tasks = client.shared.tasks.child();
        tasks.spawn(tunnel(upgrade.ok_or(NO_RESPONSE)?, upgrade::on(&mut response), client));
        return Ok(response.map(|_| Download::Local(Bytes::new())));
    }
    rewrite::remove_hop_headers(response.headers_mut(), |_| false);
    Ok(response.map(|body| Download::Forwarded { body, _lease: lease, _client: client }))
}

/// Tries other backends as long as the request was not sent, or is idempotent and has no body.
async fn forward(
    client: &Client,
    (host, path): (&str, &str),
    mut lease: Lease,
    mut request: Request<Upload>,
) -> Result<(Response<Incoming>, Lease), Refusal> {
    let repeatable = request.method().is_idempotent() && request.body().is_end_stream();
    let mut failed = Vec::new();
    loop {
        let (head, body) = request.into_parts();
        let copy = repeatable.then(|| head.clone());
        let failure = match lease.send(client, Request::from_parts(head, body), repeatable).await {
            Ok(response) => return Ok((response, lease)),
            Err(failure) if failure.error.kind() == io::ErrorKind::QuotaExceeded => {
                return Err(NAMESPACE_BUSY);
            }
            Err(failure) => failure,
        };
        debug!(host, backend = %lease.backend().address, error = %failure.error, "a gateway request failed");
        failed.push(lease.backend());
        let copy = copy.map(|head| Request::from_parts(head, Upload::default()));
        request = failure
            .unsent
            .map(|unsent| *unsent)
            .or(copy)
            .filter(|_| failed.len() < MAX_ATTEMPTS)
            .ok_or(NO_RESPONSE)?;
        let next = client.shared.table().find(host, path).and_then(|entry| entry.lease(&failed));
        lease = next.ok_or(NO_TASK)?;
    }
}

/// Waits until `limit` has passed since the request, or since its upload last advanced.
async fn stalled(limit: Option<Duration>, progress: Option<Progress>) {
    let Some(limit) = limit else { return std::future::pending().await };
    let mut left = limit;
    while !left.is_zero() {
        tokio::time::sleep(left).await;
        let silence = progress.as_ref().map_or(limit, |last| Clock::system().monotonic().since(*lock(last)));
        left = limit.saturating_sub(silence);
    }
}

/// Holds the client, so that the connection still counts against the limit.
async fn tunnel(front: OnUpgrade, back: OnUpgrade, _client: Active) -> io::Result<(u64, u64)> {
    let (front, back) = tokio::try_join!(front, back).map_err(io::Error::other)?;
    tokio::io::copy_bidirectional(&mut TokioIo::new(front), &mut TokioIo::new(back)).await
}

fn redirect(shared: &Shared, host: &str, uri: &Uri) -> Result<Response<Download>, Refusal> {
    let port = shared.config.https.map(|address| address.port()).filter(|port| *port != 443);
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let location = format!("https://{host}{port}{}", uri.path_and_query().map_or("/", |all| all.as_str()));
    let mut response = local(StatusCode::PERMANENT_REDIRECT, Bytes::new());
    response.headers_mut().insert(LOCATION, location.try_into().map_err(|_| MALFORMED)?);
    Ok(response)
}

fn local(status: StatusCode, text: Bytes) -> Response<Download> {
    let mut response = Response::new(Download::Local(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
