//! Exports spans if a collector is configured and the `otel` feature is enabled.

use std::time::Duration;

use quorate_base::TaskGroup;
use thiserror::Error;

/// The variable that names the collector, `http://HOST:PORT` (OTLP over gRPC). Nothing is exported without it.
const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
/// Timeout for flushing spans at shutdown.
const FLUSH: Duration = Duration::from_secs(2);

/// Why spans are not exported.
#[derive(Debug, Error)]
pub enum ExportError {
    /// The exporter settings are invalid.
    #[error("{ENDPOINT}={endpoint}: cannot export spans: {reason}; expected a collector's http://HOST:PORT")]
    Collector {
        /// As given.
        endpoint: String,
        /// The cause.
        reason: String,
    },
    /// The binary was built without `otel`.
    #[error(
        "{ENDPOINT} is set, but this binary was built without the feature `otel`: unset it, or build with \
         --features otel"
    )]
    NotBuilt,
}

/// Sends spans until it is stopped.
#[derive(Debug)]
pub struct Exporter(pub(super) TaskGroup);

/// Starts exporting spans for `instance` of `service`. `None` if no collector is configured.
///
/// Call it once per process, inside a Tokio runtime. A second exporter receives no spans.
///
/// # Errors
/// [`ExportError`]. The process can continue without tracing.
pub fn start(service: &'static str, instance: &str) -> Result<Option<Exporter>, ExportError> {
    let Some(endpoint) = std::env::var(ENDPOINT).ok().filter(|endpoint| !endpoint.is_empty()) else {
        return Ok(None);
    };
    start_to(&endpoint, service, instance).map(Some)
}

/// [`start`] with a chosen collector, `http://HOST:PORT`.
///
/// # Errors
/// As [`start`].
pub fn start_to(endpoint: &str, service: &'static str, instance: &str) -> Result<Exporter, ExportError> {
    to(endpoint, service, instance)
}

impl Exporter {
    /// Flushes the remaining spans, with a timeout. Call it after all span producers have stopped.
    pub async fn stop(self) {
        self.0.shutdown(FLUSH).await;
    }
}

#[cfg(not(feature = "otel"))]
fn to(_: &str, _: &'static str, _: &str) -> Result<Exporter, ExportError> {
    Err(ExportError::NotBuilt)
}

#[cfg(feature = "otel")]
use super::otlp::to;
