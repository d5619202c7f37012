//! Lets a service that waits for another one share that one's fate.

use std::collections::BTreeMap;

use quorate_model::recorded::dependencies::awaited_job;

use super::{reason, replicas::Replicas};
use crate::api::start::needs_only_a_start;
use crate::common::Dependency;
use crate::generated::api::{Job, ServiceVerdict, StackServiceStatus};

/// `statuses` has one entry for each of `all`.
pub(super) fn follow(all: &[Replicas<'_>], statuses: &mut [StackServiceStatus]) {
    let positions: BTreeMap<&str, usize> = all.iter().map(|one| one.job.name.as_str()).zip(0..).collect();
    // Verdicts only get worse, so this ends.
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for (position, replicas) in all.iter().enumerate() {
            for dependency in awaited(replicas.job) {
                let other = positions.get(dependency.job.as_str()).map(|other| &statuses[*other]);
                let verdict = fate(dependency, other);
                let status = &mut statuses[position];
                if status.reason == reason::DEPENDENCY && verdict > status.verdict() {
                    let key = format!("{}/{}", replicas.job.namespace, dependency.job);
                    status.set_verdict(verdict);
                    status.remedy = format!("start or fix that job first; see quorate status {key}");
                    has_changed = true;
                }
            }
        }
    }
}

/// The required dependencies that are not met.
fn awaited(job: &Job) -> impl Iterator<Item = &Dependency> {
    let options = job.spec.iter().flat_map(|spec| &spec.job_options);
    options
        .flat_map(|options| &options.depends_on)
        .filter(|dependency| !dependency.optional)
        .filter(|dependency| job.waiting_for.iter().any(|entry| awaited_job(entry) == dependency.job))
}

fn fate(dependency: &Dependency, other: Option<&StackServiceStatus>) -> ServiceVerdict {
    use ServiceVerdict::{Completed, Failed, Paused, Progressing, Stalled, Stopped};
    // Nothing in this stack will bring it up.
    let Some(other) = other else { return Stalled };
    let runs_now_and_then = other.started && other.reason == reason::CRASH_LOOP;
    match other.verdict() {
        Failed if runs_now_and_then && needs_only_a_start(dependency) => Stalled,
        Failed => Failed,
        Stalled | Stopped | Paused | Completed => Stalled,
        _ if !other.start_error.is_empty() => Stalled,
        _ => Progressing,
    }
}
