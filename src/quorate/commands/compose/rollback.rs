//! `compose rollback`

use std::time::Duration;

use clap::Args;
use quorate_client::ClientError;
use quorate_wire::api::{ApplyStackResponse, RollbackStackRequest, RollbackStackResponse};
use quorate_wire::status::Reason;

use super::deployed::Stack;
use super::follow::Goal;
use super::general::ChangeArgs;
use super::{plan, up};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::print;
use crate::cli::wait::has_reason;
use crate::commands::job::warn;

/// How long a rollback waits for a removed service to stop. A source's run needs the rest of its time for the rollout.
const PURGE_LIMIT: Duration = Duration::from_secs(90);
/// Each attempt makes the leader plan the whole stack.
const PURGE_POLL: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  # Return to the last revision that was healthy
  quorate compose rollback
  # Show what returning to revision 3 would change
  quorate compose rollback 3 --dry-run";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RollbackArgs {
    /// The revision to restore [default: the newest earlier one that was healthy, or else the previous one]
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(u32).range(1..))]
    number: Option<u32>,
    /// Wait only until the containers have started
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

pub(super) async fn run(context: &Context, args: RollbackArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.change.project)?;
    let request = RollbackStackRequest {
        number: args.number.unwrap_or(0),
        request_id: context.request_id(1)?,
        validate_only: args.change.dry_run,
        ..Default::default()
    };
    let goal = if args.detach { Goal::Started } else { Goal::Healthy };
    Box::pin(restore(context, &stack, request, goal)).await
}

/// Makes the request for `stack`, shows its changes and waits for them.
pub(super) async fn restore(
    context: &Context,
    stack: &Stack,
    request: RollbackStackRequest,
    goal: Goal,
) -> Result<(), Failure> {
    let began = context.clock.monotonic();
    let is_dry_run = request.validate_only;
    let request =
        RollbackStackRequest { namespace: stack.namespace.clone(), name: stack.name.clone(), ..request };
    let response = Box::pin(submit(context, &request)).await?;
    context.observe(response.meta.as_ref());
    if context.json() || context.names_only() {
        context.printer.object(&response, &stack.to_string())?;
    } else {
        let verb = if is_dry_run { "would roll" } else { "rolling" };
        print(&format!("{verb} back to revision {}", response.restored))?;
        plan::show_changes(context, &stack.to_string(), response.changes.clone(), None)?;
    }
    let RollbackStackResponse { changes, revision, operation, warnings, .. } = response;
    for warning in &warnings {
        warn(&context.global, warning);
    }
    if is_dry_run {
        return Ok(());
    }
    let applied = ApplyStackResponse { changes, revision, operation, ..Default::default() };
    Box::pin(up::conclude(context, stack, &applied, goal, began)).await
}

/// Repeats the request while it is refused because a service that it restores is still being removed.
async fn submit(
    context: &Context,
    request: &RollbackStackRequest,
) -> Result<RollbackStackResponse, ClientError> {
    let began = context.clock.monotonic();
    let limit = context.wait_timeout().min(PURGE_LIMIT);
    // The leader would choose the default revision anew each time, and so go further back after someone else's rollback.
    let may_wait = request.number != 0 && !request.validate_only;
    let mut has_warned = false;
    loop {
        let response = context.client.rollback_stack(request.clone()).await;
        let is_purging = response.as_ref().is_err_and(|error| has_reason(error, Reason::JobPurging));
        let has_time = context.clock.monotonic().since(began) < limit;
        if !(is_purging && may_wait && has_time) {
            return response;
        }
        if !has_warned {
            warn(
                &context.global,
                "a service of that revision is still being removed; waiting for it to stop",
            );
            has_warned = true;
        }
        context.clock.sleep(PURGE_POLL).await;
    }
}
