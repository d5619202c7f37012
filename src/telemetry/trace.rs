//! Distributed tracing.
//!
//! Spans are created explicitly at a few points, so an unsampled request or a process without an exporter pays one
//! comparison per point. A [`TraceContext`] links them through calls, log entries, jobs and assignments.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use quorate_base::Rng;
use quorate_base::sync::lock;
use quorate_base::time::Timestamp;
use quorate_model::TraceContext;
use tokio::sync::mpsc;

use crate::metrics;

mod export;
#[cfg(feature = "otel")]
mod otlp;

pub use export::{ExportError, Exporter, start, start_to};

/// The metadata that carries a trace context (W3C Trace Context).
pub const TRACEPARENT: &str = "traceparent";

/// The queue of finished spans. Unset without an exporter.
static EXPORTED: OnceLock<mpsc::Sender<Ended>> = OnceLock::new();

tokio::task_local! {
    static CURRENT: Option<TraceContext>;
}

/// Runs `work` with `context` as [`current`]. Spawned tasks do not inherit it.
pub async fn within<F: Future>(context: Option<TraceContext>, work: F) -> F::Output {
    CURRENT.scope(context, work).await
}

/// The trace context of the running task.
#[must_use]
pub fn current() -> Option<TraceContext> {
    CURRENT.try_with(|context| *context).ok().flatten()
}

/// The OpenTelemetry span kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Serves a call.
    Server,
    /// Makes calls.
    Client,
    /// A part of a process's work.
    Internal,
}

/// An open span.
#[derive(Debug)]
#[cfg_attr(not(feature = "otel"), expect(dead_code, reason = "only the exporter reads it"))]
pub struct Span {
    context: TraceContext,
    parent: Option<[u8; 8]>,
    name: String,
    kind: Kind,
    start: Timestamp,
    fields: Vec<(&'static str, String)>,
}

/// A finished span.
#[derive(Debug)]
#[cfg_attr(not(feature = "otel"), expect(dead_code, reason = "only the exporter reads it"))]
struct Ended {
    span: Span,
    took: Duration,
    error: Option<String>,
}

impl Span {
    /// Starts a child of `parent`. `None` if the trace is not sampled or there is no exporter.
    #[must_use]
    pub fn begin(name: impl Into<String>, parent: Option<TraceContext>, start: Timestamp) -> Option<Self> {
        let parent = parent.filter(|parent| parent.is_sampled() && is_on())?;
        let context = TraceContext { span_id: random(), ..parent };
        let kind = Kind::Internal;
        Some(Self {
            context,
            parent: Some(parent.span_id),
            name: name.into(),
            kind,
            start,
            fields: Vec::new(),
        })
    }

    /// Begins a trace. `None` without an exporter.
    #[must_use]
    pub fn root(name: impl Into<String>, start: Timestamp) -> Option<Self> {
        let context = TraceContext { trace_id: random(), span_id: random(), flags: 1 };
        let name = name.into();
        let kind = Kind::Client;
        let fields = Vec::new();
        is_on().then_some(Self { context, parent: None, name, kind, start, fields })
    }

    /// The context for child spans.
    #[must_use]
    pub fn context(&self) -> TraceContext {
        self.context
    }

    /// Sets the span kind.
    #[must_use]
    pub fn of_kind(self, kind: Kind) -> Self {
        Self { kind, ..self }
    }

    /// Adds an attribute. Use OpenTelemetry's name if there is one.
    #[must_use]
    pub fn with(mut self, field: &'static str, value: impl ToString) -> Self {
        self.fields.push((field, value.to_string()));
        self
    }

    /// Finishes the span with duration `took` and an optional error. If the queue is full, the span is dropped and
    /// counted.
    pub fn end(self, took: Duration, error: Option<String>) {
        let Some(queue) = EXPORTED.get() else { return };
        if queue.try_send(Ended { span: self, took, error }).is_err() {
            metrics::trace_spans("dropped", 1);
        }
    }
}

/// Whether an exporter was started.
fn is_on() -> bool {
    EXPORTED.get().is_some()
}

/// Generates a trace or span ID. Zero is invalid.
fn random<const N: usize>() -> [u8; N] {
    static RNG: OnceLock<Mutex<Rng>> = OnceLock::new();
    let mut rng = lock(RNG.get_or_init(|| Mutex::new(Rng::from_entropy())));
    loop {
        let bytes = rng.bytes();
        if bytes != [0; N] {
            return bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT: TraceContext = TraceContext { trace_id: [1; 16], span_id: [2; 8], flags: 1 };

    #[tokio::test]
    async fn the_context_is_that_of_the_task_and_of_nobody_else() {
        assert_eq!(current(), None);
        within(Some(PARENT), async {
            assert_eq!(current(), Some(PARENT));
            within(None, async { assert_eq!(current(), None) }).await;
            tokio::task::yield_now().await;
            assert_eq!(current(), Some(PARENT));
        })
        .await;
        assert_eq!(current(), None);
    }

    #[test]
    fn without_an_exporter_nothing_begins() {
        assert!(Span::begin("a", Some(PARENT), Timestamp::EPOCH).is_none());
        assert!(Span::root("a", Timestamp::EPOCH).is_none());
    }
}
