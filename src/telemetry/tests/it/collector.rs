//! Span export to an unreachable collector.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_base::test_util::ReservedPort;
use quorate_model::TraceContext;
use quorate_telemetry::recorder;
use quorate_telemetry::trace::{Span, start_to};

#[tokio::test]
async fn a_dead_collector_costs_spans_that_are_counted_and_nothing_waits_for_it() {
    let metrics = recorder::install().unwrap();
    let shows = |line: &str| {
        let text = metrics.render();
        assert!(text.contains(&format!("\nquorate_trace_spans_total{line}\n")), "{line} is not in {text}");
    };
    let refused = start_to("no address", "test", "t1").unwrap_err().to_string();
    assert!(refused.starts_with("OTEL_EXPORTER_OTLP_ENDPOINT=no address: cannot export spans"), "{refused}");

    // The port refuses connections.
    let gone = ReservedPort::new().unwrap();
    let exporter = start_to(&format!("http://{}", gone.addr()), "test", "t1").unwrap();
    let parent = TraceContext { trace_id: [1; 16], span_id: [2; 8], flags: 1 };
    let unsampled = TraceContext { flags: 0, ..parent };
    assert!(Span::begin("part", Some(unsampled), Timestamp::EPOCH).is_none());
    // The runtime is single-threaded, so the exporter cannot run during this loop.
    for _ in 0..10_000 {
        let span = Span::begin("part", Some(parent), Timestamp::EPOCH).unwrap();
        assert_ne!(span.context().span_id, parent.span_id);
        span.end(Duration::ZERO, None);
    }
    shows("{result=\"dropped\"} 5904");
    exporter.stop().await;
    shows("{result=\"failed\"} 4096");
}
