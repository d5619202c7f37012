//! The disruption budget that updates and moves share. The state machine checks it again when it applies a step (ADR 0015).

use quorate_model::{JobSpec, JobVersion, Node, Task};
use quorate_state::{
    Neighbors, State,
    pb::{SlotAction, SlotChange},
};

use super::{Context, moves, replica::Replica, updates};
use crate::slot::is_pinned;

/// What holds up a deployment.
#[derive(Debug, Clone)]
pub(super) struct Obstacle {
    pub(super) reason: String,
    /// Whether a successor fits on no node. Other obstacles usually pass by themselves.
    pub(super) unplaceable: bool,
}

/// Sets the change of each slot whose turn it is. Returns what holds up the deployment, if anything does.
pub(super) fn take(context: &Context<'_>, replicas: &mut [Replica<'_>]) -> Option<Obstacle> {
    let needs_turn = |replica: &Replica<'_>| !replica.is_updated(context) || replica.draining;
    if !replicas.iter().any(needs_turn) {
        return None;
    }
    let serving = replicas.iter().filter(|replica| is_serving(context, replica)).count();
    let must_serve = context.desired.saturating_sub(context.update.budget(context.desired));
    let mut turns = Turns { context, spare: serving.saturating_sub(must_serve as usize), obstacle: None };
    // Stopping a task cannot be undone, so nothing begins on statuses that may be out of date.
    if !context.confirmed() {
        if context.has_suspects {
            turns.wait("waiting for silent nodes to return or be marked down".to_owned());
        }
        return turns.obstacle;
    }
    // Updates go first, because an update takes a slot off its node too.
    if context.starts_successors() {
        updates::take(&mut turns, replicas);
    }
    moves::take(&mut turns, replicas);
    turns.obstacle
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

    /// Records a reason to wait, unless there is one already.
    pub(super) fn wait(&mut self, reason: String) {
        self.obstacle.get_or_insert(Obstacle { reason, unplaceable: false });
    }

    /// Records that a successor fits on no node, which matters more than any wait.
    pub(super) fn no_room(&mut self, reason: String) {
        let is_recorded = self.obstacle.as_ref().is_some_and(|known| known.unplaceable);
        if !is_recorded {
            self.obstacle = Some(Obstacle { reason, unplaceable: true });
        }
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
    if !node.facts.supports(spec.agent_version()) {
        return Some("needs a newer agent".to_owned());
    }
    Neighbors::default().violation(view, task, spec, node).map(|rule| format!("is excluded because {rule}"))
}
