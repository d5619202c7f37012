//! Checks a request's target, and rewrites messages for the next hop.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
};

use hyper::{
    HeaderMap, Method, Request, StatusCode, Uri, Version,
    body::Body as _,
    header::{
        CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT, HOST, HeaderName, HeaderValue, TE,
        TRANSFER_ENCODING, UPGRADE,
    },
    http,
};

use crate::{Route, Transport, body::Upload, client::Client, path};

pub(crate) static FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) static FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) static FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
pub(crate) static FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub(crate) static FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The host and port that a request names, unless that is missing or ambiguous.
pub(crate) fn authority(request: &Request<Upload>) -> Option<HeaderValue> {
    let mut hosts = request.headers().get_all(HOST).iter();
    match (request.uri().authority(), hosts.next(), hosts.next()) {
        (_, _, Some(_)) => None,
        (Some(authority), ..) => authority.as_str().try_into().ok(),
        // The health checks of some load balancers.
        (None, None, _) if request.version() == Version::HTTP_10 => Some(HeaderValue::from_static("unknown")),
        (None, host, _) => host.cloned(),
    }
}

/// What a request gives as its host and port, whether or not that is valid.
pub(crate) fn named_authority(request: &Request<Upload>) -> Option<&[u8]> {
    let of_target = request.uri().authority().map(|authority| authority.as_str().as_bytes());
    of_target.or_else(|| Some(request.headers().get(HOST)?.as_bytes()))
}

/// The lower-case host of a well-formed authority.
pub(crate) fn host(authority: &HeaderValue) -> Option<Cow<'_, str>> {
    let text = authority.to_str().ok()?;
    let split = text.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    let host = split.map_or(text, |(host, _)| host).trim_end_matches('.');
    let valid = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse::<IpAddr>().is_ok(),
        None => {
            !host.is_empty()
                && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
        }
    };
    let has_capitals = host.bytes().any(|byte| byte.is_ascii_uppercase());
    valid.then(|| if has_capitals { host.to_ascii_lowercase().into() } else { host.into() })
}

/// Replaces the request's path by its normal form.
pub(crate) fn normalize_path(request: &mut Request<Upload>) -> Result<(), http::Error> {
    let Cow::Owned(normal) = path::normalize(request.uri().path()) else { return Ok(()) };
    set_path(request, normal)
}

/// Replaces the request's path, and keeps its query.
pub(crate) fn set_path(request: &mut Request<Upload>, mut target: String) -> Result<(), http::Error> {
    target.extend(request.uri().query().into_iter().flat_map(|query| ["?", query]));
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = Some(target.try_into()?);
    *request.uri_mut() = Uri::from_parts(parts)?;
    Ok(())
}

/// gRPC-Web is not included: it works over HTTP/1.
pub(crate) fn is_grpc(request: &Request<Upload>) -> bool {
    let suffix = || request.headers().get(CONTENT_TYPE)?.as_bytes().strip_prefix(b"application/grpc");
    request.version() == Version::HTTP_2 && matches!(suffix(), Some([] | [b'+' | b';', ..]))
}

/// Whether the user's connection is encrypted, here or at a trusted proxy.
pub(crate) fn is_https(client: &Client, headers: &HeaderMap) -> bool {
    client.tls || (client.trusted && headers.get(&FORWARDED_PROTO).is_some_and(|scheme| scheme == "https"))
}

pub(crate) fn tokens<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

pub(crate) fn has_token(headers: &HeaderMap, name: &HeaderName, token: &str) -> bool {
    tokens(headers, name).any(|one| one.eq_ignore_ascii_case(token))
}

/// Whether a request asks for WebSocket or another protocol. An upgrade to HTTP/2 would bypass the routes.
pub(crate) fn is_upgrade(request: &Request<Upload>) -> bool {
    let headers = request.headers();
    // By bytes, because a backend may find the token in a value that is not well-formed.
    let offers_http2 =
        |value: &HeaderValue| value.as_bytes().windows(3).any(|part| part.eq_ignore_ascii_case(b"h2c"));
    request.version() == Version::HTTP_11
        && headers.contains_key(UPGRADE)
        && has_token(headers, &CONNECTION, "upgrade")
        && !headers.get_all(UPGRADE).iter().any(offers_http2)
}

/// Removes the headers that concern only one connection, and those that `also` selects.
pub(crate) fn remove_hop_headers(headers: &mut HeaderMap, also: impl Fn(&str) -> bool) {
    let is_hop = |name: &str| {
        matches!(name, "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade")
    };
    let listed =
        tokens(headers, &CONNECTION).filter(|name| !is_hop(name)).filter_map(|name| name.parse().ok());
    let known = headers.keys().filter(|name| is_hop(name.as_str()) || also(name.as_str())).cloned();
    for name in listed.chain(known).collect::<Vec<HeaderName>>() {
        if headers.remove(&name).is_some() && name == TRANSFER_ENCODING {
            headers.remove(CONTENT_LENGTH);
        }
    }
    headers.remove(CONNECTION);
}

/// Whether only a proxy may set a header. CGI servers do not distinguish underscores from hyphens.
fn describes_client(name: &str) -> bool {
    let name = if name.contains('_') { name.replace('_', "-").into() } else { Cow::from(name) };
    name.starts_with("x-forwarded-") || name == "x-real-ip" || name == "forwarded"
}

/// What a client asked of its connection, and the gateway asks of the backend's.
pub(crate) struct Hop {
    upgrade: Option<HeaderValue>,
    trailers: bool,
    pub(crate) expects_continue: bool,
}

/// Removes from a client's request what must not be passed on, and describes the client.
///
/// It adds no `Via`, since nginx and IIS do not compress the response to a request that has one.
pub(crate) fn sanitize(
    request: &mut Request<Upload>,
    client: &Client,
    route: &Route,
    authority: &HeaderValue,
) -> Result<Hop, http::Error> {
    let upgrade = is_upgrade(request).then(|| request.headers().get(UPGRADE).cloned()).flatten();
    let http2 = upgrade.is_none() && (route.transport.http2 || is_grpc(request));
    let may_wait = request.version() == Version::HTTP_11 && !request.body().is_end_stream();
    let headers = request.headers_mut();
    let trailers = http2 && has_token(headers, &TE, "trailers");
    let expects_continue = may_wait && has_token(headers, &EXPECT, "100-continue");
    remove_hop_headers(headers, |name| name == "expect" || (!client.trusted && describes_client(name)));
    describe_client(headers, client, authority)?;
    headers.insert(HOST, authority.clone());
    Ok(Hop { upgrade, trailers, expects_continue })
}

impl Hop {
    /// Turns a sanitized request into the job's.
    pub(crate) fn prepare(self, request: &mut Request<Upload>, route: &Route) -> Result<(), http::Error> {
        let Self { upgrade, trailers, expects_continue } = self;
        // A rule may have changed the path.
        if route.strip_prefix && !route.path.is_empty() && request.uri().path().starts_with(&route.path) {
            *request.uri_mut() = target(request.uri(), &route.path).build()?;
            request.headers_mut().insert(&FORWARDED_PREFIX, route.path.as_bytes().try_into()?);
        }
        if expects_continue {
            let_backend_continue(request);
        }
        let headers = request.headers_mut();
        if trailers {
            headers.insert(TE, HeaderValue::from_static("trailers"));
        }
        if let Some(protocol) = upgrade {
            headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
            headers.insert(UPGRADE, protocol);
        }
        Ok(())
    }
}

/// Asks the client for the body only once the backend does, so that a refused upload is never sent.
fn let_backend_continue(request: &mut Request<Upload>) {
    let Some(release) = request.body_mut().hold() else { return };
    request.headers_mut().insert(EXPECT, HeaderValue::from_static("100-continue"));
    hyper::ext::on_informational(request, move |response| {
        if response.status() == StatusCode::CONTINUE {
            release.cancel();
        }
    });
}

/// Puts a request in the protocol of a backend. A retry may go to one with another protocol.
pub(crate) fn adapt(request: &mut Request<Upload>, transport: &Transport) -> Result<(), http::Error> {
    if is_grpc(request) || (transport.http2 && !request.headers().contains_key(UPGRADE)) {
        to_http2(request, if transport.tls.is_some() { "https" } else { "http" })
    } else {
        to_http1(request)
    }
}

fn to_http2(request: &mut Request<Upload>, scheme: &str) -> Result<(), http::Error> {
    let host = request.headers_mut().remove(HOST);
    let authority = host.as_ref().map(HeaderValue::as_bytes).or(named_authority(request)).unwrap_or_default();
    let uri = target(request.uri(), "").scheme(scheme).authority(authority).build()?;
    *request.uri_mut() = uri;
    *request.version_mut() = Version::HTTP_2;
    // hyper does not report the informational responses of HTTP/2.
    if request.headers_mut().remove(EXPECT).is_some() {
        request.body_mut().release();
    }
    Ok(())
}

fn to_http1(request: &mut Request<Upload>) -> Result<(), http::Error> {
    if let Some(authority) = request.uri().authority() {
        if !request.headers().contains_key(HOST) {
            let host = HeaderValue::from_str(authority.as_str())?;
            request.headers_mut().insert(HOST, host);
        }
        *request.uri_mut() = target(request.uri(), "").build()?;
    }
    if request.version() == Version::HTTP_2 {
        join(request.headers_mut(), &COOKIE, b"; ")?;
    }
    *request.version_mut() = Version::HTTP_11;
    let has_body = !request.body().is_end_stream();
    // Without a length, some servers respond to these with 411.
    let needs_length = has_body || matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH);
    if needs_length && !request.headers().contains_key(CONTENT_LENGTH) {
        let (name, value) = if has_body { (TRANSFER_ENCODING, "chunked") } else { (CONTENT_LENGTH, "0") };
        request.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Ok(())
}

/// The path without `prefix`, and the query.
fn target(uri: &Uri, prefix: &str) -> http::uri::Builder {
    let rest = uri.path_and_query().and_then(|all| all.as_str().strip_prefix(prefix)).unwrap_or_default();
    Uri::builder().path_and_query(["/", rest.strip_prefix('/').unwrap_or(rest)].concat())
}

/// The address of the user: the last hop that is not a trusted proxy. Earlier ones are only that hop's claims, so they may
/// be any bytes.
pub(crate) fn user_address<'a>(client: &'a Client, headers: &'a HeaderMap) -> &'a [u8] {
    let own = client.address.as_bytes();
    if !client.trusted {
        return own;
    }
    let trusted = &client.shared.config.trusted_proxies;
    let is_trusted =
        |hop| parse_address(hop).is_some_and(|hop| trusted.iter().any(|range| range.contains(&hop)));
    let hops = headers
        .get_all(&FORWARDED_FOR)
        .into_iter()
        .flat_map(|all| all.as_bytes().split(|byte| *byte == b','));
    hops.map(<[u8]>::trim_ascii).reduce(|user, hop| if is_trusted(hop) { user } else { hop }).unwrap_or(own)
}

/// Some balancers add the port.
pub(crate) fn parse_address(hop: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(hop).ok()?;
    let address = text.parse::<IpAddr>().ok().or_else(|| Some(text.parse::<SocketAddr>().ok()?.ip()))?;
    Some(address.to_canonical())
}

fn describe_client(
    headers: &mut HeaderMap,
    client: &Client,
    authority: &HeaderValue,
) -> Result<(), http::Error> {
    let user =
        if client.trusted { user_address(client, headers).try_into()? } else { client.address.clone() };
    if headers.append(&FORWARDED_FOR, client.address.clone()) {
        join(headers, &FORWARDED_FOR, b", ")?;
    }
    headers.insert(&REAL_IP, user);
    headers.entry(&FORWARDED_HOST).or_insert_with(|| authority.clone());
    headers.entry(&FORWARDED_PROTO).or_insert(HeaderValue::from_static(if client.tls {
        "https"
    } else {
        "http"
    }));
    let default_port = if is_https(client, headers) { "443" } else { "80" };
    let port = named_port(client, authority).unwrap_or_else(|| HeaderValue::from_static(default_port));
    headers.entry(&FORWARDED_PORT).or_insert(port);
    Ok(())
}

/// The port in the user's URL, which a balancer or NAT may have mapped to another.
fn named_port(client: &Client, authority: &HeaderValue) -> Option<HeaderValue> {
    let bytes = authority.as_bytes();
    let (host, port) = bytes.split_at(bytes.iter().rposition(|byte| !byte.is_ascii_digit())? + 1);
    if port.is_empty() || !host.ends_with(b":") {
        return None;
    }
    if let Some(known) = client.named_port.get().filter(|known| known.as_bytes() == port) {
        return Some(known.clone());
    }
    let port = HeaderValue::from_bytes(port).ok()?;
    let _another_was_first = client.named_port.set(port.clone());
    Some(port)
}

/// Combines the values of a repeated header.
pub(crate) fn join(headers: &mut HeaderMap, name: &HeaderName, separator: &[u8]) -> Result<(), http::Error> {
    let values: Vec<&[u8]> = headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
    if values.len() > 1 {
        let joined = values.join(separator).try_into()?;
        headers.insert(name, joined);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_spelling_of_an_upgrade_to_http2_is_passed_on() {
        let upgrades = |protocols: &[u8]| {
            let request = Request::builder().header(CONNECTION, "upgrade").header(UPGRADE, protocols);
            is_upgrade(&request.body(Upload::default()).unwrap())
        };
        assert!(upgrades(b"websocket"));
        assert!(!upgrades(b"websocket, H2C"));
        assert!(!upgrades(b"h2c, \xff"));
    }
}
