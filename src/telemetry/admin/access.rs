//! Who may call the admin routes.

use std::net::IpAddr;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, Uri, header, uri::Authority};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use tower::ServiceExt as _;

/// The routes that never need authorization.
const OPEN: [&str; 5] = ["/livez", "/readyz", "/leader", "/follower", "/metrics"];
/// Size limit of a response to [`call`]. Recent logs take up to 4 MiB.
const MAX_RESPONSE_BYTES: usize = 12 << 20;

/// What an admin port serves. The port is plain HTTP, so it never accepts credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// Every route.
    Everything,
    /// Every route, except to browsers that use a foreign host name.
    Loopback,
    /// Only health and metrics. The API serves the other routes to authorized callers.
    HealthAndMetrics,
}

impl Exposure {
    /// The exposure for a security mode that is `authenticated`, or else restricted to `loopback` or not.
    pub const fn new(authenticated: bool, loopback: bool) -> Self {
        match (authenticated, loopback) {
            (true, _) => Self::HealthAndMetrics,
            (false, true) => Self::Loopback,
            (false, false) => Self::Everything,
        }
    }
}

/// Restricts `routes` for serving on an admin port.
pub fn expose(routes: Router, exposure: Exposure) -> Router {
    routes.layer(from_fn_with_state(exposure, restrict))
}

async fn restrict(State(exposure): State<Exposure>, request: Request, next: Next) -> Response {
    let refusal = match exposure {
        Exposure::Everything => None,
        Exposure::Loopback => foreign_host(request.uri(), request.headers()),
        Exposure::HealthAndMetrics => (!OPEN.contains(&request.uri().path())).then_some(
            "this port serves only health and metrics; other routes need authorization: use quorate debug, or \
             the API's AdminService",
        ),
    };
    match refusal {
        Some(why) => (StatusCode::FORBIDDEN, format!("{why}\n")).into_response(),
        None => next.run(request).await,
    }
}

/// The reason for refusing a browser request whose host is not a loopback name. A web page can point its own name at
/// 127.0.0.1 (DNS rebinding). Other clients pass, because proxies and scripts may send any host.
pub fn foreign_host(uri: &Uri, headers: &HeaderMap) -> Option<&'static str> {
    if !is_browser(headers) {
        return None;
    }
    let hosts =
        headers.get_all(header::HOST).into_iter().map(|host| Authority::try_from(host.as_bytes()).ok());
    let mut hosts = hosts.chain(uri.authority().cloned().map(Some));
    hosts.any(|host| !host.is_some_and(|host| is_loopback(host.host()))).then_some(
        "refusing a browser request for a foreign host name on an unauthenticated port: use localhost or 127.0.0.1",
    )
}

/// A same-origin GET over plain HTTP has no `Origin` or `Sec-Fetch-Site`, and a page may change `User-Agent`, but
/// browsers always add `Accept-Language`.
fn is_browser(headers: &HeaderMap) -> bool {
    [header::ORIGIN, header::REFERER, header::ACCEPT_LANGUAGE].iter().any(|name| headers.contains_key(name))
        || headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
        || headers.contains_key("sec-fetch-site")
}

fn is_loopback(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback(),
        Err(_) => host
            .trim_end_matches('.')
            .rsplit('.')
            .next()
            .is_some_and(|top| top.eq_ignore_ascii_case("localhost")),
    }
}

/// Calls a route in process, for a caller that is already authorized. Returns the HTTP status and the body.
pub async fn call(routes: Router, method: &str, path: &str, body: String) -> (u16, Bytes) {
    let method = if method.is_empty() { "GET" } else { method };
    let request = match Request::builder().method(method).uri(path).body(Body::from(body)) {
        Ok(request) => request,
        Err(error) => return (400, format!("{error}\n").into()),
    };
    let Ok(response) = routes.oneshot(request).await;
    let status = response.status().as_u16();
    match to_bytes(response.into_body(), MAX_RESPONSE_BYTES).await {
        Ok(body) => (status, body),
        Err(error) => (500, format!("cannot read the response: {error}\n").into()),
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use quorate_base::Rng;

    use super::*;

    fn refused(host: &str, marker: &'static str) -> bool {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.as_bytes().try_into().unwrap());
        headers.insert(marker, "Mozilla/5.0".parse().unwrap());
        foreign_host(&Uri::from_static("/"), &headers).is_some()
    }

    #[test]
    fn only_browsers_with_a_foreign_host_are_refused() {
        for marker in ["origin", "referer", "accept-language", "user-agent", "sec-fetch-site"] {
            for host in ["localhost:7420", "LOCALHOST.", "ui.localhost", "127.0.0.2:1", "[::1]:7420"] {
                assert!(!refused(host, marker), "{host}");
            }
            for host in ["example.com:7420", "localhost.example.com", "127.0.0.1.example.com", "0.0.0.0", ""]
            {
                assert!(refused(host, marker) && !refused(host, "accept"), "{host}");
            }
        }
    }

    #[test]
    fn fuzzed_subdomains_never_make_a_foreign_host_local() {
        let mut rng = Rng::seeded(1);
        let parts = ["localhost", "127.0.0.1", "::1", ".", "@", "%", "/", " ", "é", "-", "#"];
        for _ in 0..5000 {
            let prefix: String = (0..rng.below(6)).map(|_| *rng.pick(&parts).unwrap()).collect();
            assert!(refused(&format!("{prefix}.example.com:7420"), "origin"), "{prefix}");
        }
    }

    #[tokio::test]
    async fn a_new_route_is_protected_by_default() {
        let routes = Router::new().route("/livez", get("alive")).route("/new", get("private"));
        let port = expose(routes.clone(), Exposure::HealthAndMetrics);
        assert_eq!(call(port.clone(), "", "/livez", String::new()).await.0, 200);
        assert_eq!(call(port, "", "/new", String::new()).await.0, 403);
        assert_eq!(call(routes.clone(), "", "/new", String::new()).await, (200, "private".into()));
        assert_eq!(call(routes, "G T", "/new", String::new()).await.0, 400);
    }
}
