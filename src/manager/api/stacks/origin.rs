//! Writes to a stack that follows a repository: those of its source's run, and those by hand.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use quorate_model::Name;
use quorate_state::{State, source, stack::decode_spec};
use quorate_wire::{
    api::{RollbackStackRequest, StackPruning},
    status::{ApiError, Reason},
};

use super::input::Stack;
use crate::{
    access::{self, caller::Credential},
    relay::Relays,
};

/// Checks that a request with an origin comes from the run in progress. `view` must be the leader's, since a follower
/// may not know a run that has just begun.
pub(super) fn check(view: &State, stack: &Stack) -> Result<(), ApiError> {
    let Some(origin) = &stack.rest.origin else { return Ok(()) };
    let namespace = stack.namespace.as_str();
    let name = stack.name.as_str();
    source::check_origin(view, namespace, name, origin)?;
    let run = view.source(namespace, name).and_then(source::running);
    let token = run.map(|run| Credential::Token(run.token_id.clone()));
    // Plaintext modes have no callers.
    let is_foreign = access::current().is_some_and(|call| Some(&call.caller.credential) != token.as_ref());
    if is_foreign {
        let text = format!("only the run of source {namespace}/{name} may set origin: leave it out");
        return Err(ApiError::new(Reason::PermissionDenied, text));
    }
    Ok(())
}

/// Refuses a run's request while an image of its `changed` jobs does not exist, as when a pipeline is still pushing it.
/// The other jobs would be replaced and rolled back for nothing. A sync goes ahead once, since a registry may only be slow.
pub(super) async fn check_images(
    relays: &Relays,
    view: &State,
    stack: &Stack,
    changed: &BTreeSet<String>,
) -> Result<(), ApiError> {
    let is_run = stack.rest.origin.is_some() && !stack.is_rollback();
    let source = view.source(stack.namespace.as_str(), stack.name.as_str());
    if !is_run || source.is_none_or(|source| source.is_requested && source.retries == 0) {
        return Ok(());
    }
    let mut checks = BTreeMap::new();
    for spec in stack.jobs.iter().filter(|spec| changed.contains(spec.name.as_str())) {
        let deployed = view.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
        for container in spec.containers.values().filter(|container| container.digest.is_none()) {
            let is_deployed =
                deployed.is_some_and(|old| old.containers.values().any(|one| one.image == container.image));
            if let Some(image) = container.image.as_ref().filter(|_| !is_deployed) {
                checks.insert(image, Box::pin(relays.check_image(view, spec, container)));
            }
        }
    }
    let images: Vec<&String> = checks.keys().copied().collect();
    for (image, result) in images.into_iter().zip(join_all(checks.into_values()).await) {
        result.map_err(|why| {
            ApiError::new(Reason::WrongState, format!("image {image} is unavailable: {why}"))
                .with("image", image)
        })?;
    }
    Ok(())
}

/// The jobs that a rollback restores: for a run, those that it has changed. `None` means all.
pub(super) fn jobs_to_restore<'a>(view: &'a State, request: &RollbackStackRequest) -> Option<&'a [String]> {
    let namespace = quorate_wire::api::namespace(&request.namespace).ok()?;
    let source = view.source(namespace.as_str(), &request.name).filter(|_| request.origin.is_some())?;
    source::jobs_to_restore(view, source)
}

/// Whether the request must be written even if no object changes: a run records its commit, and a rollback pauses.
pub(super) fn affects_source(view: &State, stack: &Stack) -> bool {
    stack.rest.origin.is_some() || (stack.is_rollback() && is_followed(view, stack))
}

/// Exempts what the stack's revisions use from a run's pruning. The commit may yet fail, and a rollback is refused once a
/// value that it needs is gone.
pub(super) fn keep_for_rollbacks(view: &State, stack: &Stack, pruning: &mut StackPruning) {
    for revision in view.stack_revisions(&stack.namespace, stack.name.as_str()) {
        pruning.keep_secrets.extend(revision.secrets.keys().cloned());
        pruning.keep_configs.extend(revision.configs.keys().cloned());
        // A revision does not list the credentials of registries and backups.
        for spec in revision.jobs.iter().filter_map(decode_spec) {
            let logins = spec.containers.values().filter_map(|container| container.registry_secret());
            pruning.keep_secrets.extend(logins.map(|login| login.name().to_owned()));
            if let Some(backup) = &spec.job_options.backup {
                pruning
                    .keep_secrets
                    .extend([backup.password_secret.clone(), backup.credentials_secret.clone()]);
            }
        }
    }
}

/// The warning for an `up` by hand.
pub(super) fn drift_warning(view: &State, stack: &Stack) -> Option<String> {
    let Stack { namespace, name, .. } = stack;
    let is_one_off = stack.jobs.iter().any(|spec| spec.task_options.one_off.is_some());
    let is_manual_up = stack.rest.origin.is_none() && !stack.is_rollback() && !is_one_off;
    (is_manual_up && !stack.is_image_update && is_followed(view, stack)).then(|| {
        format!(
            "stack {name} follows a Git repository, whose next change of these services replaces this one: commit it there, or run \
             quorate source pause {name} -n {namespace}"
        )
    })
}

/// The warning for a rollback by hand.
pub(super) fn pause_warning(view: &State, namespace: &Name, name: &Name) -> Option<String> {
    view.source(namespace.as_str(), name.as_str())?;
    Some(format!(
        "a rollback pauses source {name}: to follow the repository again, run quorate source resume {name} -n {namespace}"
    ))
}

fn is_followed(view: &State, stack: &Stack) -> bool {
    view.source(stack.namespace.as_str(), stack.name.as_str()).is_some_and(|found| !source::is_paused(found))
}
