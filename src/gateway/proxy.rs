//! Handles one request: finds its route, applies the rules, and forwards or upgrades it.

use std::io;

use bytes::Bytes;
use hyper::{
    Method, Request, Response, StatusCode, Uri, Version,
    body::Incoming,
    header::{CONNECTION, HeaderValue, LOCATION, SET_COOKIE},
    upgrade::{self, OnUpgrade},
};
use hyper_util::rt::TokioIo;

use crate::{
    Shared,
    body::{Download, Phase, Source, Upload},
    client::{Active, Client},
    exchange::Exchange,
    forward::{Matched, Recipient},
    path,
    refusal::{
        AMBIGUOUS_PATH, BAD_HOST, BAD_PATH, MALFORMED, NO_RESPONSE, NO_ROUTE, NO_TASK, Refusal, TOO_LONG,
        local,
    },
    rewrite,
    rules::Visit,
    stall, sticky,
};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// What the form of the response depends on.
#[derive(Clone, Copy)]
struct Asked {
    version: Version,
    is_grpc: bool,
    is_upgrade: bool,
}

impl Asked {
    fn refuse(self, refusal: Refusal) -> Response<Source> {
        if self.is_grpc { refusal.to_grpc() } else { refusal.to_http(self.version) }
    }
}

pub(crate) async fn respond(client: Active, request: Request<Incoming>) -> Response<Download> {
    let mut request = request.map(Upload::new);
    let is_head = request.method() == Method::HEAD;
    let asked = Asked {
        version: request.version(),
        is_grpc: rewrite::is_grpc(&request),
        is_upgrade: rewrite::is_upgrade(&request),
    };
    let upgrade = asked.is_upgrade.then(|| upgrade::on(&mut request));
    let connection = client.connection();
    let mut exchange = Exchange::begin(client, &request);
    let routed = route(&connection, &mut exchange, request, asked).await;
    let mut response = routed.unwrap_or_else(|refusal| asked.refuse(refusal));
    exchange.responded(response.status());
    stall::wait_for_client();
    if let Some(front) = upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
        connection.shared.tasks.child().spawn(tunnel(front, upgrade::on(&mut response), exchange));
        return response.map(|_| Download { source: Source::EMPTY, exchange: None });
    }
    response.map(|source| {
        // A backend's own response to HEAD has no body, but those of the gateway and of authenticators do.
        let source = if is_head { Source::EMPTY } else { source };
        Download { source, exchange: Some(exchange) }
    })
}

async fn route(
    client: &Client,
    exchange: &mut Exchange,
    mut request: Request<Upload>,
    asked: Asked,
) -> Result<Response<Source>, Refusal> {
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
    let entry = {
        let table = shared.table();
        let entry = table.find(&host, path).ok_or(NO_ROUTE)?;
        if !entry.matcher.can_decide(&host, path) {
            return Err(TOO_LONG);
        }
        if table.is_ambiguous(&host, path, entry) {
            return Err(AMBIGUOUS_PATH);
        }
        entry.clone()
    };
    exchange.routed(&entry);
    let route = &entry.route;
    let is_https = rewrite::is_https(client, request.headers());
    // Before the rules, so that no password is asked for in clear text.
    if route.tls && !route.allow_http && !is_https {
        return redirect(shared, &host, &uri);
    }
    exchange.client.shares = Some(exchange.client.take_shares(&route.namespace)?);
    // Also before the rules, so that a client's `Connection` header cannot remove what they set.
    let hop = rewrite::sanitize(&mut request, client, route, &authority).map_err(|_| MALFORMED)?;
    let matched = Matched { client, host: &host, path, entry: &entry };
    let mut visit = Visit::new(&matched, &authority, is_https);
    let stopped = match &entry.rules {
        Some(rules) => rules.on_request(&mut visit, &mut request).await.err(),
        None => None,
    };
    if let Some(user) = &visit.user {
        exchange.authenticated(user);
    }
    let mut response = match stopped {
        Some(response) => *response,
        None => {
            let forwarded = forward(&matched, exchange, request, hop, asked).await;
            forwarded.unwrap_or_else(|refusal| asked.refuse(refusal))
        }
    };
    if let Some(rules) = &entry.rules {
        rules.on_response(&mut visit, &mut response);
    }
    Ok(response)
}

async fn forward(
    matched: &Matched<'_>,
    exchange: &mut Exchange,
    mut request: Request<Upload>,
    hop: rewrite::Hop,
    asked: Asked,
) -> Result<Response<Source>, Refusal> {
    let route = &matched.entry.route;
    let expects_continue = hop.expects_continue;
    hop.prepare(&mut request, route).map_err(|_| MALFORMED)?;
    // With a partial match, the removed prefix may have hidden the start of a `..` segment.
    if route.strip_prefix && !path::is_routable(request.uri().path()) {
        return Err(BAD_PATH);
    }
    let cookie = route.sticky.as_ref().and_then(|settings| sticky::sent(settings, request.headers()));
    let lease = matched.lease(Recipient::Job, |backends| backends.lease_preferring(cookie.as_deref()));
    // A gRPC stream may stay silent, and has the caller's deadline.
    let limit = route.timeout.or(matched.client.shared.config.limits.response.filter(|_| !asked.is_grpc));
    let (mut response, lease) = matched.send(Recipient::Job, lease.ok_or(NO_TASK)?, request, limit).await?;
    exchange.forwarded(&lease);
    *response.version_mut() = Version::HTTP_11;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        rewrite::remove_hop_headers(response.headers_mut(), |_| false);
    } else if !asked.is_upgrade {
        return Err(NO_RESPONSE);
    }
    // The client may or may not send the body now, so the start of its next request is unknown.
    if expects_continue && !asked.is_upgrade && exchange.upload_phase() == Phase::Unread {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    let outdated = route.sticky.as_ref().filter(|_| cookie.as_deref() != Some(lease.cookie()));
    if let Some(header) = outdated.and_then(|settings| sticky::header(settings, lease.cookie())) {
        response.headers_mut().append(SET_COOKIE, header);
    }
    Ok(response.map(|body| Source::Forwarded { body, _lease: lease }))
}

/// Holds the exchange, so that the connection still counts against the limit.
async fn tunnel(front: OnUpgrade, back: OnUpgrade, _exchange: Exchange) -> io::Result<(u64, u64)> {
    let (front, back) = tokio::try_join!(front, back).map_err(io::Error::other)?;
    tokio::io::copy_bidirectional(&mut TokioIo::new(front), &mut TokioIo::new(back)).await
}

fn redirect(shared: &Shared, host: &str, uri: &Uri) -> Result<Response<Source>, Refusal> {
    let port = shared.config.https.map(|address| address.port()).filter(|port| *port != 443);
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let location = format!("https://{host}{port}{}", uri.path_and_query().map_or("/", |all| all.as_str()));
    let mut response = local(StatusCode::PERMANENT_REDIRECT, Bytes::new());
    response.headers_mut().insert(LOCATION, location.into_bytes().try_into().map_err(|_| MALFORMED)?);
    Ok(response)
}
