//! Stops the tasks of a service's earlier mode, if no new one may run beside them.

use quorate_model::{Task, TaskId, TaskState};
use quorate_state::{Command, pb::rollout_operation::Kind};

use super::{
    Context, assess,
    scale::Roster,
    turns::{Obstacle, ObstacleKind},
};
use crate::{
    bounds,
    preparation::{self, Successor, Verdict},
};

/// The commands of a pass in which such tasks are live. `None` if none is, or the deployment is held back. While they stop,
/// the job waits as for a dependency.
pub(super) fn plan(context: &Context<'_>) -> Option<Vec<Command>> {
    let mut live = context.view.blockers_of_mode(context.job);
    live.retain(|task| task.is_live());
    if live.is_empty() || !context.spreads_newest_version() {
        return None;
    }
    let mut attempts = Vec::new();
    let mut obstacles = Vec::new();
    let mut is_prepared = true;
    for verdict in live.iter().filter_map(|task| prepare(context, task)) {
        is_prepared &= verdict == Verdict::Ready;
        match verdict {
            Verdict::Ready | Verdict::Running(None) => {}
            Verdict::Begin(attempt) => attempts.push(attempt),
            Verdict::Running(Some(reason)) => {
                obstacles.push(Obstacle { reason, kind: ObstacleKind::Preparing })
            }
            Verdict::Failed(reason) => obstacles.push(Obstacle { reason, kind: ObstacleKind::Unprepared }),
        }
    }
    if is_prepared {
        let ids: Vec<TaskId> = live.iter().map(|task| task.id).collect();
        return Some(bounds::desire(TaskState::Remove, &ids).collect());
    }
    let obstacle = obstacles.into_iter().max_by_key(|obstacle| obstacle.kind);
    let assessment = assess::assess(context, &[], &Roster::default(), obstacle);
    let assessment = assessment.map(|assessment| Command::from(Kind::Assessment(assessment)));
    Some(preparation::command(attempts).into_iter().chain(assessment).collect())
}

/// How far the task's node is with the newest version. `None` if nothing is gained by waiting for that.
fn prepare(context: &Context<'_>, task: &Task) -> Option<Verdict> {
    let Context { view, tick, job, spec, .. } = *context;
    let node = view.node_of(task).filter(|node| spec.placement.violated_by(node).is_none())?;
    let successor = Successor { waiting: task, version: job.version, node: node.id };
    let is_needed = context.is_ready(task) && preparation::applies(tick, spec);
    is_needed.then(|| preparation::check(view, successor, job.edited_at))
}
