//! Decides whether a stack's job needs new tasks although its spec has not changed them.

use std::collections::BTreeMap;

use quorate_model::{Job, JobSpec};
use quorate_orchestrator::{conditions::is_exited_server, stack::needs_refill};
use quorate_state::{State, pb::RolloutRestart};
use quorate_wire::api as pb;

use crate::api::stacks::input::{Stack, pulls};

/// The restart that the job needs, if any. `old` is the job before `wanted` was applied to `state`.
pub(super) fn needed(state: &State, stack: &Stack, old: &Job, wanted: &JobSpec) -> Option<RolloutRestart> {
    let job = state.job(old.id)?;
    let already_gets_new_tasks = job.same_since != old.same_since;
    if already_gets_new_tasks {
        return None;
    }
    let stored = job.spec()?;
    let is_pulled = pulls(&stack.rest, &job.name);
    let digests = new_digests(stored, wanted, is_pulled);
    let has_new_image = is_pulled && !digests.is_empty();
    let is_requested = stack.rest.recreate.iter().any(|name| name == job.name.as_str());
    // The follow-up replaces exited replicas, and leaves the running ones alone.
    let is_refilled = || needs_refill(state, job);
    let is_down = || pb::job(state, job).has_failed || is_exited_server(state, job);
    let is_retried = || stack.starts(&job.name) && is_down() && !is_refilled();
    let needs_restart = is_requested || has_new_image || is_retried();
    needs_restart.then(|| RolloutRestart {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        expect: None,
        digests,
    })
}

/// The digests that a restart sets, by container: those that were missing, and after a pull those of moved tags.
fn new_digests(stored: &JobSpec, wanted: &JobSpec, is_pulled: bool) -> BTreeMap<String, String> {
    let mut digests = BTreeMap::new();
    for (name, container) in &wanted.containers {
        if let Some(digest) = &container.digest
            && let Some(pinned) = stored.containers.get(name)
            && pinned.digest.as_ref().is_none_or(|old| is_pulled && old != digest)
        {
            digests.insert(name.to_string(), digest.clone());
        }
    }
    digests
}
