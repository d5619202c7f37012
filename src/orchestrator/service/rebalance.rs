//! Drives a service's rebalance, one batch of moves at a time. `repair` concludes each move.

use std::time::Duration;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Node, NodeId, SlotRole, Task, TaskId};
use quorate_state::pb::{Rebalance, RebalanceMove, RebalanceStatus as Status, RebalanceStep};

use super::{Context, replica::Replica};
use crate::balance::Balancer;

/// How many nodes and tasks a pass visits in search of moves before it postpones the remaining jobs.
pub(super) const PASS_EFFORT: usize = 100_000;
const POSTPONEMENT: Duration = Duration::from_secs(1);
/// The wait after a batch that could not be assigned, times the square of the number of such batches.
const REFUSAL_WAIT: Duration = Duration::from_secs(2);
/// The least wait after a failed rebalance. It doubles with each further failure, up to [`MAX_DOUBLINGS`] times.
const BACKOFF: Duration = Duration::from_secs(60);
const MAX_DOUBLINGS: u32 = 6;

pub(super) fn plan<'a>(
    cx: &Context<'a>,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<RebalanceStep> {
    match cx.rebalance {
        Some(rebalance) => advance(cx, rebalance, replicas, balancer),
        None => start(cx, cx.spec.auto_rebalance()?, replicas, balancer),
    }
}

fn step(cx: &Context<'_>, status: Status, reason: &str, moves: Vec<RebalanceMove>) -> RebalanceStep {
    let job = cx.job.id.0;
    let seen = cx.view.applied().index.0;
    RebalanceStep { job, seen, status: status.into(), reason: reason.to_owned(), moves }
}

/// Starts an automatic rebalance once the leader, the tasks and the last rebalance are at least `delay` old.
fn start<'a>(
    cx: &Context<'a>,
    delay: Duration,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<RebalanceStep> {
    if replicas.iter().any(|replica| replica.must_move(cx)) || cx.view.rebalance_obstacle(cx.job).is_some() {
        return None;
    }
    let changed = replicas.iter().map(|replica| cx.readiness_changed(replica.primary)).max()?;
    let rested = cx.view.rebalance(cx.job.id).map_or(Timestamp::EPOCH, |last| {
        let backoff = last.failures.checked_sub(1).map(|more| BACKOFF * (1 << more.min(MAX_DOUBLINGS)));
        Timestamp::from_millis(last.updated_ms).saturating_add(delay.max(backoff.unwrap_or_default()))
    });
    if !cx.reached(rested.max(changed.max(cx.deadlines_from).saturating_add(delay))) {
        return None;
    }
    let moves = batch(cx, replicas, balancer).filter(|moves| !moves.is_empty())?;
    Some(step(cx, Status::Running, "", moves))
}

fn advance<'a>(
    cx: &Context<'a>,
    rebalance: &Rebalance,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<RebalanceStep> {
    let end = |status, reason: &str| Some(step(cx, status, reason, Vec::new()));
    if cx.deployment.is_some() || cx.job.edited.0 > rebalance.started_revision {
        return end(Status::Cancelled, "the job was changed");
    }
    if replicas.iter().any(|replica| replica.must_move(cx)) {
        return end(Status::Cancelled, "a drain or placement rule moves tasks of the job");
    }
    if let Some(why) = rebalance.moves.iter().find_map(|one| failure(cx, one)) {
        return end(Status::Failed, &why);
    }
    if let Some(why) = cx.view.rebalance_obstacle(cx.job) {
        let since = Timestamp::from_millis(rebalance.updated_ms).max(cx.deadlines_from);
        let limit = cx.update.progress_deadline + cx.migrate.min_healthy;
        let overdue = cx.reached(since.saturating_add(limit));
        return if overdue {
            end(Status::Failed, &format!("no progress for {}: {why}", format_duration(limit)))
        } else {
            None
        };
    }
    let moves = batch(cx, replicas, balancer)?;
    Some(step(cx, if moves.is_empty() { Status::Complete } else { Status::Running }, "", moves))
}

/// Why a move cannot complete.
fn failure(cx: &Context<'_>, one: &RebalanceMove) -> Option<String> {
    let id = TaskId(one.replacement);
    let due = |task: &Task| task.created_at.max(cx.deadlines_from).saturating_add(cx.update.healthy_deadline);
    let what = match cx.view.task(id) {
        Some(task) if task.tracking.role == SlotRole::Primary => return None,
        Some(task) if cx.view.is_lost(task) => "lost its node".to_owned(),
        Some(task) if task.tracking.crashed > task.created => match &*task.status.reason {
            "" => "failed".to_owned(),
            reason => format!("failed: {reason}"),
        },
        Some(task) if task.is_live() && (cx.is_ready(task) || !cx.reached(due(task))) => return None,
        Some(task) if task.is_live() => {
            format!("was not ready within {}", format_duration(cx.update.healthy_deadline))
        }
        Some(_) | None => "was stopped".to_owned(),
    };
    let node = cx.view.node(NodeId(one.node)).map_or("a removed node", |node| node.name.as_str());
    Some(format!("replacement {id} on {node} {what}"))
}

/// The next moves, which are none if the job is balanced. `None` if the search must wait.
fn batch<'a>(
    cx: &Context<'a>,
    replicas: &[Replica<'_>],
    balancer: &mut Balancer<'a>,
) -> Option<Vec<RebalanceMove>> {
    if replicas.iter().any(|replica| replica.change.is_some())
        || !cx.confirmed()
        || !cx.tick.suspected.is_empty()
    {
        return None;
    }
    if balancer.is_exhausted() {
        cx.reached(cx.now.saturating_add(POSTPONEMENT));
        return None;
    }
    let delay =
        cx.spec.auto_rebalance().filter(|_| cx.rebalance.is_none_or(|running| running.author.is_empty()));
    let stable = |node: &Node| delay.is_none_or(|delay| cx.reached(node.status_since.saturating_add(delay)));
    // The room may be held by a task that is leaving in another job's move, so give that time to complete.
    if let Some(refused) = cx.rebalance.filter(|running| running.refusals > 0) {
        let wait = REFUSAL_WAIT * refused.refusals * refused.refusals;
        cx.reached(Timestamp::from_millis(refused.updated_ms).saturating_add(wait)).then_some(())?;
    }
    let mut tasks = balancer.candidates(cx.job);
    let moves = balancer.batch(cx.job, &mut tasks, &stable);
    Some(moves.iter().map(|one| RebalanceMove { task: one.task.0, node: one.to.0, replacement: 0 }).collect())
}
