//! The errors that end a wait.

use quorate_base::Timestamp;
use quorate_wire::api::Task;

use super::{Goal, Waiting};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::render::progress::Observation;
use crate::render::task::{name, summary};

pub(super) fn failed(waiting: &Waiting<'_>, observed: &Observation, now: Timestamp) -> Failure {
    let key = key(waiting);
    let mut failure = Failure::new(exit::FAILED, format!("job {key} failed"));
    if !observed.job.failure_reason.is_empty() {
        failure = failure.detail(&observed.job.failure_reason);
    }
    if let Some(last) = observed.last_failure() {
        failure =
            failure.detail(format!("last failure: {} {}", name(last), summary(last, now))).hint(logs(last));
    }
    failure.hint(format!("quorate ps {key} -a    show how each task ended"))
}

fn logs(task: &Task) -> String {
    format!("quorate logs {}    show its output", task.id)
}

/// The error for replicas that have exhausted their retries.
pub(crate) fn given_up(key: &str, observed: &Observation, now: Timestamp) -> Failure {
    let count = observed.job.counts.map_or(0, |counts| counts.given_up);
    let (replicas, them) =
        if count == 1 { ("1 replica", "it") } else { (&*format!("{count} replicas"), "them") };
    let message = format!("job {key}: {replicas} failed too often and will not be retried");
    let mut failure = Failure::new(exit::FAILED, message);
    let missing = observed.missing();
    for task in missing.iter().take(3) {
        failure = failure.detail(format!("{} gave up: {}", name(task), summary(task, now)));
    }
    if missing.len() > 3 {
        failure = failure.detail(format!("and {} more", missing.len() - 3));
    }
    failure
        .hint(format!("fix the job file and run it again: changing the spec retries {them}"))
        .hint(format!("quorate stop {key}, then quorate run FILE    retry {them} without changes"))
}

pub(super) fn key(waiting: &Waiting<'_>) -> String {
    format!("{}/{}", waiting.key.namespace, waiting.key.name)
}

pub(super) fn timed_out(context: &Context, waiting: &Waiting<'_>, last: Option<&Observation>) -> Failure {
    let key = key(waiting);
    let now = context.now();
    let Some(observed) = last else {
        return Failure::new(
            exit::UNAVAILABLE,
            format!("job {key}: accepted, but no manager reported its progress"),
        )
        .hint("quorate cluster status    check which managers are reachable");
    };
    let unplaced = observed.unplaced();
    let mut failure = if waiting.goal == Goal::Purged {
        Failure::new(exit::UNAVAILABLE, format!("job {key} has not been purged yet; the operation continues"))
    } else if observed.job.converged && unplaced.is_empty() && !observed.keeps_failing() {
        let message = format!(
            "job {key} is running, but its tasks have not stayed up long enough yet; the operation continues"
        );
        Failure::new(exit::UNAVAILABLE, message)
    } else if observed.keeps_failing() {
        // Scripts need to distinguish a bad release from a slow cluster.
        Failure::new(
            exit::FAILED,
            format!("job {key} has not converged yet: its tasks keep failing; the operation continues"),
        )
    } else if let Some(update) = observed.update().filter(|update| update.unplaceable) {
        Failure::new(exit::UNPLACED, format!("job {key}: accepted, but its new tasks cannot be placed"))
            .detail(crate::render::deployment::reason(update))
    } else if unplaced.is_empty() {
        Failure::new(exit::UNAVAILABLE, format!("job {key} has not converged yet; the operation continues"))
    } else {
        let more = observed.job.counts.map_or(0, |counts| counts.pending);
        Failure::new(exit::UNPLACED, format!("job {key}: accepted, but {more} of its tasks cannot be placed"))
    };
    for dependency in &observed.job.waiting_for {
        failure = failure.detail(format!("waiting for {dependency}"));
    }
    for task in observed.unsettled().into_iter().take(3) {
        failure = failure.detail(format!("{} {}", name(task), summary(task, now)));
    }
    if let Some(failed) = observed.last_failure() {
        let last = format!("last failure: {} {}", name(failed), summary(failed, now));
        failure = failure.detail(last).hint(logs(failed));
    } else if let Some(crashed) = observed.last_restarted().filter(|_| observed.keeps_failing()) {
        let restarts = crashed.restarts;
        failure = failure.detail(format!("restarts of {}: {restarts}", name(crashed))).hint(logs(crashed));
    }
    failure = failure.hint(format!("quorate ps {key} -a    list all tasks"));
    if observed.lacks_room() { failure.hint("quorate node ls    check available capacity") } else { failure }
}

pub(super) fn interrupted(waiting: &Waiting<'_>) -> Failure {
    let key = key(waiting);
    let gone = if waiting.goal == Goal::Purged { " --gone" } else { "" };
    Failure::new(exit::INTERRUPTED, format!("stopped waiting; the operation on job {key} continues"))
        .hint(format!("quorate job wait {key}{gone}    resume waiting"))
        .hint(format!("quorate ps {key}    check progress"))
}
