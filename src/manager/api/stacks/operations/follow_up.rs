//! The intent that an `up` or a rollback records with its writes.

use quorate_model::{JobStatus, Name};
use quorate_orchestrator::stack::{self, Deletions};
use quorate_state::{Command, State, pb::intent_operation::Action};
use quorate_wire::{api as pb, status::ApiError};

use super::{anonymous_volumes, authorization};
use crate::api::stacks::removal;

/// What the request asks for beyond its writes.
#[derive(Default)]
pub(in crate::api::stacks) struct FollowUp {
    /// All its jobs, changed or not.
    pub(in crate::api::stacks) jobs: Vec<Name>,
    /// Whether they should run.
    pub(in crate::api::stacks) start: bool,
    /// Whether they do not wait for other jobs.
    pub(in crate::api::stacks) no_deps: bool,
    /// Whether the stack had a running intent. Trying the writes on a copy may have ended it there.
    pub(in crate::api::stacks) may_supersede: bool,
    /// The jobs whose anonymous volumes are deleted.
    pub(in crate::api::stacks) renew_volumes: Vec<Name>,
    pub(in crate::api::stacks) prune: Option<pb::StackPruning>,
}

/// The command to apply last, if any. `after` has the request's writes.
pub(in crate::api::stacks) fn follow_up(
    after: &State,
    namespace: &Name,
    stack: &Name,
    FollowUp { jobs, start, no_deps, may_supersede, renew_volumes: mut renewed_jobs, prune }: FollowUp,
) -> Result<Option<Command>, ApiError> {
    let volumes = anonymous_volumes::of_jobs(after, namespace, stack, &renewed_jobs);
    // The others keep running. One that was written as stopped needs its start in any case.
    let is_stopped =
        |name: &Name| after.job_named(namespace, name).is_some_and(|job| job.status == JobStatus::Stopped);
    renewed_jobs.retain(|name| anonymous_volumes::has_any(after, namespace, stack, name) || is_stopped(name));
    let pb::PlanStackRemovalResponse { secrets, configs, networks, .. } = prune
        .map(|pruning| removal::candidates_for_pruning(after, namespace, stack, pruning))
        .unwrap_or_default();
    let deletions = Deletions { secrets, configs, networks, volumes };
    let wanted = stack::FollowUp { jobs, start, no_deps, may_supersede, renewed_jobs, deletions };
    let Some(record) = stack::plan_follow_up(after, namespace, stack, &wanted) else { return Ok(None) };
    // Whoever may apply a job may also replace its tasks, which covers the other steps.
    record.intent.iter().try_for_each(|intent| authorization::check_deletions(after, intent))?;
    Ok(Some(Action::Record(record).into()))
}
