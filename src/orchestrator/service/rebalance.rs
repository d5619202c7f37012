//! Drives a service's rebalance, one batch of moves at a time. `surge` concludes each move.

use std::{cell::LazyCell, time::Duration};

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Node, NodeId, SlotRole, Task, TaskId};
use quorate_state::pb::{Rebalance, RebalanceMove, RebalanceStatus as Status, RebalanceStep};

use super::{Context, replica::Replica};
use crate::{
    balance::{Balancer, Move},
    promotion_room::PromotionRoom,
};

/// How many nodes and tasks a pass visits in search of moves before it postpones the remaining jobs.
pub(super) const PASS_EFFORT: usize = 100_000;
const POSTPONEMENT: Duration = Duration::from_secs(1);
/// The wait after a batch that could not be assigned, times the square of the number of such batches.
const REFUSAL_WAIT: Duration = Duration::from_secs(2);
/// The least wait after a failed rebalance. It doubles with each further failure, up to [`MAX_DOUBLINGS`] times.
const BACKOFF: Duration = Duration::from_secs(60);
const MAX_DOUBLINGS: u32 = 6;

pub(super) fn plan<'a>(
    context: &Context<'a>,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<RebalanceStep> {
    match context.rebalance {
        Some(rebalance) => advance(context, rebalance, replicas, balancer),
        None => start(context, context.spec.auto_rebalance()?, replicas, balancer),
    }
}

fn step(context: &Context<'_>, status: Status, reason: &str, moves: Vec<RebalanceMove>) -> RebalanceStep {
    RebalanceStep {
        job: context.job.id.0,
        seen: context.seen(),
        status: status.into(),
        reason: reason.to_owned(),
        moves,
    }
}

/// Whether a drain or a placement rule needs the budget.
fn has_required_moves(context: &Context<'_>, replicas: &[Replica<'_>]) -> bool {
    replicas.iter().any(|replica| replica.must_move(context))
}

/// Starts an automatic rebalance once the leader, the tasks and the last rebalance are at least `delay` old.
fn start<'a>(
    context: &Context<'a>,
    delay: Duration,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<RebalanceStep> {
    if has_required_moves(context, replicas) || context.view.rebalance_obstacle(context.job).is_some() {
        return None;
    }
    let tasks_changed = replicas.iter().map(|replica| context.readiness_changed(replica.primary)).max()?;
    let settled_at = tasks_changed.max(context.deadlines_from).saturating_add(delay);
    let rested_at = match context.view.rebalance(context.job.id) {
        Some(last) => {
            Timestamp::from_millis(last.updated_ms).saturating_add(delay.max(backoff(last.failures)))
        }
        None => Timestamp::EPOCH,
    };
    if !context.reached(rested_at.max(settled_at)) {
        return None;
    }
    let moves = next_batch(context, replicas, balancer).filter(|moves| !moves.is_empty())?;
    Some(step(context, Status::Running, "", moves))
}

/// The least wait after this many consecutive failed rebalances.
fn backoff(failures: u32) -> Duration {
    match failures.checked_sub(1) {
        Some(doublings) => BACKOFF * (1 << doublings.min(MAX_DOUBLINGS)),
        None => Duration::ZERO,
    }
}

fn advance<'a>(
    context: &Context<'a>,
    rebalance: &Rebalance,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<RebalanceStep> {
    let end = |status, reason: &str| Some(step(context, status, reason, Vec::new()));
    let job_was_changed = context.deployment.is_some() || context.job.edited.0 > rebalance.started_revision;
    if job_was_changed {
        return end(Status::Cancelled, "the job was changed");
    }
    if has_required_moves(context, replicas) {
        return end(Status::Cancelled, "a drain or placement rule moves tasks of the job");
    }
    if let Some(why) = rebalance.moves.iter().find_map(|planned| move_failure(context, planned)) {
        return end(Status::Failed, &why);
    }
    // A batch in progress is an obstacle too, so the deadline allows for the time that its tasks need to settle.
    if let Some(why) = context.view.rebalance_obstacle(context.job) {
        let waiting_since = Timestamp::from_millis(rebalance.updated_ms).max(context.deadlines_from);
        let allowed = context.update.progress_deadline + context.migrate.min_healthy;
        if !context.reached(waiting_since.saturating_add(allowed)) {
            return None;
        }
        return end(Status::Failed, &format!("no progress for {}: {why}", format_duration(allowed)));
    }
    let moves = next_batch(context, replicas, balancer)?;
    let status = if moves.is_empty() { Status::Complete } else { Status::Running };
    Some(step(context, status, "", moves))
}

/// Why a move cannot complete.
fn move_failure(context: &Context<'_>, planned: &RebalanceMove) -> Option<String> {
    let id = TaskId(planned.replacement);
    let what = match context.view.task(id) {
        Some(task) => replacement_failure(context, task)?,
        None => "was stopped".to_owned(),
    };
    let node = context.view.node(NodeId(planned.node)).map_or("a removed node", |node| node.name.as_str());
    Some(format!("replacement {id} on {node} {what}"))
}

/// What went wrong with the replacement of a move. `None` if it has taken over or still may.
fn replacement_failure(context: &Context<'_>, task: &Task) -> Option<String> {
    let has_taken_over = task.tracking.role == SlotRole::Primary;
    if has_taken_over {
        return None;
    }
    if context.view.is_lost(task) {
        return Some("lost its node".to_owned());
    }
    let has_crashed = task.tracking.crashed > task.created;
    if has_crashed {
        return Some(match &*task.status.reason {
            "" => "failed".to_owned(),
            reason => format!("failed: {reason}"),
        });
    }
    if !task.is_live() {
        return Some("was stopped".to_owned());
    }
    let allowed = context.update.healthy_deadline;
    let deadline = task.created_at.max(context.deadlines_from).saturating_add(allowed);
    let is_overdue = !context.is_ready(task) && context.reached(deadline);
    is_overdue.then(|| format!("was not ready within {}", format_duration(allowed)))
}

/// The next moves, which are none if the job is balanced. `None` if the search must wait.
fn next_batch<'a>(
    context: &Context<'a>,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<Vec<RebalanceMove>> {
    let slots_are_changing = replicas.iter().any(|replica| replica.change.is_some());
    // Any suspected node counts, not only those of this job, because the search would take it for a destination.
    let any_node_is_suspected = !context.tick.suspected.is_empty();
    if slots_are_changing || !context.confirmed() || any_node_is_suspected {
        return None;
    }
    if balancer.is_exhausted() {
        context.recheck_after(POSTPONEMENT);
        return None;
    }
    // The room may be held by a task that is leaving in another job's move, so give that time to complete.
    if let Some(running) = context.rebalance
        && running.refusals > 0
    {
        let wait = REFUSAL_WAIT * running.refusals * running.refusals;
        if !context.reached(Timestamp::from_millis(running.updated_ms).saturating_add(wait)) {
            return None;
        }
    }

    // An automatic rebalance waits until a destination has been ready for a while, so that a flapping node attracts nothing.
    let is_automatic = context.rebalance.is_none_or(|running| running.author.is_empty());
    let node_delay = context.spec.auto_rebalance().filter(|_| is_automatic);
    let is_stable =
        |node: &Node| node_delay.is_none_or(|delay| context.reached(node.status_since.saturating_add(delay)));
    let promotions = LazyCell::new(|| PromotionRoom::of(context.view));
    let breaks_failover =
        |node: &Node| is_automatic && promotions.is_taken_by(context.view, node, context.spec.reserve());
    let accept = |node: &Node| is_stable(node) && !breaks_failover(node);
    let mut tasks = balancer.candidates(context.job);
    let moves = if is_automatic && !context.spec.rebalances_for_load() {
        let spreading = balancer.spreading_move(context.job, tasks.clone(), &accept);
        if spreading.is_empty() { balancer.room_making_move(context.job, tasks, &accept) } else { spreading }
    } else {
        balancer.batch(context.job, &mut tasks, &accept)
    };
    // The state machine creates the replacement, and fills in its ID.
    let record = |found: &Move| RebalanceMove { task: found.task.0, node: found.to.0, replacement: 0 };
    Some(moves.iter().map(record).collect())
}
