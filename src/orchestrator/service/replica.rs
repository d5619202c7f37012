//! The situation of one slot.

use quorate_model::{HealthState, JobVersion, Task};
use quorate_state::pb::{SlotAction, SlotChange};

use super::Context;
use crate::slot::{SlotTasks, is_pinned};

pub(super) struct Replica<'a> {
    pub(super) slot: &'a SlotTasks<'a>,
    /// The newest primary task, live or not.
    pub(super) primary: &'a Task,
    /// The newest canary, start-first successor or copy on another node, live or not.
    pub(super) surge: Option<&'a Task>,
    /// The former primary task whose node went down, while it is still wanted.
    pub(super) displaced: Option<&'a Task>,
    /// Whether the primary or the surge task is ready.
    pub(super) ready: bool,
    /// Whether the primary task's node is being drained.
    pub(super) draining: bool,
    /// Whether the primary task breaks a placement rule.
    pub(super) misplaced: bool,
    /// Whether most nodes cannot reach the primary task's node.
    pub(super) is_cut_off: bool,
    /// Whether the primary task's node is shutting down, and the task need not wait for it.
    pub(super) escapes_shutdown: bool,
    /// What this pass does with it. Boxed, because a large job has a million replicas and changes few.
    pub(super) change: Option<Box<SlotChange>>,
}

/// A change that creates no task.
pub(super) fn change(action: SlotAction, task: &Task) -> SlotChange {
    SlotChange { action: action.into(), task: task.id.0, ..SlotChange::default() }
}

impl<'a> Replica<'a> {
    /// A change that creates a task without backoff.
    pub(super) fn start(&self, action: SlotAction, version: JobVersion) -> SlotChange {
        // A change names the task that it follows, so that a repeated plan has no second effect.
        let predecessor = match self.surge {
            Some(surge) if action == SlotAction::Surge => surge,
            _ => self.primary,
        };
        SlotChange { version: version.0, ..change(action, predecessor) }
    }

    /// Like [`Self::start`], for a primary task that is not to blame: its version stays, and no attempt is used.
    pub(super) fn start_without_blame(&self, context: &Context<'_>, action: SlotAction) -> SlotChange {
        SlotChange { attempt: self.primary.attempt, ..self.start(action, context.same_version(self.primary)) }
    }

    /// The action that this pass has chosen for the slot so far.
    pub(super) fn planned_action(&self) -> Option<SlotAction> {
        self.change.as_ref().map(|change| change.action())
    }

    /// Whether the primary task should leave its node, and can.
    pub(super) fn must_move(&self, context: &Context<'_>) -> bool {
        let should_leave = self.draining || self.misplaced || self.is_cut_off || self.escapes_shutdown;
        should_leave && !is_pinned(context.view, context.spec, self.primary)
    }

    /// The surge task, if it is a canary or a start-first successor.
    pub(super) fn incoming(&self, context: &Context<'_>) -> Option<&'a Task> {
        let surge = self.surge?;
        if context.is_current(self.primary) {
            return None;
        }
        let is_successor = match context.refresh {
            // A canary of the held version is not what a refresh is for.
            Some(_) => surge.version == context.next_version(self.primary),
            None => context.is_current(surge),
        };
        is_successor.then_some(surge)
    }

    /// Whether the primary task should run, but its node is down.
    pub(super) fn is_lost(&self, context: &Context<'_>) -> bool {
        self.primary.is_live() && context.view.is_lost(self.primary)
    }

    /// Whether the slot serves nobody. A lost task is not ready either, but it may be serving.
    pub(super) fn is_idle(&self, context: &Context<'_>) -> bool {
        !self.ready && !self.is_lost(context)
    }

    /// Whether the slot says nothing about a refresh, because it is not affected or was failing before.
    pub(super) fn is_excused(&self, context: &Context<'_>) -> bool {
        let Some(refresh) = context.refresh else { return false };
        let was_failing = || refresh.broken_slots.binary_search(&self.slot.id.0).is_ok();
        context.is_carried_over(self.primary) || was_failing()
    }

    /// Whether the primary task is what the newest version asks for.
    pub(super) fn is_updated(&self, context: &Context<'_>) -> bool {
        context.is_current(self.primary) && !self.misplaced
    }

    /// The task by which the deployment judges the slot.
    pub(super) fn candidate(&self, context: &Context<'_>) -> Option<&'a Task> {
        if self.is_updated(context) {
            Some(self.primary)
        } else if context.refresh.is_some() {
            self.incoming(context)
        } else {
            // This includes the copy of a misplaced task, which `incoming` does not.
            self.surge.filter(|surge| context.is_current(surge))
        }
    }

    pub(super) fn is_healthy(&self, context: &Context<'_>) -> bool {
        self.candidate(context).is_some_and(|task| context.is_healthy(task))
    }

    /// Why the slot counts against the deployment, if it does.
    pub(super) fn failure(&self, context: &Context<'_>) -> Option<Failure<'a>> {
        let deployment = context.deployment?;
        if self.is_excused(context) {
            return None;
        }
        let crashed_in_this_attempt =
            |task: &&Task| context.is_new(task) && task.tracking.crashed.0 > deployment.attempt_revision;
        match self.slot.tasks.iter().copied().find(crashed_in_this_attempt) {
            Some(task) => Some(Failure::Crashed(task)),
            None => {
                let unhealthy = self.unhealthy(context).map(Failure::Unhealthy);
                unhealthy.or_else(|| self.overdue(context).map(Failure::Overdue))
            }
        }
    }

    /// The new task of an update, if its checks have given their verdict. A first deployment and a rollback have nothing
    /// better to go back to, so their tasks get until the deadline.
    fn unhealthy(&self, context: &Context<'_>) -> Option<&'a Task> {
        let can_go_back = !context.is_initial() && !context.is_rollback();
        let task = self.candidate(context).filter(|task| can_go_back && context.is_new(task))?;
        let has_failed =
            task.status.health.as_ref().is_some_and(|health| health.state == HealthState::Unhealthy);
        let is_judged = context.update.checks && context.is_running(task) && !task.status.is_suspended();
        (has_failed && is_judged).then_some(task)
    }

    /// The new task, if it still crashes although the job has had time to find what it needs.
    pub(super) fn crash_loop(&self, context: &Context<'_>) -> Option<&'a Task> {
        let task = self.candidate(context).filter(|task| context.is_new(task))?;
        let streak = task.tracking.crash_streak().filter(|streak| streak.is_loop())?;
        let patience_ends = context.deadlines_from.saturating_add(context.spec.crash_patience());
        // Judging by the time of a crash, not by the clock, lets the attempt after a long backoff take place.
        (streak.at >= patience_ends).then_some(task)
    }

    /// The new task, if it has missed the healthy deadline through its own fault.
    pub(super) fn overdue(&self, context: &Context<'_>) -> Option<&'a Task> {
        let task = self.candidate(context).filter(|task| context.is_new(task) && !context.is_ready(task))?;
        let found_no_node = task.explanation.is_some();
        let is_reachable = task.node.is_some() && !context.view.is_lost(task) && !context.tick.suspects(task);
        let had_its_chance = (found_no_node || is_reachable) && !task.status.unknown;
        let waiting_since = context.readiness_changed(task).max(context.deadlines_from);
        let deadline = waiting_since.saturating_add(context.update.healthy_deadline);
        (had_its_chance && context.reached(deadline)).then_some(task)
    }
}

/// Why a slot counts against the deployment.
#[derive(Clone, Copy)]
pub(super) enum Failure<'a> {
    Crashed(&'a Task),
    CrashLoop(&'a Task),
    Unhealthy(&'a Task),
    Overdue(&'a Task),
}
