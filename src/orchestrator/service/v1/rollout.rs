//! Rollout progress. Old tasks are replaced a fraction at a time, stopping each before starting its successor.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Job, Task, TaskId};
use quorate_state::State;

use crate::{
    restart::Next,
    slot::{SlotTasks, is_current, is_lost},
};

/// How many slots a rollout may leave unavailable.
pub(crate) fn budget(replicas: u32) -> usize {
    (replicas / 4).max(1) as usize
}

/// How long a replacement must run before its slot counts as updated. This catches versions that crash at startup.
pub(crate) const MIN_UP: Duration = Duration::from_secs(2);

/// The unavailable slots that a rollout is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Unavailable {
    /// How many.
    pub(crate) slots: usize,
    /// When the first of them reaches the minimum uptime.
    pub(crate) settles_at: Option<Timestamp>,
}

/// What the rollout has done to a slot's availability.
enum SlotStatus {
    /// It could have a running task, but has none.
    Unavailable,
    /// Running, and reaches the minimum uptime at this time.
    Fresh(Timestamp),
    /// It had no node before the rollout, and runs now.
    Gained,
    /// It is as available as it was.
    Unchanged,
}

impl SlotStatus {
    fn unavailable_if(condition: bool) -> Self {
        if condition { Self::Unavailable } else { Self::Unchanged }
    }
}

/// Evaluates a job's rollout at a point in time.
pub(crate) struct RolloutProgress<'a> {
    pub(crate) view: &'a State,
    pub(crate) job: &'a Job,
    pub(crate) now: Timestamp,
}

impl RolloutProgress<'_> {
    /// Counts the slots that could have a running task but do not.
    ///
    /// A slot whose new task fails stays unavailable, so a broken version halts its rollout while the old tasks
    /// keep serving. A slot that was unplaced before the rollout does not count. If it takes over another slot's
    /// node, it offsets that slot.
    pub(crate) fn unavailable<'b>(
        &self,
        slots: impl Iterator<Item = (&'b SlotTasks<'b>, Option<Next>)>,
    ) -> Unavailable {
        let mut lost = 0_usize;
        let mut gained = 0;
        let mut settles_at = None::<Timestamp>;
        for (slot, next) in slots {
            match self.slot_status(slot, next) {
                SlotStatus::Unavailable => lost += 1,
                SlotStatus::Fresh(until) => {
                    lost += 1;
                    settles_at = Some(settles_at.map_or(until, |known| known.min(until)));
                }
                SlotStatus::Gained => gained += 1,
                SlotStatus::Unchanged => {}
            }
        }
        Unavailable { slots: lost.saturating_sub(gained), settles_at }
    }

    fn slot_status(&self, slot: &SlotTasks<'_>, next: Option<Next>) -> SlotStatus {
        let Some(live) = slot.live() else {
            return match next {
                Some(Next::Wait) => SlotStatus::Unavailable,
                Some(Next::Start(_)) => SlotStatus::unavailable_if(slot.newest.node.is_some()),
                Some(Next::GivenUp) | None => {
                    SlotStatus::unavailable_if(slot.newest.status.state.is_failure())
                }
            };
        };
        if is_lost(self.view, live) {
            return SlotStatus::Unavailable;
        }
        let is_up = live.is_up();
        let is_starting = !is_up && live.node.is_some();
        if !is_current(self.job, live) {
            return SlotStatus::unavailable_if(is_starting);
        }
        if let Some(until) = self.fresh_until(live) {
            return SlotStatus::Fresh(until);
        }
        let Some(predecessor) = slot.predecessor() else { return SlotStatus::unavailable_if(is_starting) };
        let was_placed = predecessor.node.is_some();
        if was_placed {
            SlotStatus::unavailable_if(!is_up)
        } else if live.node.is_none() {
            SlotStatus::Unchanged
        } else if is_up && !is_current(self.job, predecessor) {
            SlotStatus::Gained
        } else {
            SlotStatus::unavailable_if(!is_up)
        }
    }

    /// When a running task reaches the minimum uptime, if it has not yet. A start time too far in the future
    /// indicates clock skew and is ignored.
    fn fresh_until(&self, task: &Task) -> Option<Timestamp> {
        let since = task.status.running_since.filter(|_| task.is_up())?;
        let until = since.saturating_add(MIN_UP);
        let is_clock_skew = since.since(self.now) > MIN_UP;
        (until > self.now && !is_clock_skew).then_some(until)
    }
}

/// The outdated tasks to stop now, given the number of unavailable slots.
pub(crate) fn stop_next(stale: &[TaskId], unavailable: usize, replicas: u32) -> &[TaskId] {
    let room = budget(replicas).saturating_sub(unavailable);
    &stale[..room.min(stale.len())]
}
