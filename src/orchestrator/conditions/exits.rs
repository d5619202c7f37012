//! Services that have exited with 0, although nothing suggests that they were meant to end.
//!
//! An agent restarts one that was stopped through the engine. A signal straight to the process, or a server's own shutdown
//! command, leaves no such proof. So the cluster only reports these, and `up` starts them.

use std::time::Duration;

use quorate_model::{Job, JobSpec};
use quorate_state::State;
use quorate_wire::api::{self, ServiceVerdict, verdict};

use super::{Condition, Service, Severity, Stack, tasks::has_visitors};

/// A service that has run for this long was a server, and not a one-shot that its file does not declare as such.
const LONG_RUN: Duration = Duration::from_secs(15 * 60);

/// Whether every replica of a server has exited with 0, and stays down by its restart policy.
#[must_use]
pub fn is_exited_server(view: &State, job: &Job) -> bool {
    let is_server = |spec: &JobSpec| has_visitors(spec) || has_run_long(view, job);
    verdict::words::has_exited(&api::job(view, job)) && job.spec().is_some_and(|spec| is_server(spec))
}

fn has_run_long(view: &State, job: &Job) -> bool {
    let Some(newest) = view.tasks_of(job.id).max_by_key(|task| task.id) else { return false };
    newest.status.running_since.is_some_and(|since| newest.status.at.since(since) >= LONG_RUN)
}

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    // The routes and ports of a service have conditions of their own.
    let is_missed = |service: &&Service<'_>| {
        service.status.verdict() == ServiceVerdict::Completed
            && !has_visitors(service.spec)
            && is_exited_server(stack.view, service.job)
    };
    stack.active().filter(is_missed).map(|service| condition(stack, service)).collect()
}

fn condition(stack: &Stack<'_>, service: &Service<'_>) -> Condition {
    let start = stack.compose(&format!("start {}", service.name));
    let remedy =
        format!("run {start}, and give it restart: always; if it is meant to end, set x-quorate.type: batch");
    let message = "it has exited with 0 after a long run, and nobody asked it to stop";
    Condition::new(Severity::Down, verdict::reason::EXITED, service.subject(), message, remedy).of(service)
}
