//! Gets the plan for removing or pruning a stack, from a manager of any release.

use quorate_client::ClientError;
use quorate_model::stack::STACK_LABEL;
use quorate_wire::api::removal::{self, Inventory, Scope};
use quorate_wire::api::{self, PlanStackRemovalRequest, PlanStackRemovalResponse};
use quorate_wire::status::Reason;

use super::deployed::Stack;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::wait::{has_reason, is_from_older_manager};

/// The complete plan. `request` needs only the fields that say what to remove.
pub(super) async fn plan(
    context: &Context,
    stack: &Stack,
    mut request: PlanStackRemovalRequest,
) -> Result<PlanStackRemovalResponse, Failure> {
    let scope = Scope::of(&request);
    request.namespace.clone_from(&stack.namespace);
    request.stack.clone_from(&stack.name);
    // Whatever --consistency says, secrets, configs and networks are chosen from the latest state.
    request.read = if scope.has_resources() { None } else { context.read() };
    match Box::pin(context.client.plan_stack_removal(request.clone())).await {
        Ok(plan) if plan.omitted_kept_volumes == 0 => return Ok(plan),
        Err(error) if !listing_can_answer(&error) => return Err(error.into()),
        Ok(_) | Err(_) => {}
    }
    let inventory = Box::pin(list(context, stack, scope)).await?;
    removal::plan(&request, inventory).map_err(|unknown| stack.lacks(unknown))
}

fn listing_can_answer(error: &ClientError) -> bool {
    let may_be_too_large = has_reason(error, Reason::ArgumentInvalid);
    // Planning here finds out which service it is, for the same message and hint as from other commands.
    let lacks_service = has_reason(error, Reason::JobNotFound);
    is_from_older_manager(error) || may_be_too_large || lacks_service
}

/// Lists only the kinds in `scope`, because the caller may have no permission for the others.
async fn list(context: &Context, stack: &Stack, scope: Scope) -> Result<Inventory, Failure> {
    macro_rules! labelled {
        ($items:ident, $request:ident) => {{
            let namespace = stack.namespace.clone();
            let selector = format!("{STACK_LABEL}={}", stack.name);
            pages::$items(context, api::$request { namespace, selector, ..Default::default() }).await?.$items
        }};
    }
    let mut inventory = Inventory::default();
    if scope.has_jobs() {
        inventory.jobs = stack.jobs(context, &[]).await?;
    }
    if scope.has_resources() {
        inventory.secrets = labelled!(secrets, ListSecretsRequest);
        inventory.configs = labelled!(configs, ListConfigsRequest);
        inventory.networks = labelled!(networks, ListNetworksRequest);
    }
    if scope.has_volumes() {
        inventory.volumes = stack.volumes(context).await?;
    }
    Ok(inventory)
}
