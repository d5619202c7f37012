//! The disruption budget that updates and moves share.

use quorate_model::{JobSpec, JobVersion};
use quorate_state::pb::{DeploymentStatus, SlotAction, SlotChange};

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
pub(super) fn take(cx: &Context<'_>, replicas: &mut [Replica<'_>]) -> Option<Obstacle> {
    if replicas.iter().all(|replica| replica.is_updated(cx) && !replica.draining) {
        return None;
    }
    let serving = replicas.iter().filter(|replica| is_serving(cx, replica)).count();
    let minimum = cx.desired.saturating_sub(cx.update.budget(cx.desired));
    let mut turns = Turns { cx, spare: serving.saturating_sub(minimum as usize), obstacle: None };
    if !cx.confirmed() {
        if cx.has_suspects {
            turns.wait("waiting for silent nodes to return or be marked down".to_owned());
        }
        return turns.obstacle;
    }
    if cx.advances() || cx.has_status(DeploymentStatus::AwaitingPromotion) {
        updates::take(&mut turns, replicas);
    }
    moves::take(&mut turns, replicas);
    turns.obstacle
}

/// Whether the slot can be relied on. A new task cannot until it is healthy.
fn is_serving(cx: &Context<'_>, replica: &Replica<'_>) -> bool {
    let unproven = cx.deployment.is_some() && cx.is_new(replica.primary);
    let evicted = replica.draining && replica.change.is_some();
    replica.ready && !evicted && (!unproven || cx.is_healthy(replica.primary))
}

/// The budget of one pass.
#[derive(Clone)]
pub(super) struct Turns<'a> {
    pub(super) cx: &'a Context<'a>,
    /// How many more ready slots may be stopped.
    spare: usize,
    obstacle: Option<Obstacle>,
}

impl Turns<'_> {
    /// The change that stops a slot before its successor starts, if the budget allows that.
    pub(super) fn stop_first(&mut self, replica: &Replica<'_>, version: JobVersion) -> Option<SlotChange> {
        let Some(spare) = self.spare.checked_sub(usize::from(replica.ready)) else {
            let desired = self.cx.desired;
            let budget = self.cx.update.budget(desired);
            self.wait(format!(
                "waiting for replicas to be ready: at most {budget} of {desired} may be unavailable"
            ));
            return None;
        };
        self.spare = spare;
        Some(replica.start(SlotAction::Replace, version))
    }

    /// Records a reason to wait, unless there is one already.
    pub(super) fn wait(&mut self, reason: String) {
        self.obstacle.get_or_insert(Obstacle { reason, unplaceable: false });
    }

    /// Records that a successor fits on no node, which matters more than any wait.
    pub(super) fn no_room(&mut self, reason: String) {
        if self.obstacle.as_ref().is_none_or(|known| !known.unplaceable) {
            self.obstacle = Some(Obstacle { reason, unplaceable: true });
        }
    }

    /// Whether the slot is bound to a node that would not take a successor of `spec`.
    pub(super) fn is_stranded(&mut self, replica: &Replica<'_>, spec: &JobSpec) -> bool {
        let view = self.cx.view;
        let task = replica.primary;
        let stays = spec.stays_on_node() || view.has_undeclared_data(task);
        let pinned = replica.ready && stays && is_pinned(view, spec, task);
        let Some(node) = view.node_of(task).filter(|_| pinned) else { return false };
        let why = match spec.placement.violated_by(node) {
            Some(constraint) => format!("does not satisfy {constraint}"),
            None if !node.takes_pinned_task(spec.kind.is_global()) => "accepts no new tasks".to_owned(),
            None if !node.facts.supports(spec.agent_version()) => "needs a newer agent".to_owned(),
            None => match quorate_state::Neighbors::default().violation(view, task, spec, node) {
                Some(rule) => format!("is excluded because {rule}"),
                None => return false,
            },
        };
        let bound = if spec.kind.is_global() { "belongs" } else { "has its volume" };
        self.no_room(format!("task {} {bound} on node {}, which {why}", task.id, node.name));
        true
    }
}
