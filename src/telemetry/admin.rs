//! Admin HTTP routes shared by all daemons: `/metrics`, `/config`, `/log-level`, `/logs` and probe responses.

mod access;
mod logs;
mod server;

use axum::Router;
use axum::handler::Handler;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use quorate_base::TaskGroup;

pub use self::access::{Exposure, call, expose, foreign_host};
pub use self::server::serve;
use crate::logging::LogHandle;
use crate::metrics::Metric;
use crate::process::Process;
use crate::recorder;

/// Builds the metrics route, and the log routes if `log` is given. Before each scrape, `measure` updates on-demand
/// gauges and returns the metrics to hide.
pub fn routes(
    metrics: recorder::Handle,
    process: Process,
    log: Option<LogHandle>,
    group: &TaskGroup,
    measure: impl Fn() -> &'static [Metric] + Clone + Send + Sync + 'static,
) -> Router {
    let export = move || async move {
        process.measure();
        let hidden = measure();
        let text = if hidden.is_empty() { metrics.render() } else { metrics.render_without(hidden) };
        ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text)
    };
    let logs = log.map_or_else(Router::new, |log| logs::routes(log, group));
    Router::new().route("/metrics", get(export)).merge(logs)
}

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
