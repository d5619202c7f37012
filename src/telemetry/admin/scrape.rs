//! The route that Prometheus scrapes.

use axum::Router;
use axum::http::header;
use axum::routing::get;
use quorate_base::TaskGroup;

use super::logs;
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
