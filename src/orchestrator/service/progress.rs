//! Counts how far a deployment has come.

use quorate_model::{Task, TaskState, explain::abbreviate};
use quorate_state::pb::{DeploymentProgress, SlotAction};

use super::{
    Context,
    replica::Replica,
    scale::Roster,
    turns::{Obstacle, ObstacleKind},
    updates,
};

pub(super) fn count(
    context: &Context<'_>,
    replicas: &[Replica<'_>],
    roster: &Roster<'_>,
    obstacle: Option<Obstacle>,
) -> DeploymentProgress {
    let mut progress = DeploymentProgress {
        desired: context.desired,
        canaries: u32::try_from(updates::canaries(context, replicas)).unwrap_or(u32::MAX),
        leaving: u32::try_from(roster.leaving.len()).unwrap_or(u32::MAX),
        ..DeploymentProgress::default()
    };
    if context.awaits_dependency() {
        progress.blocked = true;
        progress.waiting = format!("waiting for {}", abbreviate(&context.unmet_dependencies));
    } else if let Some(obstacle) = obstacle {
        progress.unplaceable = obstacle.kind == ObstacleKind::Unplaceable;
        progress.waiting = obstacle.reason;
    }
    for replica in replicas {
        let runs_new_version = replica.candidate(context).is_some_and(|task| context.is_running(task));
        let is_healthy = replica.is_healthy(context);
        let is_canary = !context.is_promoted() && replica.incoming(context).is_some();
        progress.updated += u32::from(runs_new_version);
        progress.healthy += u32::from(is_healthy);
        progress.healthy_canaries += u32::from(is_healthy && is_canary);
        progress.failed += u32::from(replica.failure(context).is_some());
    }
    progress.failed += overdue_deferred(context, replicas);
    progress
}

/// Whether every replica exists and is updated, and is healthy or need not be.
pub(super) fn all_replicas_done(
    context: &Context<'_>,
    replicas: &[Replica<'_>],
    progress: &DeploymentProgress,
) -> bool {
    let tolerates_failures =
        progress.healthy > 0 && context.update.tolerates(progress.failed, context.desired);
    let tolerated_missing = if tolerates_failures { overdue_deferred(context, replicas) } else { 0 };
    let has_all_replicas = replicas.len() + tolerated_missing as usize == context.desired as usize;

    let restarts_after_success = context.spec.restart.covers(false);
    let may_exit = context.tolerates_crashes() && !restarts_after_success;
    let is_done = |replica: &Replica<'_>| {
        if !replica.is_updated(context) {
            return false;
        }
        // A run from before a stop does not count: ending the deployment would cancel its replacement.
        let runs_again = replica.planned_action() == Some(SlotAction::Refill);
        let has_exited = may_exit && replica.primary.status.state == TaskState::Complete && !runs_again;
        let is_tolerated = || tolerates_failures && replica.failure(context).is_some();
        replica.is_healthy(context) || replica.is_excused(context) || has_exited || is_tolerated()
    };
    has_all_replicas && replicas.iter().all(is_done)
}

/// The replicas without a task, once the pending task that stands for them has missed its deadline.
fn overdue_deferred(context: &Context<'_>, replicas: &[Replica<'_>]) -> u32 {
    let deferred = context.desired.saturating_sub(u32::try_from(replicas.len()).unwrap_or(u32::MAX));
    if deferred == 0 || !context.spec.kind.defers_replicas() {
        return 0;
    }
    let found_no_room = |replica: &Replica<'_>| replica.overdue(context).is_some_and(Task::is_unplaced);
    if replicas.iter().any(found_no_room) { deferred } else { 0 }
}
