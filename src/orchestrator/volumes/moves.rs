//! The next step of a move.

pub mod passes;
pub(crate) mod synchronous;

use std::time::Duration;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Job, Node, NodeStatus, Task, proto::moment};
use quorate_state::{
    State,
    pb::TransferStepKind as Step,
    volume::{
        self, CopyRole, VolumeTransfer, VolumeTransferPhase as Phase, groups::Group, moves, standby::Set,
        transfers,
    },
};

use super::{Moment, destination};

/// How long a transfer waits for a destination that is down. That is enough for a reboot.
const DESTINATION_PATIENCE: Duration = Duration::from_secs(300);
/// How long the tasks may be stopped for the last changes.
const FINISH_DEADLINE: Duration = Duration::from_secs(900);
/// How often a move may stop the tasks.
const MAX_INTERRUPTIONS: u32 = 3;

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Copy while the tasks run, and then ask [`when_copied`].
    Copy,
    /// Copy the last changes, and switch.
    Finish,
    /// Propose a step, for this reason.
    Step(Step, String),
    /// Wait, for this reason.
    Wait(String),
}

/// The next step of an active move.
#[must_use]
pub fn next(view: &State, transfer: &VolumeTransfer, at: Moment) -> Next {
    let group = transfers::group(view, transfer);
    match (transfer.phase(), borrowing_obstacle(view, transfer)) {
        (Phase::Starting, _) => starting(view, transfer, &group, at),
        (_, Some(why)) => fail(why),
        (Phase::Finishing, None) => {
            synchronous::instead_of(finishing(view, transfer, &group, at), view, transfer, at)
        }
        (_, None) => synchronous::instead_of(copying(view, transfer, &group, at), view, transfer, at),
    }
}

/// The standby copies that a move updates and switches to, if it has no copies of its own.
#[must_use]
pub fn borrowed<'a>(view: &'a State, transfer: &VolumeTransfer) -> Option<Set<'a>> {
    let copy_of = |name: &str| {
        view.volume(&transfer.namespace, name).filter(|copy| copy.spec().role() == Some(CopyRole::Standby))
    };
    let copies = transfer.volumes.iter().map(|one| copy_of(&one.copy)).collect::<Option<_>>()?;
    Some(Set { copies })
}

/// Why a move must let go of the standby copies that it has borrowed.
fn borrowing_obstacle(view: &State, transfer: &VolumeTransfer) -> Option<String> {
    let mut copies = transfer.volumes.iter().filter_map(|one| view.volume(&transfer.namespace, &one.copy));
    if copies.any(|copy| copy.emptied_ms > 0 || copy.spec().role() == Some(CopyRole::Kept)) {
        return Some(format!(
            "the copy on {} must keep the data from before a volume was emptied",
            transfer.node
        ));
    }
    // Waiting would hold up the copy's replacement.
    let set = borrowed(view, transfer)?;
    let why = set.copies.iter().find_map(|copy| volume::unavailable(view, copy))?;
    Some(format!("the standby copy cannot be used: {why}"))
}

fn fail(reason: String) -> Next {
    Next::Step(Step::Fail, reason)
}

/// What keeps the destination of a move or a restore from receiving data.
#[must_use]
pub fn destination_obstacle(view: &State, transfer: &VolumeTransfer, at: Moment) -> Option<Next> {
    let name = &transfer.node;
    let Some(node) = volume::node(view, name) else { return Some(fail(format!("node {name} was removed"))) };
    if node.status != NodeStatus::Ready {
        let is_lost = at.now.since(node.status_since.max(at.takeover)) >= DESTINATION_PATIENCE;
        return Some(if is_lost { fail(format!("node {name} is down")) } else { waiting_for(name) });
    }
    transfer.volumes.iter().find_map(|one| {
        let copy = view.volume(&transfer.namespace, &one.copy)?.nodes.get(name)?;
        if !copy.error.is_empty() && !copy.created {
            return Some(fail(format!(
                "node {name} cannot create the copy of volume {}: {}",
                one.name, copy.error
            )));
        }
        (!copy.created).then(|| Next::Wait(format!("creating the volumes on {name}")))
    })
}

fn waiting_for(node: &str) -> Next {
    Next::Wait(format!("waiting for node {node} to return"))
}

fn copying(view: &State, transfer: &VolumeTransfer, group: &Group<'_>, at: Moment) -> Next {
    let source = &transfer.source_node;
    if volume::node(view, source).is_none() {
        return fail(format!("node {source} was removed"));
    }
    // What has been copied may be all that is left, so nothing is given up meanwhile.
    if !volume::is_ready(view, source) {
        return waiting_for(source);
    }
    let obstacle = moves::outdated(view, transfer, group).map(fail);
    let calm = || synchronous::awaited_calm(view, transfer, group, at).map(Next::Wait);
    obstacle.or_else(|| destination_obstacle(view, transfer, at)).or_else(calm).unwrap_or(Next::Copy)
}

/// The next step of a move whose copy has caught up. The tasks stop only for successors that can run.
#[must_use]
pub fn when_copied(view: &State, transfer: &VolumeTransfer) -> Next {
    let group = transfers::group(view, transfer);
    let name = &transfer.node;
    let refusal = |node: &Node| {
        let closed = (!node.takes_tasks()).then(|| "accepts no new tasks".to_owned());
        closed.or_else(|| destination::obstacle(view, &group, node))
    };
    if let Some(why) = volume::node(view, name).and_then(refusal) {
        return fail(format!("node {name} {why}"));
    }
    let obstacle = synchronous::awaited_standby(view, transfer)
        .or_else(|| moves::freeze_obstacle(view, transfer, &group));
    obstacle.map_or(Next::Step(Step::Freeze, String::new()), Next::Wait)
}

/// The step that lets the tasks run on the source again, after their last changes could not be copied.
#[must_use]
pub fn give_way(transfer: &VolumeTransfer, reason: String) -> Next {
    Next::Step(if transfer.interruptions < MAX_INTERRUPTIONS { Step::Thaw } else { Step::Fail }, reason)
}

fn phase_began(transfer: &VolumeTransfer, at: Moment) -> Timestamp {
    transfer.phase_time.as_ref().map_or(at.takeover, moment).max(at.takeover)
}

fn finishing(view: &State, transfer: &VolumeTransfer, group: &Group<'_>, at: Moment) -> Next {
    let nodes = [&transfer.source_node, &transfer.node];
    if let Some(node) = nodes.into_iter().find(|node| !volume::is_ready(view, node)) {
        return give_way(transfer, format!("node {node} went down"));
    }
    if let Some(why) = moves::outdated(view, transfer, group) {
        return fail(why);
    }
    if at.now.since(phase_began(transfer, at)) >= FINISH_DEADLINE {
        return fail(format!("the last changes were not copied within {}", format_duration(FINISH_DEADLINE)));
    }
    match group.placed_tasks(view).first() {
        Some(_) => Next::Wait("stopping the tasks".to_owned()),
        None => Next::Finish,
    }
}

fn starting(view: &State, transfer: &VolumeTransfer, group: &Group<'_>, at: Moment) -> Next {
    let name = &transfer.node;
    let Some(node) = volume::node(view, name) else { return fail(format!("node {name} was removed")) };
    // It may have acknowledged writes, so only a user can give it up.
    if node.status != NodeStatus::Ready {
        return waiting_for(name);
    }
    if let Some(task) = moves::refused_task(view, transfer, group) {
        return Next::Step(
            Step::Undo,
            format!("node {name} could not start task {}: {}", task.id, task.status.reason),
        );
    }
    let tasks = group.tasks(view);
    let waited = at.now.since(phase_began(transfer, at).max(node.status_since));
    for job_name in &transfer.jobs {
        let job = group.jobs.iter().find(|job| job.name.as_str() == job_name && job.status.wants_tasks());
        let Some((job, spec)) = job.and_then(|job| Some((*job, job.spec()?))) else {
            return fail(format!("job {job_name} was stopped or changed before it was healthy"));
        };
        if is_healthy(view, job, &tasks, spec.migrate_policy().min_healthy, at) {
            continue;
        }
        let deadline =
            spec.update_policy().healthy_deadline.saturating_add(spec.migrate_policy().min_healthy);
        return if waited >= deadline {
            fail(format!("job {job_name} was not healthy after {}", format_duration(deadline)))
        } else {
            Next::Wait(format!("waiting for job {job_name} to be healthy on {name}"))
        };
    }
    Next::Step(Step::Succeed, String::new())
}

/// Whether the job has tasks on the volumes, and all have been ready for `span`.
fn is_healthy(view: &State, job: &Job, tasks: &[&Task], span: Duration, at: Moment) -> bool {
    let mut own = tasks.iter().filter(|task| task.job == job.id && task.is_live()).peekable();
    // A new leader may not have heard yet that a task has failed.
    let has_lasted = |task: &Task| at.now.since(task.tracking.ready_changed.max(at.takeover)) >= span;
    own.peek().is_some() && own.all(|task| view.is_ready(task) && has_lasted(task))
}
