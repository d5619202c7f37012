//! Rate-limited logging of failed calls.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::http::HeaderMap;
use quorate_base::{sync::lock, time::Mono};
use quorate_model::TraceContext;
use quorate_wire::status::{ApiError, Reason};
use tonic::{Code, Status};
use tracing::{debug, enabled, warn};

/// Maximum lines per reason in each [`WINDOW`].
const MAX_LINES: u64 = 10;
const WINDOW: Duration = Duration::from_secs(10);
/// tonic's error when a client cancels before sending its message. It is not a server fault.
const CLIENT_CANCELLED: &str = "Missing request message.";

/// Rate limiter state per reason, shared between clones.
#[derive(Clone, Default)]
pub(super) struct Failures(Arc<Mutex<BTreeMap<Reason, Window>>>);

struct Window {
    since: Mono,
    calls: u64,
}

impl Failures {
    /// Logs the error in the trailers, if any. Internal errors and unknown outcomes are warnings; the rest are
    /// logged at `debug`.
    pub(super) fn log(&self, headers: &HeaderMap, method: &str, trace: Option<TraceContext>, now: Mono) {
        let Some(status) = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok) else {
            return;
        };
        // Avoid decoding the details of frequent errors that will not be logged.
        let severe =
            matches!(status.code(), Code::Internal | Code::Unknown | Code::DataLoss | Code::DeadlineExceeded)
                && status.message() != CLIENT_CANCELLED;
        if !severe && !enabled!(tracing::Level::DEBUG) {
            return;
        }
        let error = ApiError::from_status(&status);
        let Some(left_out) = self.admit(error.reason, now) else { return };
        let left_out = Some(left_out).filter(|count| *count > 0);
        let known = |key: &str| error.metadata.get(key).map(String::as_str);
        let trace_id = trace.map(|context| context.trace_id_text());
        macro_rules! line {
            ($level:ident) => {
                $level!(
                    method,
                    reason = error.reason.as_str(),
                    request_id = known("request_id"),
                    trace_id,
                    job = known("job"),
                    node = known("node"),
                    left_out,
                    error = error.message,
                    "a call failed"
                )
            };
        }
        if severe && matches!(error.reason, Reason::Internal | Reason::CommitTimeout) {
            line!(warn);
        } else {
            line!(debug);
        }
    }

    /// If a line may be logged, returns how many were suppressed since the last one.
    fn admit(&self, reason: Reason, now: Mono) -> Option<u64> {
        let mut windows = lock(&self.0);
        let window = windows.entry(reason).or_insert(Window { since: now, calls: 0 });
        let mut left_out = 0;
        if now.since(window.since) >= WINDOW {
            left_out = window.calls.saturating_sub(MAX_LINES);
            *window = Window { since: now, calls: 0 };
        }
        window.calls += 1;
        (window.calls <= MAX_LINES).then_some(left_out)
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::time::Clock;

    use super::*;

    #[test]
    fn rate_limit_reports_the_suppressed_count() {
        let failures = Failures::default();
        let start = Clock::system().monotonic();
        let lines = (0..1_000).filter_map(|_| failures.admit(Reason::Internal, start)).collect::<Vec<_>>();
        assert_eq!(lines, vec![0; 10]);
        assert_eq!(failures.admit(Reason::CommitTimeout, start), Some(0), "each reason has its own room");
        let later = start.saturating_add(WINDOW);
        assert_eq!(failures.admit(Reason::Internal, later), Some(990));
        assert_eq!(failures.admit(Reason::Internal, later), Some(0));
    }
}
