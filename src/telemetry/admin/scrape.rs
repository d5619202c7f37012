//! The route that Prometheus scrapes.

use std::sync::Arc;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use quorate_base::TaskGroup;
use quorate_base::tasks::compute;
use tokio::sync::Mutex;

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
    // A scrape may read every task, so it runs off the async workers, and one at a time.
    let turn = Arc::new(Mutex::new(()));
    let export = move || async move {
        let turn = turn.lock_owned().await;
        let rendered = compute(move || {
            let _turn = turn;
            process.measure();
            let hidden = measure();
            if hidden.is_empty() { metrics.render() } else { metrics.render_without(hidden) }
        });
        match rendered.await {
            Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response(),
            Err(error) => {
                (StatusCode::INTERNAL_SERVER_ERROR, format!("cannot collect the metrics: {error}\n"))
                    .into_response()
            }
        }
    };
    let logs = log.map_or_else(Router::new, |log| logs::routes(log, group));
    Router::new().route("/metrics", get(export)).merge(logs)
}
