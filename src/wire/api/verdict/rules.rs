//! The verdict on one job, apart from the fate of its dependencies.

use quorate_model::{Filter, recorded::placement::VolumeCause};

use super::{
    Finding, hooks, reason,
    replicas::{Replicas, crashes, is_restarting},
    words::{self, describe_task, explained},
};
use crate::api::outcome::could_not_start;
use crate::common::Suspension;
use crate::generated::api::{
    DeploymentStatus, JobStatus,
    ServiceVerdict::{self, Completed, Failed, Healthy, Paused, Progressing, Stalled, Started, Stopped},
    Task, TaskHealth,
};

type Rule = fn(&Replicas<'_>) -> Option<Finding>;

/// The first rule that applies decides.
const RULES: [Rule; 10] = [
    inactive,
    // Suspended tasks are not ready, which is no failure.
    suspended,
    // Before `settled`, because a job settles again after its rollback.
    rolled_back,
    waiting,
    // Before `held_deployment`, because the deployment of a service fails if it exits early, even with 0.
    completed,
    held_deployment,
    tolerated_failures,
    broken,
    settled,
    stalled,
];

pub(super) fn judge(replicas: &Replicas<'_>) -> Finding {
    RULES.iter().find_map(|rule| rule(replicas)).unwrap_or_else(|| under_way(replicas))
}

/// A finding that a task explains.
fn of_task(verdict: ServiceVerdict, reason: &'static str, task: &Task) -> Finding {
    let finding = Finding::new(verdict, describe_task(task)).shown_by(&task.id);
    if could_not_start(task) {
        let remedy = format!("check its image, mounts and ports: quorate task inspect {}", task.id);
        return finding.because(reason::CANNOT_START, remedy);
    }
    finding.because(reason, format!("read its output: quorate logs {}", task.id))
}

fn exited(replicas: &Replicas<'_>) -> Finding {
    match replicas.last_failure().or_else(|| replicas.last_exit()) {
        Some(task) => of_task(Failed, reason::EXITED, task),
        None => Finding::new(Failed, explained("it has given up", &replicas.job.failure_reason))
            .because(reason::EXITED, format!("see its tasks: quorate status {}", replicas.job_key())),
    }
}

fn inactive(replicas: &Replicas<'_>) -> Option<Finding> {
    Some(match replicas.job.status() {
        JobStatus::Active | JobStatus::Unspecified => return None,
        JobStatus::Complete => Finding::new(Completed, "completed"),
        JobStatus::Failed => exited(replicas),
        JobStatus::Purging => Finding::new(Progressing, "being removed"),
        JobStatus::Stopped if !replicas.job.settled => Finding::new(Progressing, "stopping"),
        JobStatus::Stopped => stopped(replicas),
    })
}

/// A node that is only cut off keeps its containers running.
fn stopped(replicas: &Replicas<'_>) -> Finding {
    let Some(task) = replicas.unknown() else { return Finding::new(Stopped, "stopped") };
    let message = format!("stopped, but it may still run: {}", describe_task(task));
    let remedy = format!("bring the node back or switch it off; see quorate node inspect {}", task.node);
    Finding::new(Stopped, message).because(reason::NODE_DOWN, remedy).shown_by(&task.id)
}

fn suspended(replicas: &Replicas<'_>) -> Option<Finding> {
    replicas.current().find_map(|task| match task.suspension() {
        Suspension::Unspecified => None,
        Suspension::Paused => Some(Finding::new(Paused, "paused")),
        Suspension::Stopped => Some(Finding::new(Stopped, "stopped")),
    })
}

fn rolled_back(replicas: &Replicas<'_>) -> Option<Finding> {
    let job = replicas.job;
    let rollback = job.deployment.as_ref().filter(|one| one.rollback_of > 0 && one.version == job.version)?;
    let is_unwanted = match replicas.window.since_revision {
        0 => rollback.automatic,
        revision => job.edit_revision > revision,
    };
    // The verdict waits for the rollback, so that whoever gets it finds the previous version serving.
    let verdict = if replicas.running_deployment().is_some() { Progressing } else { Failed };
    let message = explained(&format!("version {} was rolled back", rollback.rollback_of), &rollback.reason);
    let remedy = format!("fix the cause and deploy again; see quorate job history {}", replicas.job_key());
    let finding = Finding::new(verdict, message).because(reason::ROLLED_BACK, remedy);
    is_unwanted.then(|| finding.shown_by(&rollback.failed_task))
}

fn waiting(replicas: &Replicas<'_>) -> Option<Finding> {
    let awaited = &replicas.job.waiting_for;
    // A service without replicas has nothing to hold back.
    let is_waiting = !awaited.is_empty() && !replicas.job.settled;
    is_waiting.then(|| {
        Finding::new(Progressing, format!("waiting for {}", awaited.join(" and ")))
            .because(reason::DEPENDENCY, "")
    })
}

fn completed(replicas: &Replicas<'_>) -> Option<Finding> {
    words::has_exited(replicas.job).then(|| Finding::new(Completed, "exited with 0"))
}

fn held_deployment(replicas: &Replicas<'_>) -> Option<Finding> {
    let deployment = replicas.job.deployment.as_ref().filter(|_| !replicas.job.converged)?;
    let job = replicas.job_key();
    let (verdict, reason, state, remedy) = match deployment.status() {
        DeploymentStatus::Failed if deployment.previous_version > 0 => {
            let remedy =
                "deploy a fix, go back with quorate compose rollback, or retry: quorate deployment resume";
            (Failed, reason::DEPLOYMENT_FAILED, "failed", remedy)
        }
        DeploymentStatus::Failed => (
            Failed,
            reason::DEPLOYMENT_FAILED,
            "failed",
            "deploy a fix, or try again: quorate deployment resume",
        ),
        DeploymentStatus::Paused => {
            (Stalled, reason::DEPLOYMENT_PAUSED, "is paused", "continue it: quorate deployment resume")
        }
        DeploymentStatus::AwaitingPromotion => {
            (Stalled, reason::AWAITING_PROMOTION, "awaits promotion", "finish it: quorate deployment promote")
        }
        _ => return None,
    };
    let message = format!("the deployment of version {} {state}", deployment.version);
    let finding = Finding::new(verdict, explained(&message, &deployment.reason));
    Some(finding.because(reason, format!("{remedy} {job}")).shown_by(&deployment.failed_task))
}

/// An update succeeds with as many failed replicas as its policy allows. The stack's conditions still show them.
fn tolerated_failures(replicas: &Replicas<'_>) -> Option<Finding> {
    let update = replicas.job.deployment.as_ref().filter(|one| one.previous_version > 0)?;
    let is_awaited = (1..update.revision).contains(&replicas.window.since_revision);
    let is_tolerated = update.status() == DeploymentStatus::Successful && update.failed > 0;
    (is_awaited && is_tolerated && replicas.counts.ready > 0)
        .then(|| Finding::new(Healthy, readiness(replicas)))
}

fn broken(replicas: &Replicas<'_>) -> Option<Finding> {
    // Updates and batches have their own policies for giving up.
    if replicas.running_update().is_some() || replicas.is_batch() {
        return None;
    }
    if let Some(task) = replicas.current().find(|task| task.health() == TaskHealth::Unhealthy) {
        return Some(of_task(Failed, reason::UNHEALTHY, task));
    }
    let is_retrying = |task: &Task| is_restarting(task) || hooks::failure(task).is_some();
    let looping =
        replicas.current().find(|task| is_retrying(task) && replicas.is_looping(task, crashes(task)));
    let failing = || replicas.last_failure().filter(|task| replicas.has_failed_too_often(task));
    if let Some(task) = looping.or_else(failing) {
        return Some(of_task(Failed, reason::CRASH_LOOP, task));
    }
    // Replicas that exit with 0 rarely do so at the same moment.
    let may_complete = replicas.last_failure().is_none() && !replicas.are_stable();
    let has_given_up = replicas.counts.given_up > 0 && replicas.counts.starting == 0 && !may_complete;
    has_given_up.then(|| exited(replicas))
}

fn settled(replicas: &Replicas<'_>) -> Option<Finding> {
    let is_settled = replicas.job.settled || replicas.job.converged;
    (is_settled && replicas.are_stable()).then(|| Finding::new(Healthy, readiness(replicas)))
}

/// Another node does not help a task that waits for its data.
fn placement_remedy(task: &Task) -> &'static str {
    let reasons = task.placement_failure.iter().flat_map(|failure| &failure.reasons);
    let is_pressed = reasons.clone().any(|one| one.filter == Filter::Pressure.as_str());
    let of_volumes = reasons.filter(|one| one.filter == Filter::Volume.as_str());
    match of_volumes.filter_map(|one| VolumeCause::of(&one.detail)).min() {
        Some(VolumeCause::RestoreFailed) => {
            "fix what made the restore fail, and repeat quorate compose restore"
        }
        Some(VolumeCause::Restoring) => "wait for the restore to end",
        Some(VolumeCause::Moving) => "wait for the move to end",
        Some(VolumeCause::NotRebuildable) => {
            "join a node for it, and get at least half of the replicas ready"
        }
        Some(VolumeCause::HomeRemoved) => "let the node with its data join again, or restore a backup",
        Some(VolumeCause::Elsewhere) => "let the node with its data take the task, or move the data",
        None if is_pressed => "free disk space or memory on that node",
        None => "add a node or ask for less",
    }
}

fn stalled(replicas: &Replicas<'_>) -> Option<Finding> {
    let is_moving = replicas.counts.starting > 0 || replicas.stopping().any(|task| !task.runtime_down);
    let lacks_replicas = replicas.counts.running < replicas.counts.desired;
    if is_moving || !lacks_replicas {
        return None;
    }
    if let Some(task) = replicas.current().find(|task| task.placement_failure.is_some()) {
        let remedy = format!("{}; see quorate task explain {}", placement_remedy(task), task.id);
        let finding = Finding::new(Stalled, describe_task(task)).because(reason::UNPLACEABLE, remedy);
        return Some(finding.shown_by(&task.id));
    }
    if let Some(update) = replicas.running_deployment().filter(|update| update.unplaceable) {
        let message = explained("its new tasks fit on no node", &update.reason);
        return Some(
            Finding::new(Stalled, message).because(reason::UNPLACEABLE, "add a node or ask for less"),
        );
    }
    // A lost task stays listed after it has been replaced.
    let is_awaited = |task: &&Task| {
        let mut successors = replicas.live().filter(|other| other.slot == task.slot);
        successors.all(|other| other.node.is_empty() && !other.reason.is_empty())
    };
    let task = replicas.unknown().filter(is_awaited)?;
    let action = if task.node_down { "bring the node back" } else { "start or repair its engine" };
    let remedy = format!("{action}; see quorate node inspect {}", task.node);
    Some(Finding::new(Stalled, describe_task(task)).because(reason::NODE_DOWN, remedy).shown_by(&task.id))
}

fn under_way(replicas: &Replicas<'_>) -> Finding {
    let verdict = if replicas.have_started() { Started } else { Progressing };
    let restarting = replicas.current().find(|task| is_restarting(task) && crashes(task) > 0);
    if let Some(task) = restarting.or_else(|| replicas.last_failure()) {
        return of_task(verdict, reason::RESTARTING, task);
    }
    if let Some(task) = replicas.current().find(|task| task.health() == TaskHealth::Unhealthy) {
        return of_task(verdict, reason::UNHEALTHY, task);
    }
    let mut parts = vec![readiness(replicas)];
    parts.extend(replicas.running_update().map(|update| explained("updating", &update.reason)));
    let slowest = replicas.current().filter(|task| !task.ready).min_by_key(|task| task.state);
    parts.extend(slowest.or_else(|| replicas.stopping().next()).map(describe_task));
    Finding::new(verdict, parts.join("; "))
}

fn readiness(replicas: &Replicas<'_>) -> String {
    let counts = replicas.counts;
    match words::completions(replicas.job) {
        _ if replicas.job.template.is_some() => "ready for its next run".to_owned(),
        Some(completions) => format!("{}/{completions} done", counts.succeeded),
        None => format!("{}/{} ready", counts.ready, counts.desired),
    }
}
