//! Wraps a client command in a tracing span.

use quorate_base::Clock;
use quorate_model::TraceContext;
use quorate_telemetry::trace::{Span, start};

use super::failure::Failure;

/// Runs `work` in a new trace if a collector is configured.
pub(crate) async fn command(
    name: String,
    work: impl AsyncFnOnce(Option<TraceContext>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let clock = Clock::system();
    let exporter = start("quorate", &std::process::id().to_string()).unwrap_or_else(|error| {
        tracing::warn!("{error}");
        None
    });
    let span = exporter.as_ref().and_then(|_| Span::root(name, clock.now()));
    let began = clock.monotonic();
    let done = work(span.as_ref().map(Span::context)).await;
    if let Some(span) = span {
        let error = done.as_ref().err().map(|failure| format!("exit code {}", failure.exit));
        span.end(clock.monotonic().since(began), error);
    }
    if let Some(exporter) = exporter {
        exporter.stop().await;
    }
    done
}
