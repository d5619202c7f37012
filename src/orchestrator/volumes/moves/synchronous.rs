//! What differs for a move onto a synchronous disk.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Task, TaskState, fencing::BRIEF_DELAY};
use quorate_state::{
    State,
    pb::TransferStepKind as Step,
    volume::{self, VolumeTransfer, disks, groups::Group, moves},
};

use super::{Next, borrowed, fail, give_way, phase_began, when_copied};
use crate::volumes::{Moment, standby::synchronous::shortfall};

/// How long the primary may take to unmount, beyond the grace periods of the tasks.
const RELEASE_PATIENCE: Duration = Duration::from_secs(30);

/// A conversion leaves a task alone for this long. A database that is stopped while it initializes its data may never start.
pub(crate) const FIRST_MINUTE: Duration = Duration::from_secs(60);

/// Replaces the passes of a move to the group's own standby, which only swaps the roles of two disks.
pub(super) fn instead_of(next: Next, view: &State, transfer: &VolumeTransfer, at: Moment) -> Next {
    let Some(pair) = moves::destination_pair(view, transfer) else { return next };
    if borrowed(view, transfer).is_none() {
        let error = &pair.primary().error;
        let has_failed = !error.is_empty() && matches!(next, Next::Copy | Next::Wait(_));
        return if has_failed { fail(format!("node {}: {error}", transfer.node)) } else { next };
    }
    match (next, shortfall(pair)) {
        (Next::Copy, _) => when_copied(view, transfer),
        (Next::Finish, Some(why)) => give_way(transfer, format!("the standby copy {why}")),
        (Next::Finish, None) if pair.is_released => Next::Step(Step::Switch, String::new()),
        (Next::Finish, None) if is_overdue(view, transfer, at) => fail(format!(
            "node {} cannot unmount the volumes: stop what uses them there",
            transfer.source_node
        )),
        (Next::Finish, None) => Next::Wait("unmounting the volumes".to_owned()),
        (other, _) => other,
    }
}

fn is_overdue(view: &State, transfer: &VolumeTransfer, at: Moment) -> bool {
    let group = volume::transfers::group(view, transfer);
    let specs = group.jobs.iter().filter_map(|job| job.spec());
    let grace = specs.flat_map(|spec| spec.containers.values()).map(|one| one.stop.grace).max();
    at.now.since(phase_began(transfer, at)) >= RELEASE_PATIENCE.saturating_add(grace.unwrap_or_default())
}

/// Why the tasks must not stop yet. The standby of a new disk is not awaited while it cannot catch up, because it is replaced
/// only after the move.
pub(super) fn awaited_standby(view: &State, transfer: &VolumeTransfer) -> Option<String> {
    let pair = moves::destination_pair(view, transfer)?;
    let standby = pair.standby.as_ref()?;
    let can_catch_up = volume::is_ready(view, &standby.node) && standby.error.is_empty();
    let is_awaited = can_catch_up || borrowed(view, transfer).is_some();
    shortfall(pair).filter(|_| is_awaited).map(|why| format!("waiting, because the standby copy {why}"))
}

/// Why a move must not begin to copy yet, which would soon lead to a stop of its tasks.
pub(super) fn awaited_calm(
    view: &State,
    transfer: &VolumeTransfer,
    group: &Group<'_>,
    at: Moment,
) -> Option<String> {
    // Only the promoted node knows until when the former primary can be reached.
    let fence = 2 * view.settings().node_lease.saturating_add(BRIEF_DELAY);
    let mut promotions = group.volumes.iter().filter_map(|record| record.promotion.as_ref());
    if disks::is_used_by(group)
        && promotions.any(|one| at.now.since(Timestamp::from_millis(one.time_ms)) < fence)
    {
        return Some("waiting for the failover to end".to_owned());
    }
    let is_starting = |task: &&Task| {
        let is_young = at.now.since(task.tracking.running_changed) < FIRST_MINUTE;
        let has_failed_before = task.attempt > 0 || task.status.restarts > 0;
        task.is_live() && (task.status.state < TaskState::Running || (is_young && !has_failed_before))
    };
    let starting =
        group.placed_tasks(view).into_iter().find(is_starting).filter(|_| transfer.is_conversion())?;
    Some(format!("waiting until task {} has run for a minute", starting.id))
}
