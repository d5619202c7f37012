//! The situation of one slot.

use std::collections::BTreeMap;

use quorate_model::{JobVersion, NodeId, Task};
use quorate_state::pb::{SlotAction, SlotChange};

use super::Context;
use crate::slot::{SlotTasks, is_pinned};

pub(super) struct Replica<'a> {
    pub(super) slot: SlotTasks<'a>,
    pub(super) primary: &'a Task,
    pub(super) surge: Option<&'a Task>,
    /// Whether either task is ready.
    pub(super) ready: bool,
    /// Whether the primary task's node is being drained.
    pub(super) draining: bool,
    /// Whether the primary task breaks a placement rule.
    pub(super) misplaced: bool,
    /// What this pass does with it.
    pub(super) change: Option<SlotChange>,
}

/// Why a slot counts against the deployment.
#[derive(Clone, Copy)]
pub(super) enum Failure<'a> {
    Crashed(&'a Task),
    Overdue(&'a Task),
}

pub(super) fn survey<'a>(cx: &Context<'_>, slots: &[SlotTasks<'a>]) -> Vec<Replica<'a>> {
    let limit = cx.spec.placement.max_per_node;
    let mut copies: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut neighbors = cx.spec.required_rules().next().map(|_| quorate_state::Neighbors::default());
    let replica = |slot: &SlotTasks<'a>| {
        let heads = slot.heads();
        let (primary, surge) = (heads.primary, heads.surge);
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
            slot: *slot,
            primary,
            surge,
            ready: cx.is_ready(primary) || surge.is_some_and(|surge| cx.is_ready(surge)),
            draining: node.is_some_and(|node| node.drain.is_some()),
            misplaced: crowded || node.is_some_and(|node| breaks_rule(node)),
            change: None,
        }
    };
    slots.iter().map(replica).collect()
}

pub(super) fn breaks_constraint(cx: &Context<'_>, task: &Task) -> bool {
    cx.view.node_of(task).is_some_and(|node| violates(cx, task, node))
}

fn violates(cx: &Context<'_>, task: &Task, node: &quorate_model::Node) -> bool {
    cx.job.rules_for(task.version).is_some_and(|spec| spec.placement.violated_by(node).is_some())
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
        self.surge.filter(|surge| cx.is_current(surge) && !cx.is_current(self.primary))
    }

    /// Whether the primary task is what the newest version asks for.
    pub(super) fn is_updated(&self, cx: &Context<'_>) -> bool {
        cx.is_current(self.primary) && !self.misplaced
    }

    /// The task by which the deployment judges the slot.
    pub(super) fn candidate(&self, cx: &Context<'_>) -> Option<&'a Task> {
        if self.is_updated(cx) { Some(self.primary) } else { self.surge.filter(|surge| cx.is_current(surge)) }
    }

    pub(super) fn is_healthy(&self, cx: &Context<'_>) -> bool {
        self.candidate(cx).is_some_and(|task| cx.is_ready_for(task, cx.min_healthy))
    }

    pub(super) fn failure(&self, cx: &Context<'_>) -> Option<Failure<'a>> {
        let since = cx.deployment?.attempt_revision;
        let crashed = self.slot.tasks.iter().find(|t| cx.is_new(t) && t.tracking.crashed.0 > since);
        crashed.copied().map(Failure::Crashed).or_else(|| self.overdue(cx).map(Failure::Overdue))
    }

    /// The new task, if it has missed the healthy deadline through its own fault.
    pub(super) fn overdue(&self, cx: &Context<'_>) -> Option<&'a Task> {
        let task = self.candidate(cx).filter(|task| cx.is_new(task) && !cx.is_ready(task))?;
        let tried = task.explanation.is_some() || (task.node.is_some() && !cx.view.is_lost(task));
        let due =
            cx.readiness_changed(task).max(cx.deadlines_from).saturating_add(cx.update.healthy_deadline);
        (tried && !task.status.unknown && cx.reached(due)).then_some(task)
    }
}
