//! What the cluster's state and its plan mean for a project.

use std::collections::BTreeSet;

use quorate_compose::Project;
use quorate_jobfile::document::Problem;
use quorate_model::Filter;
use quorate_model::dependency::start_order;
use quorate_model::{JobSpec, Volume};
use quorate_wire::api::PlacementReason;
use quorate_wire::api::{JobStatus, PlanStackResponse, StackAction, StackChange};
use quorate_wire::common::NetworkSettings;

use crate::service_of;

/// The way out for services that wait for each other's host ports.
pub const SWAP_REMEDY: &str = "to swap host ports on one node, stop one of the services with quorate compose stop SERVICE, and repeat up";
const ORPHAN_REMEDY: &str = "if a service that is no longer in the file has it, add --remove-orphans";

/// The error for an external volume that the cluster lacks. A node would otherwise create an empty one.
#[must_use]
pub fn missing_volume(volume: &quorate_compose::Volume) -> Problem {
    volume.origin.problem(missing_volume_reason(&volume.name))
}

/// The text of [`missing_volume`], which the leader also uses when no node has the volume.
#[must_use]
pub fn missing_volume_reason(name: &str) -> String {
    format!("external volume {name} does not exist: run quorate volume create {name}")
}

/// Whether the leader asks the nodes for this external volume, and refuses the stack if none has it.
#[must_use]
pub fn is_surveyed(project: &Project, name: &str) -> bool {
    project.services.iter().any(|service| service.spec.data_neighbors().iter().any(|one| one == name))
}

/// An error if the project asks for an encrypted network, and traffic between nodes is not encrypted.
#[must_use]
pub fn unencrypted_network(project: &Project, settings: &NetworkSettings) -> Option<Problem> {
    let is_private = settings.mode == "bridge" || settings.tunnel == "wireguard";
    let network = project.networks.iter().find(|network| network.encrypted && !is_private)?;
    Some(network.origin.problem("an encrypted network needs quorate network configure --tunnel wireguard"))
}

/// A warning for each volume that a deployed job would no longer mount. A changed path or name gives a service another
/// volume, and it would otherwise seem to have lost its data.
#[must_use]
pub fn dropped_volumes(project: &Project, deployed: &[JobSpec]) -> Vec<String> {
    let mut warnings = Vec::new();
    for service in &project.services {
        let job = &service.spec.name;
        let Some(stored) = deployed.iter().find(|spec| spec.name == *job) else { continue };
        // An external volume becomes a cluster volume only in the stored spec.
        let mounts_external = |name: &str| {
            let is_external = project.volumes.iter().any(|volume| volume.external && volume.name == name);
            let is_it = |volume: &Volume| matches!(volume, Volume::Named { source, .. } if source == name);
            is_external && service.spec.volumes.values().any(is_it)
        };
        let is_mounted = |name: &str| {
            service.spec.volume_requests().any(|request| request.source == name) || mounts_external(name)
        };
        for request in stored.volume_requests().filter(|old| !is_mounted(old.source)) {
            warnings
                .push(format!("job {job} no longer mounts volume {}, whose data is kept", request.source));
        }
    }
    warnings
}

/// An error for each new service that has no node because its host ports are taken, unless this update frees some.
#[must_use]
pub fn host_port_clashes(project: &Project, plan: &PlanStackResponse) -> Vec<Problem> {
    let frees = |change: &StackChange| match change.action() {
        StackAction::Update => change.plan.as_ref().is_some_and(|job| job.stops + job.replaces > 0),
        action => action == StackAction::Remove,
    };
    let is_port = |reason: &PlacementReason| reason.filter == Filter::Port.as_str();
    let mut problems = Vec::new();
    for change in &plan.changes {
        let Some((job, service)) = change.plan.as_ref().zip(service_of(project, &change.name)) else {
            continue;
        };
        let clash = job.failures.iter().find(|failure| failure.reasons.iter().any(is_port));
        if !plan.changes.iter().any(|other| other.name != change.name && frees(other)) {
            let others =
                || plan.changes.iter().filter(|other| other.kind == "job" && other.name != change.name);
            let has = |action: StackAction| others().any(|other| other.action() == action);
            let may_swap = change.action() == StackAction::Update && has(StackAction::Update);
            let remedies =
                [may_swap.then_some(SWAP_REMEDY), has(StackAction::Orphan).then_some(ORPHAN_REMEDY)];
            problems.extend(clash.map(|failure| {
                let parts = [failure.summary.as_str()].into_iter().chain(remedies.into_iter().flatten());
                service.problem("ports", &Vec::from_iter(parts).join("; "))
            }));
        }
    }
    problems
}

/// The completed one-shot services that must run again, because a service that awaits them gets new tasks.
#[must_use]
pub fn one_shots_due(project: &Project, plan: &PlanStackResponse) -> BTreeSet<String> {
    let jobs = || plan.changes.iter().filter(|change| change.kind == "job");
    let gets_new_tasks = |change: &&StackChange| {
        let is_stopped = change.job.as_ref().is_some_and(|job| job.status() == JobStatus::Stopped);
        let is_new =
            change.action() == StackAction::Create || (is_stopped && change.action() == StackAction::Update);
        is_new || change.plan.as_ref().is_some_and(|plan| plan.replaces > 0)
    };
    let has_run = |job: &&str| {
        jobs().any(|change| {
            let is_complete = change.job.as_ref().is_some_and(|job| job.converged);
            change.name == *job && change.action() == StackAction::Unchanged && is_complete
        })
    };
    let awaited_one_shots = |job: &str| -> Vec<&str> {
        let dependencies =
            service_of(project, job).into_iter().flat_map(|one| &one.spec.job_options.depends_on);
        let awaited = dependencies.filter(|dependency| dependency.condition == "completed");
        awaited.map(|dependency| dependency.job.as_str()).filter(has_run).collect()
    };
    let changing = jobs().filter(gets_new_tasks).map(|change| change.name.as_str());
    // A one-shot service that runs again gets new tasks itself.
    let starting = start_order(changing, awaited_one_shots);
    starting.into_iter().flat_map(awaited_one_shots).map(str::to_owned).collect()
}
