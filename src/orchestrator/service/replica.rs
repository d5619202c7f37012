//! The situation of one slot.

use std::collections::BTreeMap;

use quorate_model::{JobVersion, NodeId, Task};
use quorate_state::pb::{SlotAction, SlotChange};

use super::Context;
use crate::slot::{SlotTasks, is_pinned};

pub(super) struct Replica<'a> {
    pub(super) slot: &'a SlotTasks<'a>,
    pub(super) primary: &'a Task,
    pub(super) surge: Option<&'a Task>,
    pub(super) displaced: Option<&'a Task>,
    /// Whether the primary or the surge task is ready.
    pub(super) ready: bool,
    /// Whether the primary task's node is being drained.
    pub(super) draining: bool,
    /// Whether the primary task breaks a placement rule.
    pub(super) misplaced: bool,
    /// What this pass does with it. Boxed, because a large job has a million replicas and changes few.
    pub(super) change: Option<Box<SlotChange>>,
}

/// Why a slot counts against the deployment.
#[derive(Clone, Copy)]
pub(super) enum Failure<'a> {
    Crashed(&'a Task),
    CrashLoop(&'a Task),
    Overdue(&'a Task),
}

pub(super) fn survey<'a>(cx: &Context<'_>, slots: &'a [SlotTasks<'a>]) -> Vec<Replica<'a>> {
    let limit = cx.spec.placement.max_per_node;
    let mut copies: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut neighbors = cx.spec.required_rules().next().map(|_| quorate_state::Neighbors::default());
    let replica = |slot: &'a SlotTasks<'a>| {
        let heads = slot.heads();
        let primary = heads.primary;
        let surge = heads.surge;
        let node = cx.view.node_of(primary).filter(|_| primary.is_live());
        let limited = node.filter(|_| limit > 0 && cx.is_current(primary));
        let crowded =
            limited.is_some_and(|node| *copies.entry(node.id).and_modify(|n| *n += 1).or_insert(1) > limit);
        let mut breaks_rule = |node: &quorate_model::Node| {
            let rules = neighbors.as_mut().filter(|_| cx.is_current(primary));
            violates(cx, primary, node)
                || rules.is_some_and(|all| all.must_leave(cx.view, primary, cx.spec, node))
        };
        Replica {
            slot,
            primary,
            surge,
            displaced: heads.displaced,
            ready: cx.is_ready(primary) || surge.is_some_and(|surge| cx.is_ready(surge)),
            draining: node.is_some_and(|node| node.drain.is_some()),
            // A refresh imposes no new rules.
            misplaced: cx.refresh.is_none() && (crowded || node.is_some_and(|node| breaks_rule(node))),
            change: None,
        }
    };
    slots.iter().map(replica).collect()
}

/// Whether the task's node breaks the constraints by which the task was or would be placed.
pub(super) fn breaks_constraint(cx: &Context<'_>, task: &Task) -> bool {
    let placement = cx.view.placement_spec(task).zip(cx.view.node_of(task));
    placement.is_some_and(|(spec, node)| spec.placement.violated_by(node).is_some())
}

fn violates(cx: &Context<'_>, task: &Task, node: &quorate_model::Node) -> bool {
    if cx.is_current(task) {
        cx.spec.placement.violated_by(node).is_some()
    } else {
        breaks_constraint(cx, task)
    }
}

/// A change that creates no task.
pub(super) fn change(action: SlotAction, task: &Task) -> SlotChange {
    SlotChange { action: action.into(), task: task.id.0, ..SlotChange::default() }
}

impl<'a> Replica<'a> {
    /// A change that creates a task without backoff.
    pub(super) fn start(&self, action: SlotAction, version: JobVersion) -> SlotChange {
        let task = self.surge.filter(|_| action == SlotAction::Surge).unwrap_or(self.primary);
        SlotChange { version: version.0, ..change(action, task) }
    }

    /// Whether the primary task should leave its node, and can.
    pub(super) fn must_move(&self, cx: &Context<'_>) -> bool {
        (self.draining || self.misplaced) && !is_pinned(cx.view, cx.spec, self.primary)
    }

    /// The surge task, if it is a canary or a start-first successor.
    pub(super) fn incoming(&self, cx: &Context<'_>) -> Option<&'a Task> {
        let is_successor = |surge: &&Task| match cx.refresh {
            // A canary of the held version is not what a refresh is for.
            Some(_) => surge.version == cx.next_version(self.primary),
            None => cx.is_current(surge),
        };
        self.surge.filter(|surge| !cx.is_current(self.primary) && is_successor(surge))
    }

    /// Whether the primary task should run, but its node is down.
    pub(super) fn is_lost(&self, cx: &Context<'_>) -> bool {
        self.primary.is_live() && cx.view.is_lost(self.primary)
    }

    /// Whether the slot says nothing about a refresh, because it was failing before or is not affected.
    pub(super) fn is_excused(&self, cx: &Context<'_>) -> bool {
        cx.refresh.is_some_and(|refresh| {
            let is_unaffected = cx.is_current(self.primary) && !cx.is_new(self.primary);
            is_unaffected || refresh.broken_slots.binary_search(&self.slot.id.0).is_ok()
        })
    }

    /// Whether the primary task is what the newest version asks for.
    pub(super) fn is_updated(&self, cx: &Context<'_>) -> bool {
        cx.is_current(self.primary) && !self.misplaced
    }

    /// The task by which the deployment judges the slot.
    pub(super) fn candidate(&self, cx: &Context<'_>) -> Option<&'a Task> {
        if self.is_updated(cx) {
            Some(self.primary)
        } else if cx.refresh.is_some() {
            self.incoming(cx)
        } else {
            self.surge.filter(|surge| cx.is_current(surge))
        }
    }

    pub(super) fn is_healthy(&self, cx: &Context<'_>) -> bool {
        self.candidate(cx).is_some_and(|task| cx.is_healthy(task))
    }

    pub(super) fn failure(&self, cx: &Context<'_>) -> Option<Failure<'a>> {
        let since = cx.deployment.filter(|_| !self.is_excused(cx))?.attempt_revision;
        let crashed = self.slot.tasks.iter().find(|t| cx.is_new(t) && t.tracking.crashed.0 > since);
        crashed.copied().map(Failure::Crashed).or_else(|| self.overdue(cx).map(Failure::Overdue))
    }

    /// The new task, if it still crashes although the job has had time to find what it needs.
    pub(super) fn crash_loop(&self, cx: &Context<'_>) -> Option<&'a Task> {
        let task = self.candidate(cx).filter(|task| cx.is_new(task))?;
        let streak = task.tracking.crash_streak().filter(|streak| streak.is_loop())?;
        // Judging by the time of a crash, not by the clock, lets the attempt after a long backoff take place.
        (streak.at >= cx.deadlines_from.saturating_add(cx.spec.crash_patience())).then_some(task)
    }

    /// The new task, if it has missed the healthy deadline through its own fault.
    pub(super) fn overdue(&self, cx: &Context<'_>) -> Option<&'a Task> {
        let task = self.candidate(cx).filter(|task| cx.is_new(task) && !cx.is_ready(task))?;
        let is_reachable = task.node.is_some() && !cx.view.is_lost(task) && !cx.tick.suspects(task);
        let tried = task.explanation.is_some() || is_reachable;
        let due =
            cx.readiness_changed(task).max(cx.deadlines_from).saturating_add(cx.update.healthy_deadline);
        (tried && !task.status.unknown && cx.reached(due)).then_some(task)
    }
}
