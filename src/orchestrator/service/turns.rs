//! The disruption budget that updates and moves share. The state machine checks it again when it applies a step (ADR 0015).

use quorate_base::time::Timestamp;
use quorate_model::{JobSpec, JobVersion, Node, NodeId, Task};
use quorate_state::{
    Neighbors, State,
    pb::{Preparation, SlotAction, SlotChange},
};

use super::{Context, moves, replica::Replica, updates};
use crate::{
    preparation::{self, Successor, Verdict},
    slot::is_pinned,
};

/// What holds up a deployment.
#[derive(Debug, Clone)]
pub(super) struct Obstacle {
    pub(super) reason: String,
    pub(super) kind: ObstacleKind,
}

/// The kinds of obstacles. A later one matters more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ObstacleKind {
    /// It usually passes by itself.
    Wait,
    /// A node is getting ready for a successor.
    Preparing,
    /// A successor fits on no node.
    Unplaceable,
    /// No node could get ready for a successor.
    Unprepared,
}

/// What the turns of a pass leave besides the slots' changes.
#[derive(Default)]
pub(super) struct Taken {
    pub(super) obstacle: Option<Obstacle>,
    /// The attempts to begin.
    pub(super) preparations: Vec<Preparation>,
}

/// Sets the change of each slot whose turn it is.
pub(super) fn take(context: &Context<'_>, replicas: &mut [Replica<'_>]) -> Taken {
    let needs_turn = |replica: &Replica<'_>| {
        !replica.is_updated(context) || replica.draining || replica.is_cut_off || replica.escapes_shutdown
    };
    if !replicas.iter().any(needs_turn) {
        return Taken::default();
    }
    let serving = replicas.iter().filter(|replica| is_serving(context, replica)).count();
    let must_serve = context.desired.saturating_sub(context.update.budget(context.desired));
    let spare = serving.saturating_sub(must_serve as usize);
    let mut turns = Turns { context, spare, obstacle: None, preparations: Vec::new() };
    // Stopping a task cannot be undone, so nothing begins on statuses that may be out of date.
    if !context.confirmed() {
        if context.has_suspects {
            turns.wait("waiting for silent nodes to return or be marked down".to_owned());
        }
        return Taken { obstacle: turns.obstacle, preparations: Vec::new() };
    }
    // Updates go first, because an update takes a slot off its node too.
    if context.starts_successors() {
        updates::take(&mut turns, replicas);
    }
    moves::take(&mut turns, replicas);
    Taken { obstacle: turns.obstacle, preparations: turns.preparations }
}

/// Whether the slot can be relied on. A new task cannot until it is healthy.
fn is_serving(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let is_being_evicted = replica.draining && replica.change.is_some();
    if !replica.ready || is_being_evicted {
        return false;
    }
    let must_prove_itself = context.deployment.is_some() && context.is_new(replica.primary);
    !must_prove_itself || context.is_healthy(replica.primary)
}

/// The budget of one pass.
#[derive(Clone)]
pub(super) struct Turns<'a> {
    pub(super) context: &'a Context<'a>,
    /// How many more ready slots may be stopped.
    spare: usize,
    obstacle: Option<Obstacle>,
    preparations: Vec<Preparation>,
}

impl Turns<'_> {
    /// Whether the budget allows stopping a slot. If not, records that as the reason to wait. A slot that is not ready is free.
    pub(super) fn can_stop(&mut self, replica: &Replica<'_>) -> bool {
        let is_allowed = !replica.ready || self.spare > 0;
        if !is_allowed {
            let desired = self.context.desired;
            let budget = self.context.update.budget(desired);
            self.wait(format!(
                "waiting for replicas to be ready: at most {budget} of {desired} may be unavailable"
            ));
        }
        is_allowed
    }

    /// The change that stops a slot before its successor starts, if the budget allows that.
    pub(super) fn stop_first(&mut self, replica: &Replica<'_>, version: JobVersion) -> Option<SlotChange> {
        if !self.can_stop(replica) {
            return None;
        }
        self.spare -= usize::from(replica.ready);
        Some(replica.start(SlotAction::Replace, version))
    }

    /// Records an obstacle, unless one that matters as much is known.
    fn obstruct(&mut self, kind: ObstacleKind, reason: String) {
        if self.obstacle.as_ref().is_none_or(|known| known.kind < kind) {
            self.obstacle = Some(Obstacle { reason, kind });
        }
    }

    /// Records a reason to wait.
    pub(super) fn wait(&mut self, reason: String) {
        self.obstruct(ObstacleKind::Wait, reason);
    }

    /// Records that a successor fits on no node.
    pub(super) fn no_room(&mut self, reason: String) {
        self.obstruct(ObstacleKind::Unplaceable, reason);
    }

    /// Records that a slot's task keeps running, because its successor could not be prepared for.
    pub(super) fn unprepared(&mut self, replica: &Replica<'_>, why: &str) {
        self.obstruct(
            ObstacleKind::Unprepared,
            format!("task {} keeps running, because {why}", replica.primary.id),
        );
    }

    /// Whether a slot's task needs a prepared node before it is stopped for a task of `version`.
    pub(super) fn needs_preparation(&self, replica: &Replica<'_>, version: JobVersion) -> bool {
        let Context { view, tick, job, .. } = self.context;
        let task = replica.primary;
        let may_serve = task.is_live() && task.is_up() && !view.is_lost(task);
        may_serve && job.specs.get(&version).is_some_and(|spec| preparation::applies(tick, spec))
    }

    /// How far `node` is with its preparation for a slot's next task.
    pub(super) fn preparation(&self, replica: &Replica<'_>, version: JobVersion, node: NodeId) -> Verdict {
        let resumed_ms = self.context.deployment.map_or(0, |deployment| deployment.resumed_ms);
        let successor = Successor { waiting: replica.primary, version, node };
        preparation::check(self.context.view, successor, Timestamp::from_millis(resumed_ms))
    }

    /// Whether a verdict lets the task stop. If not, begins the attempt that is due, or shows the one that runs.
    pub(super) fn is_prepared(&mut self, verdict: Verdict) -> bool {
        match verdict {
            Verdict::Ready => return true,
            Verdict::Begin(attempt) => self.preparations.push(attempt),
            Verdict::Running(Some(activity)) => self.obstruct(ObstacleKind::Preparing, activity),
            Verdict::Running(None) | Verdict::Failed(_) => {}
        }
        false
    }

    /// Whether a ready slot is bound to a node that would not take a successor of `spec`. If so, records that as the obstacle.
    pub(super) fn report_if_stranded(&mut self, replica: &Replica<'_>, spec: &JobSpec) -> bool {
        let view = self.context.view;
        let task = replica.primary;
        let successor_stays = spec.stays_on_node() || view.has_undeclared_data(task);
        let is_bound = replica.ready && successor_stays && is_pinned(view, spec, task);
        if !is_bound {
            return false;
        }
        let Some(node) = view.node_of(task) else { return false };
        let Some(why) = refusal(view, node, task, spec) else { return false };
        let bound = if spec.kind.is_global() { "belongs" } else { "has its volume" };
        self.no_room(format!("task {} {bound} on node {}, which {why}", task.id, node.name));
        true
    }
}

/// Why `node` would not take a successor of `task` that has `spec`.
fn refusal(view: &State, node: &Node, task: &Task, spec: &JobSpec) -> Option<String> {
    if let Some(constraint) = spec.placement.violated_by(node) {
        return Some(format!("does not satisfy {constraint}"));
    }
    if !node.takes_pinned_task(spec.kind.is_global()) {
        return Some("accepts no new tasks".to_owned());
    }
    if !node.facts.can_run(spec) {
        return Some("needs a newer agent".to_owned());
    }
    Neighbors::default().violation(view, task, spec, node).map(|rule| format!("is excluded because {rule}"))
}
