//! What `up` and `down` do below cluster version 4, where the managers neither store stacks nor carry out operations.

pub(super) mod removal;

use quorate_client::ClientError;
use quorate_wire::api::{ListStackRevisionsRequest, StackStatus, verdict};
use quorate_wire::status::Reason;

use super::deployed::Stack;
use super::selection;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::{has_reason, is_from_older_manager};

pub(super) fn is_too_old(error: &ClientError) -> bool {
    is_from_older_manager(error) || has_reason(error, Reason::ClusterTooOld)
}

/// Asks in advance, because an older manager ignores the fields of a request that it does not know.
pub(super) async fn is_current(context: &Context, stack: &Stack) -> Result<bool, Failure> {
    let request = ListStackRevisionsRequest {
        namespace: stack.namespace.clone(),
        name: stack.name.clone(),
        ..Default::default()
    };
    match context.client.list_stack_revisions(request).await {
        Err(error) if is_too_old(&error) => Ok(false),
        Err(error) if !has_reason(&error, Reason::ResourceNotFound) => Err(error.into()),
        _ => Ok(true),
    }
}

/// The error for a command or flag that needs the upgrade.
pub(super) fn refusal(what: &str) -> Failure {
    Failure::new(exit::ERROR, format!("{what} needs cluster version 4; nothing was changed"))
        .hint("upgrade every manager; quorate raft status shows their versions")
        .hint("until then, use the CLI of their release, or compose up, compose down and quorate job")
}

/// Turns the error of a call that `what` has made into a failure.
pub(super) fn explain(what: &str) -> impl FnOnce(ClientError) -> Failure {
    move |error| if is_too_old(&error) { refusal(what) } else { error.into() }
}

/// Applies the managers' rules to the listed jobs and tasks. There are no conditions.
pub(super) async fn status(
    context: &Context,
    stack: &Stack,
    since_revision: u64,
) -> Result<StackStatus, Failure> {
    let mut jobs = Vec::new();
    for job in selection::jobs(context, stack).await? {
        let tasks = stack.tasks(context, &job.name, true).await?;
        jobs.push((job, tasks));
    }
    Ok(StackStatus {
        services: verdict::services(&jobs, since_revision, context.now()),
        ..Default::default()
    })
}
