//! Admin HTTP routes shared by all daemons: `/metrics`, `/config`, `/log-level`, `/logs` and probe responses.

mod access;
#[cfg(feature = "prometheus")]
mod logs;
#[cfg(feature = "prometheus")]
mod scrape;
mod server;

use axum::Router;
use axum::handler::Handler;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};

pub use self::access::{Exposure, call, expose, foreign_host};
#[cfg(feature = "prometheus")]
pub use self::scrape::routes;
pub use self::server::serve;

/// Routes `GET`, `HEAD` and `OPTIONS` to a probe, since load balancers use all three.
pub fn probe_route<H, T, S>(probe: H) -> MethodRouter<S>
where
    H: Handler<T, S>,
    T: 'static,
    S: Clone + Send + Sync + 'static,
{
    get(probe.clone()).options(probe)
}

/// Serves the effective settings, which must not contain secrets.
pub fn settings(settings: serde_json::Value) -> Router {
    let text = format!("{settings:#}\n");
    let show = move || async move { ([(header::CONTENT_TYPE, "application/json")], text) };
    Router::new().route("/config", get(show))
}

/// Builds a probe response: 200 or 503, with `reason` as text, or with `detail` if the caller accepts JSON.
pub fn probe(
    headers: &HeaderMap,
    ok: bool,
    reason: &str,
    detail: impl FnOnce() -> serde_json::Value,
) -> Response {
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if accept.is_some_and(|accept| accept.contains("application/json")) {
        let json = [(header::CONTENT_TYPE, "application/json")];
        return (status, json, detail().to_string()).into_response();
    }
    (status, format!("{reason}\n")).into_response()
}
