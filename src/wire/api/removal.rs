//! What removing or pruning a stack deletes, and in which order.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_model::{
    dependency::removal_waves,
    job::SERVICE_LABEL,
    stack::{SOURCE_LABEL, directory_key},
};

use super::size::ByteBudget;
use crate::{
    common::volume::Source,
    generated::api::{
        DataObject, Job, KeptVolume, Network, PlanStackRemovalRequest, PlanStackRemovalResponse, RemovalWave,
        StackPruning, Volume,
    },
};

/// The part of a stack that a request is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Everything.
    Whole,
    /// The jobs of some services.
    Services,
    /// The secrets, configs and networks that no job uses.
    Unused,
}

impl Scope {
    /// The scope of a request.
    #[must_use]
    pub fn of(request: &PlanStackRemovalRequest) -> Self {
        if request.prune.is_some() {
            Self::Unused
        } else if request.services.is_empty() {
            Self::Whole
        } else {
            Self::Services
        }
    }

    /// Whether the plan reads jobs.
    #[must_use]
    pub fn has_jobs(self) -> bool {
        self != Self::Unused
    }

    /// Whether the plan reads secrets, configs and networks.
    #[must_use]
    pub fn has_resources(self) -> bool {
        self != Self::Services
    }

    /// Whether the plan reads volumes.
    #[must_use]
    pub fn has_volumes(self) -> bool {
        self == Self::Whole
    }
}

/// The objects of one stack, as they are listed. Kinds outside the request's [`Scope`] are ignored.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    /// Its jobs. Only their names and specs are read.
    pub jobs: Vec<Job>,
    /// Its secrets.
    pub secrets: Vec<DataObject>,
    /// Its configs.
    pub configs: Vec<DataObject>,
    /// Its networks.
    pub networks: Vec<Network>,
    /// Its volumes.
    pub volumes: Vec<Volume>,
}

/// A requested service that the stack does not have.
#[derive(Debug, PartialEq, Eq)]
pub struct UnknownService(pub String);

/// Plans a removal. The response has no `meta`.
///
/// # Errors
/// The first requested service that the stack does not have.
pub fn plan(
    request: &PlanStackRemovalRequest,
    inventory: Inventory,
) -> Result<PlanStackRemovalResponse, UnknownService> {
    if let Some(pruning) = &request.prune {
        return Ok(prune(pruning, inventory));
    }
    let jobs = select(inventory.jobs, &request.services)?;
    let mut plan = PlanStackRemovalResponse { waves: waves(&jobs), ..Default::default() };
    if Scope::of(request) == Scope::Services {
        return Ok(plan);
    }
    plan.secrets = inventory.secrets.into_iter().map(|secret| secret.name).collect();
    plan.configs = inventory.configs.into_iter().map(|config| config.name).collect();
    plan.networks = inventory.networks.into_iter().map(|network| network.name).collect();
    for volume in inventory.volumes {
        let directory = may_hold_directory(&request.stack, &jobs, &volume.name);
        let is_deleted = if !directory {
            request.volumes
        } else if is_known_directory(&volume) {
            request.directories
        } else {
            // A named volume such as `backup-20241231` looks the same, so neither flag is enough.
            request.volumes && request.directories
        };
        if is_deleted {
            plan.volumes.push(volume.name);
        } else {
            plan.kept_volumes.push(KeptVolume { volume: Some(volume), directory });
        }
    }
    Ok(plan)
}

/// Makes a plan fit in about `bytes` by omitting kept volumes. `None` if the deletions alone are too large, because a
/// client that carried out a part of them would take the stack for removed.
#[must_use]
pub fn fit(mut plan: PlanStackRemovalResponse, bytes: usize) -> Option<PlanStackRemovalResponse> {
    let kept = std::mem::take(&mut plan.kept_volumes);
    let total = kept.len();
    let room = bytes.checked_sub(plan.encoded_len())?;
    plan.kept_volumes = ByteBudget::new(room).take(kept);
    plan.omitted_kept_volumes = u32::try_from(total - plan.kept_volumes.len()).ok()?;
    Some(plan)
}

/// The jobs of `services`, or all of them if none is named. A service is named as in its Compose file, or by its job.
/// A name that is both one service's and another's job's means the service.
///
/// # Errors
/// The first service that has no job.
pub fn select(mut jobs: Vec<Job>, services: &[String]) -> Result<Vec<Job>, UnknownService> {
    if services.is_empty() {
        return Ok(jobs);
    }
    let known: BTreeSet<&String> = jobs.iter().flat_map(names_of).collect();
    if let Some(unknown) = services.iter().find(|service| !known.contains(service)) {
        return Err(UnknownService(unknown.clone()));
    }
    let wanted: BTreeSet<&String> = services.iter().collect();
    let service_names: BTreeSet<String> = jobs.iter().filter_map(service_of).cloned().collect();
    jobs.retain(|job| {
        let is_named_by_service = service_of(job).is_some_and(|name| wanted.contains(name));
        let is_named_by_job = wanted.contains(&job.name) && !service_names.contains(&job.name);
        is_named_by_service || is_named_by_job
    });
    Ok(jobs)
}

fn service_of(job: &Job) -> Option<&String> {
    job.spec.as_ref()?.labels.get(SERVICE_LABEL)
}

fn names_of(job: &Job) -> impl Iterator<Item = &String> {
    service_of(job).into_iter().chain([&job.name])
}

fn waves(jobs: &[Job]) -> Vec<RemovalWave> {
    let by_name: BTreeMap<&str, &Job> = jobs.iter().map(|job| (job.name.as_str(), job)).collect();
    let dependencies = |name: &str| {
        let options = by_name.get(name).copied().and_then(|job| job.spec.as_ref()?.job_options.as_ref());
        options.into_iter().flat_map(|options| &options.depends_on).map(|one| one.job.as_str())
    };
    let waves = removal_waves(jobs.iter().map(|job| job.name.as_str()), dependencies);
    waves
        .into_iter()
        .map(|wave| RemovalWave { jobs: wave.into_iter().map(str::to_owned).collect() })
        .collect()
}

/// Whether a volume says that it holds a `./directory`.
#[must_use]
pub fn is_known_directory(volume: &Volume) -> bool {
    volume.labels.contains_key(SOURCE_LABEL)
}

/// Whether a volume may stand in for a `./directory`, which Docker Compose never deletes.
fn may_hold_directory(stack: &str, jobs: &[Job], volume: &str) -> bool {
    let Some(directory_key) = directory_key(stack, volume) else { return false };
    let mut declared = jobs.iter().filter_map(|job| job.spec.as_ref()).flat_map(|spec| &spec.volumes);
    let has_other_key = declared.any(|(key, declared)| {
        key != directory_key
            && matches!(&declared.source, Some(Source::Named(named)) if named.source == volume)
    });
    !has_other_key
}

fn prune(pruning: &StackPruning, inventory: Inventory) -> PlanStackRemovalResponse {
    let unused_data = |objects: Vec<DataObject>| {
        let is_unused = |object: &DataObject| object.versions.iter().all(|version| version.jobs.is_empty());
        objects.into_iter().filter(is_unused).map(|object| object.name)
    };
    let unused_networks = inventory.networks.into_iter().filter(|network| network.jobs.is_empty());
    PlanStackRemovalResponse {
        secrets: without(unused_data(inventory.secrets), &pruning.keep_secrets),
        configs: without(unused_data(inventory.configs), &pruning.keep_configs),
        networks: without(unused_networks.map(|network| network.name), &pruning.keep_networks),
        ..Default::default()
    }
}

fn without(names: impl Iterator<Item = String>, kept: &[String]) -> Vec<String> {
    let kept: BTreeSet<&String> = kept.iter().collect();
    names.filter(|name| !kept.contains(name)).collect()
}

#[cfg(test)]
mod tests;
