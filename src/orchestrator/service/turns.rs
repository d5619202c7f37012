//! Chooses the slots to update or move next. Both draw on one disruption budget.

use std::{cmp::Reverse, time::Duration};

use quorate_model::JobVersion;
use quorate_scheduler::Relocation;
use quorate_state::pb::{DeploymentStatus, SlotAction};

use super::{Context, replica::Replica};
use crate::slot::is_pinned;

/// How often a single-instance task that cannot move looks for room again.
const RELOCATION_INTERVAL: Duration = Duration::from_secs(5);

/// Sets the change of each slot whose turn it is. Returns what holds up the deployment, if anything does.
pub(super) fn take(cx: &Context<'_>, replicas: &mut [Replica<'_>]) -> Option<String> {
    if replicas.iter().all(|replica| replica.is_updated(cx) && !replica.draining) || !cx.confirmed() {
        return None;
    }
    let serving = replicas.iter().filter(|replica| is_serving(cx, replica)).count();
    let minimum = cx.desired.saturating_sub(cx.update.budget(cx.desired));
    let mut turns = Turns { cx, spare: serving.saturating_sub(minimum as usize), waiting: None };
    if cx.advances() || cx.has_status(DeploymentStatus::AwaitingPromotion) {
        turns.update(replicas);
    }
    turns.relocate(replicas);
    turns.waiting
}

/// Whether the slot can be relied on. A new task cannot until it is healthy.
fn is_serving(cx: &Context<'_>, replica: &Replica<'_>) -> bool {
    let unproven = cx.deployment.is_some() && cx.is_new(replica.primary);
    let evicted = replica.draining && replica.change.is_some();
    replica.ready && !evicted && (!unproven || cx.is_ready_for(replica.primary, cx.min_healthy))
}

/// How many canaries promotion requires.
pub(super) fn canaries(cx: &Context<'_>, replicas: &[Replica<'_>]) -> usize {
    let outdated = replicas.iter().filter(|replica| !cx.is_current(replica.primary));
    if cx.is_promoted() { 0 } else { outdated.count().min(cx.update.canary.of(cx.desired) as usize) }
}

struct Turns<'a> {
    cx: &'a Context<'a>,
    /// How many more ready slots may be stopped.
    spare: usize,
    waiting: Option<String>,
}

impl Turns<'_> {
    /// Stops a slot before its successor starts, if the budget allows that.
    fn stop_first(&mut self, replica: &mut Replica<'_>, version: JobVersion) -> bool {
        let Some(spare) = self.spare.checked_sub(usize::from(replica.ready)) else {
            let (budget, desired) = (self.cx.update.budget(self.cx.desired), self.cx.desired);
            self.waiting.get_or_insert_with(|| {
                format!("waiting for replicas to be ready: at most {budget} of {desired} may be unavailable")
            });
            return false;
        };
        self.spare = spare;
        replica.change = Some(replica.start(SlotAction::Replace, version));
        true
    }

    /// How many more slots may begin their update.
    fn openings(&self, replicas: &[Replica<'_>]) -> usize {
        let cx = self.cx;
        if !cx.is_promoted() {
            let started = replicas.iter().filter(|replica| replica.incoming(cx).is_some());
            return canaries(cx, replicas).saturating_sub(started.count());
        }
        let in_transition = |replica: &&Replica<'_>| {
            let settled = || {
                cx.is_ready_for(replica.primary, cx.min_healthy + cx.update.delay)
                    && !replica.slot.is_stopping(cx.view)
            };
            let replaced = replica.change.is_some_and(|change| change.action() == SlotAction::Replace);
            let begun =
                replaced || replica.incoming(cx).is_some() || (cx.is_new(replica.primary) && !settled());
            // A tolerated failure gives up its turn, but still counts against the budget.
            begun && replica.failure(cx).is_none()
        };
        (cx.update.budget(cx.desired) as usize).saturating_sub(replicas.iter().filter(in_transition).count())
    }

    fn update(&mut self, replicas: &mut [Replica<'_>]) {
        let (cx, mut openings) = (self.cx, self.openings(replicas));
        let overlap = cx.update.start_first || !cx.is_promoted();
        let mut queue: Vec<_> =
            replicas.iter_mut().filter(|r| !cx.is_current(r.primary) && r.incoming(cx).is_none()).collect();
        // First what serves nobody, then what a superseded deployment left, then what must move anyway.
        queue.sort_by_key(|r| (r.ready, Reverse(r.primary.version), r.must_move(cx) != cx.is_promoted()));
        for replica in queue {
            if openings == 0 {
                break;
            }
            let busy = replica.change.is_some_and(|change| overlap || change.action() != SlotAction::Refill);
            let moving = replica.surge.is_some_and(|surge| surge.holds_resources());
            if busy || moving || (replica.draining && !cx.advances()) || self.is_stranded(replica) {
                continue;
            }
            if overlap {
                replica.change = Some(replica.start(SlotAction::Surge, cx.job.version));
            } else if !self.stop_first(replica, cx.job.version) {
                break;
            }
            openings -= 1;
        }
    }

    /// Whether the slot is bound to a node that would not take its successor.
    fn is_stranded(&mut self, replica: &Replica<'_>) -> bool {
        let (view, spec, task) = (self.cx.view, self.cx.spec, replica.primary);
        let pinned = replica.ready && spec.stays_on_node() && is_pinned(view, spec, task);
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
        self.waiting = Some(format!("task {} {bound} on node {}, which {why}", task.id, node.name));
        true
    }

    fn relocate(&mut self, replicas: &mut [Replica<'_>]) {
        let cx = self.cx;
        let single = |replica: &Replica<'_>| {
            cx.spec.single_instance() || cx.view.fencing_delay(replica.primary).is_some()
        };
        let in_transition = |replica: &&Replica<'_>| match replica.surge {
            Some(surge) => {
                (replica.must_move(cx) || cx.rebalances_to(surge))
                    && (surge.is_live() || replica.change.is_some())
            }
            None => {
                single(replica)
                    && !replica.must_move(cx)
                    && !cx.is_ready_for(replica.primary, cx.migrate.min_healthy)
            }
        };
        let limit = cx.migrate.parallelism.of(cx.desired).max(1) as usize;
        let mut openings = limit.saturating_sub(replicas.iter().filter(in_transition).count());
        let mut relocation = Relocation::new(cx.view);
        for replica in
            replicas.iter_mut().filter(|replica| replica.change.is_none() && replica.surge.is_none())
        {
            let (task, version) = (replica.primary, cx.same_version(replica.primary));
            // The moves that a deployment's own rules ask for halt with it.
            let halted = !replica.draining && !cx.advances() && cx.is_current(task) && !cx.is_new(task);
            let stranded = replica.misplaced && self.is_stranded(replica);
            if openings == 0 || halted || stranded || !replica.must_move(cx) || cx.view.is_lost(task) {
                continue;
            }
            if !single(replica) {
                replica.change = Some(replica.start(SlotAction::Surge, version));
                openings -= 1;
            } else if let Err(why) = relocation.reserve(task) {
                self.waiting = Some(format!("task {} cannot move: {why}", task.id));
                cx.reached(cx.now.saturating_add(RELOCATION_INTERVAL));
                openings = 0;
            } else {
                openings -= usize::from(self.stop_first(replica, version));
            }
        }
    }
}
