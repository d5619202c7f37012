//! `PlanStackRemoval`. Like a listing, it reads one view on any manager.

use quorate_model::{Invalid, Name, secret::DataKind};
use quorate_state::State;
use quorate_wire::{
    api::{
        self as pb, namespace,
        removal::{self, Inventory, Scope, UnknownService},
    },
    status::{ApiError, Reason},
};

use crate::{
    api::{networks, secrets, volumes},
    core::{Core, scans},
    request::{invalid, name},
};

/// The length to which an unknown service is shortened in an error.
const SHOWN_BYTES: usize = 256;

pub(super) async fn plan(
    core: &Core,
    request: pb::PlanStackRemovalRequest,
) -> Result<pb::PlanStackRemovalResponse, ApiError> {
    let namespace = namespace(&request.namespace)?;
    let stack = name("stack", &request.stack)?;
    check_flags(&request).map_err(invalid)?;
    let view = core.view(request.read.as_ref()).await?;
    let decide = || removal::plan(&request, inventory(&view, &namespace, &stack, Scope::of(&request)));
    let planned = scans::LISTINGS.run(scans::is_large(&view), decide).await;
    let plan = planned.map_err(|UnknownService(mut service)| {
        pb::shorten(&mut service, SHOWN_BYTES);
        ApiError::new(Reason::JobNotFound, format!("stack {namespace}/{stack} has no service {service:?}"))
    })?;
    let plan = removal::fit(plan, pb::MAX_ITEMS_BYTES).ok_or_else(|| {
        invalid(Invalid::new("stack", "it has too many objects for one plan: list them by stack instead"))
    })?;
    Ok(pb::PlanStackRemovalResponse { meta: Some(core.meta(&view)), ..plan })
}

/// Refuses the fields that the plan would ignore.
fn check_flags(request: &pb::PlanStackRemovalRequest) -> Result<(), Invalid> {
    if request.prune.is_some() && !request.services.is_empty() {
        return Err(Invalid::new("services", "pruning removes no jobs: leave out services or prune"));
    }
    for (field, is_set) in [("volumes", request.volumes), ("directories", request.directories)] {
        if is_set && !Scope::of(request).has_volumes() {
            return Err(Invalid::new(field, "data is deleted only with the whole stack: leave it out"));
        }
    }
    Ok(())
}

/// The stack's objects of the kinds in `scope`. The access rule has checked that the caller may list those.
fn inventory(view: &State, namespace: &Name, stack: &Name, scope: Scope) -> Inventory {
    let mut inventory = Inventory::default();
    if scope.has_jobs() {
        for job in view.jobs_by_name(Some(namespace), None) {
            if let Some(spec) = job.spec().filter(|spec| spec.job_options.stack == stack.as_str()) {
                let spec = Some(pb::JobSpec::from(&**spec));
                inventory.jobs.push(pb::Job { name: job.name.to_string(), spec, ..pb::Job::default() });
            }
        }
    }
    if scope.has_resources() {
        inventory.secrets = secrets::of_stack(view, DataKind::Secret, namespace, stack);
        inventory.configs = secrets::of_stack(view, DataKind::Config, namespace, stack);
        inventory.networks = networks::of_stack(view, namespace, stack);
    }
    if scope.has_volumes() {
        inventory.volumes = volumes::of_stack(view, namespace, stack);
    }
    inventory
}
