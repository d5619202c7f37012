//! Decides whether a stack's job needs new tasks although its spec has not changed them.

use std::collections::BTreeMap;

use quorate_model::{Job, JobSpec, JobStatus, TaskState};
use quorate_state::{State, pb::RolloutRestart};
use quorate_wire::api as pb;

use crate::api::stacks::input::Stack;

/// The restart that the job needs, if any. `old` is the job before `wanted` was applied to `state`.
pub(super) fn needed(state: &State, stack: &Stack, old: &Job, wanted: &JobSpec) -> Option<RolloutRestart> {
    let job = state.job(old.id)?;
    let already_gets_new_tasks = job.same_since != old.same_since;
    if already_gets_new_tasks {
        return None;
    }
    let stored = job.spec()?;
    let digests = if stack.rest.pull { new_digests(stored, wanted) } else { BTreeMap::new() };
    let has_new_image = !digests.is_empty();
    let is_requested = stack.rest.recreate.iter().any(|name| name == job.name.as_str());
    let needs_restart = is_requested || has_new_image || has_failed(state, job);
    needs_restart.then(|| RolloutRestart {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        expect: None,
        digests,
    })
}

/// The digests of the containers whose tags now resolve to another image, by container.
fn new_digests(stored: &JobSpec, wanted: &JobSpec) -> BTreeMap<String, String> {
    let mut digests = BTreeMap::new();
    for (name, container) in &wanted.containers {
        if let Some(digest) = &container.digest
            && let Some(pinned) = stored.containers.get(name)
            && pinned.digest.as_ref() != Some(digest)
        {
            digests.insert(name.to_string(), digest.clone());
        }
    }
    digests
}

/// Whether the job has given up, or has no task left that works. A service that exited with 0 has not failed.
fn has_failed(state: &State, job: &Job) -> bool {
    // The status decides for a batch, and for a job that is not active. Otherwise the tasks do.
    let is_batch = job.spec().is_some_and(|spec| spec.kind.is_batch());
    if is_batch || job.status != JobStatus::Active {
        return job.status == JobStatus::Failed;
    }
    let summary = pb::job(state, job);
    let counts = summary.counts.unwrap_or_default();
    let current_tasks = || state.tasks_of(job.id).filter(|task| job.is_current(task.version));

    let deployment_failed =
        summary.deployment.is_some_and(|deployment| deployment.status() == pb::DeploymentStatus::Failed);
    let has_given_up = counts.given_up > 0;
    let none_may_run = counts.running + counts.unknown == 0;
    let has_crashed = none_may_run && current_tasks().any(|task| task.status.state.is_failure());
    let is_stuck = deployment_failed || has_given_up || has_crashed;

    // A slot's later task replaces its earlier one in the map.
    let newest_by_slot: BTreeMap<_, _> = current_tasks().map(|task| (task.slot, task.status.state)).collect();
    let exited_cleanly =
        !newest_by_slot.is_empty() && newest_by_slot.values().all(|state| *state == TaskState::Complete);

    is_stuck && !summary.converged && !exited_cleanly
}
