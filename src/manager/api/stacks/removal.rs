//! What removing or pruning a stack deletes. `PlanStackRemoval` reads that from one view on any manager, like a listing.

use quorate_model::{Invalid, Name, secret::DataKind};
use quorate_state::{State, volume::copies::is_path_on_disk};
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
    let view = core.view(request.read.as_ref()).await?;
    let plan =
        scans::LISTINGS.run(scans::is_large(&view), || decide(&view, &namespace, &stack, &request)).await?;
    let plan = removal::fit(plan, pb::MAX_ITEMS_BYTES).ok_or_else(|| {
        invalid(Invalid::new("stack", "it has too many objects for one plan: list them by stack instead"))
    })?;
    Ok(pb::PlanStackRemovalResponse { meta: Some(core.meta(&view)), ..plan })
}

/// The whole plan, without `meta`.
pub(super) fn decide(
    view: &State,
    namespace: &Name,
    stack: &Name,
    request: &pb::PlanStackRemovalRequest,
) -> Result<pb::PlanStackRemovalResponse, ApiError> {
    check_flags(request).map_err(invalid)?;
    let mut inventory = inventory(view, namespace, stack, Scope::of(request));
    // The files of such a path would go with its record, so no flag deletes that.
    let is_synchronous_path = |volume: &mut pb::Volume| {
        view.volume(&volume.namespace, &volume.name).is_some_and(|record| is_path_on_disk(record.spec()))
    };
    let spared = Vec::from_iter(inventory.volumes.extract_if(.., is_synchronous_path));
    let mut plan = removal::plan(request, inventory)
        .map_err(|UnknownService(service)| unknown_service(namespace, stack, service))?;
    let kept = spared.into_iter().map(|volume| pb::KeptVolume { volume: Some(volume), directory: false });
    plan.kept_volumes.extend(kept);
    Ok(plan)
}

pub(super) fn unknown_service(namespace: &Name, stack: &Name, mut service: String) -> ApiError {
    pb::shorten(&mut service, SHOWN_BYTES);
    ApiError::new(Reason::JobNotFound, format!("stack {namespace}/{stack} has no service {service:?}"))
}

/// What pruning may delete once the stack has settled. The state machine keeps whatever is still in use then.
pub(super) fn candidates_for_pruning(
    view: &State,
    namespace: &Name,
    stack: &Name,
    pruning: pb::StackPruning,
) -> pb::PlanStackRemovalResponse {
    let mut inventory = inventory(view, namespace, stack, Scope::Unused);
    if quorate_orchestrator::stack::is_settling(view, namespace, stack.as_str()) {
        // Their present users may be about to go.
        inventory.secrets.iter_mut().chain(&mut inventory.configs).for_each(|object| object.versions.clear());
        inventory.networks.iter_mut().for_each(|network| network.jobs.clear());
    }
    let request = pb::PlanStackRemovalRequest { prune: Some(pruning), ..Default::default() };
    removal::plan(&request, inventory).unwrap_or_default()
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
        for job in view.stack_jobs(namespace, stack.as_str()) {
            if let Some(spec) = job.spec() {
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
