//! Paces the removal of a global job's tasks from the nodes that its new constraints exclude.

use quorate_base::time::Timestamp;

use super::{Context, assess, replica::Replica};
use crate::slot::SlotTasks;

/// The `leaving` slots to close now. They go last, so that an update that fails has taken nothing away, and in batches, so that
/// an operator can still pause a mistake.
pub(super) fn due<'a, 'b>(
    cx: &Context<'_>,
    replicas: &[Replica<'_>],
    leaving: &'b [SlotTasks<'a>],
) -> &'b [SlotTasks<'a>] {
    let Some(deployment) = cx.deployment.filter(|_| !leaving.is_empty()) else { return &[] };
    let Some(recorded) = &deployment.progress else { return &[] };
    let advances = cx.advances() && cx.is_promoted() && cx.refresh.is_none() && cx.confirmed();
    let rest_is_updated = cx.desired > 0 && assess::all_replicas_done(cx, replicas, recorded);
    // The deployment records the time of a batch together with the new count.
    let last_batch_is_recorded = recorded.leaving as usize == leaving.len();
    let progressed = Timestamp::from_millis(deployment.progressed_ms).max(cx.deadlines_from);
    let next_batch = progressed.saturating_add(cx.min_healthy + cx.update.delay);
    if !(advances && rest_is_updated && last_batch_is_recorded && cx.reached(next_batch)) {
        return &[];
    }
    let batch = cx.update.budget(cx.desired.saturating_add(recorded.leaving)) as usize;
    &leaving[..batch.min(leaving.len())]
}
