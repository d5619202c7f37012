//! Paces the removal of a global job's tasks from the nodes that its new constraints exclude.

use quorate_state::pb::SlotChange;

use super::{Context, progress::all_replicas_done, repair, replica::Replica, scale, surge, survey::survey};
use crate::slot::SlotTasks;

/// The changes to the `leaving` slots.
pub(super) fn changes(
    context: &Context<'_>,
    replicas: &[Replica<'_>],
    leaving: &[SlotTasks<'_>],
) -> Vec<SlotChange> {
    let closing = due(context, replicas, leaving);
    let waiting = survey(context, &leaving[closing.len()..]);
    // A canary on an excluded node can never take over, and another slot gets one in its place.
    let discard_surge = |replica: &Replica<'_>| {
        let task = replica.surge?;
        repair::carry_out(context, surge::discard(context, replica, task), task)
    };
    let mut changes = scale::close(closing);
    changes.extend(waiting.iter().filter_map(discard_surge));
    changes
}

/// The first `leaving` slots, which are closed now. They go last, so that an update that fails has taken nothing away, and in
/// batches, so that an operator can still pause a mistake.
fn due<'a, 'b>(
    context: &Context<'_>,
    replicas: &[Replica<'_>],
    leaving: &'b [SlotTasks<'a>],
) -> &'b [SlotTasks<'a>] {
    if leaving.is_empty() {
        return &[];
    }
    let Some(deployment) = context.deployment else { return &[] };
    let Some(recorded) = &deployment.progress else { return &[] };

    let may_proceed = context.spreads_newest_version() && context.confirmed();
    // Constraints that leave no node remove nothing: they fail the deployment.
    let rest_is_updated = context.desired > 0 && all_replicas_done(context, replicas, recorded);
    // The deployment records the time of a batch together with the new count.
    let last_batch_is_recorded = recorded.leaving as usize == leaving.len();
    let pause = context.min_healthy + context.update.delay;
    let next_batch = context.progressed_at(deployment).saturating_add(pause);
    let is_due = may_proceed && rest_is_updated && last_batch_is_recorded && context.reached(next_batch);
    if !is_due {
        return &[];
    }

    let all_slots = context.desired.saturating_add(recorded.leaving);
    let batch = context.update.budget(all_slots) as usize;
    &leaving[..batch.min(leaving.len())]
}
