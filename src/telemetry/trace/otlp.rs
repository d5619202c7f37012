//! OTLP over gRPC.

use std::convert::Infallible;
use std::time::{Duration, UNIX_EPOCH};

use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks};
use quorate_base::{TaskGroup, TaskKind};
use tokio::sync::mpsc;

use super::{EXPORTED, Ended, ExportError, Exporter, Kind};
use crate::logging::log_task_failure;
use crate::metrics;

/// Queue capacity. Further spans are dropped and counted.
const QUEUE: usize = 4096;
/// Spans in one message.
const BATCH: usize = 512;
/// How long to wait for a batch to fill.
const LINGER: Duration = Duration::from_millis(200);
/// Timeout of an export request.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn to(endpoint: &str, service: &'static str, instance: &str) -> Result<Exporter, ExportError> {
    let refused = |reason: String| ExportError::Collector { endpoint: endpoint.to_owned(), reason };
    // Headers come from the environment, too: OTEL_EXPORTER_OTLP_HEADERS.
    let built =
        SpanExporter::builder().with_tonic().with_endpoint(endpoint).with_timeout(EXPORT_TIMEOUT).build();
    let mut exporter = built.map_err(|error| refused(error.to_string()))?;
    let names = [KeyValue::new("service.instance.id", instance.to_owned())];
    exporter
        .set_resource(&Resource::builder_empty().with_service_name(service).with_attributes(names).build());
    let (queue, ended) = mpsc::channel(QUEUE);
    // An earlier exporter keeps its queue.
    let _second = EXPORTED.set(queue);
    let group = TaskGroup::new("spans", log_task_failure);
    let stop = group.clone();
    group.spawn(TaskKind::best_effort("span exporter").drains(), async move {
        send(&exporter, Queue { ended, sending: 0 }, &stop).await;
        Ok::<_, Infallible>(())
    });
    tracing::info!(endpoint, "exporting spans");
    Ok(Exporter(group))
}

/// Queued and in-flight spans. Any left on drop are counted as failed.
struct Queue {
    ended: mpsc::Receiver<Ended>,
    sending: u64,
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.ended.close();
        let mut lost = self.sending;
        while self.ended.try_recv().is_ok() {
            lost += 1;
        }
        if lost > 0 {
            metrics::trace_spans("failed", lost);
        }
    }
}

/// Exports batches until cancelled, then drains the queue unless an export fails.
async fn send(exporter: &SpanExporter, mut queue: Queue, stop: &TaskGroup) {
    let mut reachable = true;
    loop {
        let mut batch = Vec::new();
        tokio::select! {
            biased;
            count = queue.ended.recv_many(&mut batch, BATCH) => if count == 0 { return },
            () = stop.cancelled() => return,
        }
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep(LINGER) => {}
        }
        while batch.len() < BATCH
            && let Ok(more) = queue.ended.try_recv()
        {
            batch.push(more);
        }
        queue.sending = batch.len() as u64;
        let sent = exporter.export(batch.into_iter().map(data).collect()).await;
        let count = std::mem::take(&mut queue.sending);
        metrics::trace_spans(if sent.is_ok() { "exported" } else { "failed" }, count);
        if reachable && let Err(error) = &sent {
            tracing::warn!(%error, "cannot export spans; dropping them until the collector recovers");
        }
        reachable = sent.is_ok();
        if !reachable && stop.is_cancelled() {
            return;
        }
    }
}

fn data(ended: Ended) -> SpanData {
    let Ended { span, took, error } = ended;
    let start_time = UNIX_EPOCH + Duration::from_millis(span.start.as_millis());
    let trace = TraceId::from_bytes(span.context.trace_id);
    let id = SpanId::from_bytes(span.context.span_id);
    let flags = TraceFlags::new(span.context.flags);
    let fields = span.fields.into_iter().map(|(name, value)| KeyValue::new(name, value));
    SpanData {
        span_context: SpanContext::new(trace, id, flags, false, TraceState::default()),
        parent_span_id: span.parent.map_or(SpanId::INVALID, SpanId::from_bytes),
        parent_span_is_remote: span.kind == Kind::Server,
        span_kind: match span.kind {
            Kind::Server => SpanKind::Server,
            Kind::Client => SpanKind::Client,
            Kind::Internal => SpanKind::Internal,
        },
        name: span.name.into(),
        start_time,
        end_time: start_time + took,
        attributes: fields.collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: error.map_or(Status::Unset, Status::error),
        instrumentation_scope: InstrumentationScope::builder("quorate").build(),
    }
}
