//! Trace spans for assignments.

use quorate_base::time::Clock;
use quorate_model::{Name, TaskId, TaskState, TraceContext};
use quorate_state::State;
use quorate_telemetry::trace::Span;
use quorate_wire::agent::Assignment;

/// Records a span for each new task, from its placement until it is sent to the agent.
pub(super) fn record_dispatch(view: &State, node: &Name, clock: &Clock, assignments: &[Assignment]) {
    for assignment in assignments.iter().filter(|one| !one.traceparent.is_empty() && !one.spec_follows) {
        let Some(task) = view.task(TaskId(assignment.task_id)) else { continue };
        let since = task.status.at;
        // In any other state, the agent has already received it.
        if task.status.state == TaskState::Assigned
            && let Some(span) = Span::begin("dispatch", TraceContext::parse(&assignment.traceparent), since)
        {
            span.with("quorate.node", node).with("quorate.task", task.id).end(clock.now().since(since), None);
        }
    }
}
