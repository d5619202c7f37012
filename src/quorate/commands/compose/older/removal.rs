//! Removes a stack with single calls.

use quorate_client::ClientError;
use quorate_model::stack::STACK_LABEL;
use quorate_wire::api::removal::{self, Inventory, Scope};
use quorate_wire::api::{
    self, PlanStackRemovalRequest, RemoveStackRequest, RemovedObject, StackOperation, StackOperationState,
};
use quorate_wire::status::Reason;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::wait::has_reason;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::progress::until;
use crate::commands::job::warn;
use crate::commands::volume::erasure::{self, Deleted};

/// Does what the leader would, and describes it as the leader would.
pub(crate) async fn remove(
    context: &Context,
    stack: &Stack,
    request: RemoveStackRequest,
) -> Result<StackOperation, Failure> {
    let RemoveStackRequest { name, services, volumes, directories, validate_only, grace, .. } = request;
    if grace.is_some() {
        warn(&context.global, "until the cluster is upgraded, each service gets its stop_grace_period");
    }
    let request =
        PlanStackRemovalRequest { stack: name, services, volumes, directories, ..Default::default() };
    let inventory = Box::pin(list(context, stack, Scope::of(&request))).await?;
    let plan = removal::plan(&request, inventory).map_err(|unknown| stack.lacks(unknown))?;
    let waves = plan.waves.into_iter().map(|wave| ("job", wave.jobs));
    let others = [
        ("secret", plan.secrets),
        ("config", plan.configs),
        ("network", plan.networks),
        ("volume", plan.volumes),
    ];
    let mut removed = Vec::new();
    let mut erased = Vec::new();
    for (kind, names) in waves.chain(others) {
        for name in &names {
            let deleted = if validate_only { Ok(None) } else { delete(context, stack, kind, name).await };
            match deleted {
                Ok(volume) => {
                    erased.extend(volume);
                    removed.push(RemovedObject { kind: kind.to_owned(), name: name.clone() });
                }
                // Another client has deleted it.
                Err(error)
                    if has_reason(&error, Reason::JobNotFound)
                        || has_reason(&error, Reason::ResourceNotFound) => {}
                Err(error) if kind != "volume" && has_reason(&error, Reason::ResourceInUse) => {
                    warn(&context.global, Failure::from(error).message());
                }
                Err(error) => return Err(error.into()),
            }
        }
        if kind == "job" && !validate_only {
            until(context, Some(context.wait_timeout()), "the services to be removed", async || {
                Ok(stack.jobs(context, &[]).await?.iter().all(|job| !names.contains(&job.name)).then_some(()))
            })
            .await?;
        }
    }
    erasure::wait(context, &mut erased).await?;
    let state = StackOperationState::Succeeded.into();
    Ok(StackOperation { state, removed, kept_volumes: plan.kept_volumes, ..Default::default() })
}

/// Returns a deleted volume, whose data may still exist.
async fn delete(
    context: &Context,
    stack: &Stack,
    kind: &str,
    name: &str,
) -> Result<Option<Deleted>, ClientError> {
    macro_rules! request {
        ($request:ident) => {
            api::$request { namespace: stack.namespace.clone(), name: name.to_owned(), ..Default::default() }
        };
    }
    let client = &context.client;
    match kind {
        "job" => client
            .delete_job(api::DeleteJobRequest { purge: true, ..request!(DeleteJobRequest) })
            .await
            .map(|_| None),
        "secret" => client.delete_secret(request!(DeleteSecretRequest)).await.map(|_| None),
        "config" => client.delete_config(request!(DeleteConfigRequest)).await.map(|_| None),
        "network" => client.delete_network(request!(DeleteNetworkRequest)).await.map(|_| None),
        _ => Deleted::request(context, request!(DeleteVolumeRequest)).await.map(Some),
    }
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
