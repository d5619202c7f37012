//! Metrics and spans for task startup.

use quorate_base::{Clock, Mono};
use quorate_model::{TaskId, TaskState, TraceContext};
use quorate_telemetry::{metrics, trace::Span};

/// The start of one task, from its assignment until it runs or ends.
#[derive(Debug)]
pub(crate) struct Start {
    clock: Clock,
    taken: Mono,
    span: Option<Span>,
}

/// A runtime operation in progress.
#[derive(Debug)]
pub(crate) struct Operation {
    began: Mono,
    span: Option<Span>,
}

impl Start {
    /// Starts timing a newly accepted task.
    pub(crate) fn new(clock: Clock, task: TaskId, node: &str, trace: Option<TraceContext>) -> Self {
        let taken = clock.monotonic();
        let now = clock.now();
        let span = Span::begin("agent.start", trace, now);
        let span = span.map(|span| span.with("quorate.node", node).with("quorate.task", task));
        Self { clock, taken, span }
    }

    /// Starts timing a runtime operation.
    pub(crate) fn begin(&self, name: &'static str) -> Operation {
        let span = Span::begin(name, self.span.as_ref().map(Span::context), self.clock.now());
        Operation { began: self.clock.monotonic(), span }
    }

    /// Finishes an operation. On success, records that the task reached `phase`.
    pub(crate) fn end(&self, operation: Operation, phase: &str, error: Option<String>) {
        let now = self.clock.monotonic();
        if error.is_none() {
            metrics::agent_task_start_duration(phase, now.since(self.taken));
        }
        if let Some(span) = operation.span {
            span.end(now.since(operation.began), error);
        }
    }

    /// Finishes when the task is running or terminal.
    pub(crate) fn over(self, state: TaskState, reason: &str) {
        let took = self.clock.monotonic().since(self.taken);
        let runs = state == TaskState::Running;
        if runs {
            metrics::agent_task_start_duration("running", took);
        }
        if let Some(span) = self.span {
            span.end(took, (!runs).then(|| format!("{state}: {reason}")));
        }
    }
}
