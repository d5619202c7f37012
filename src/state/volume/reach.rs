//! Keeps the paths of nodes out of the reach of callers who may not mount them.

use quorate_model::{JobSpec, protection::standby_interval};
use quorate_proto::common::VolumePolicy;

use super::{
    groups::Group,
    locations::{self, mounts},
    policies,
};
use crate::{State, feature::Feature};

/// Whether a stored policy may decide about a group.
#[must_use]
pub fn of_policy(policy: &VolumePolicy, group: &Group<'_>) -> bool {
    policy.covers_paths || group.locations().next().is_none()
}

/// Whether the settings of a job may decide about a group.
///
/// Whoever may mount one path may mount all. A job shows that by a path of its own, or by one that its stack writes. Volumes
/// of the engine have permissions of their own, so otherwise the stack must mount each location.
#[must_use]
pub fn of_job(state: &State, spec: &JobSpec, group: &Group<'_>) -> bool {
    if group.locations().next().is_none() {
        return true;
    }
    let stack = &spec.job_options.stack;
    let others = group.jobs.iter().filter_map(|job| job.spec());
    let of_stack = others.filter(|other| !stack.is_empty() && other.job_options.stack == *stack);
    let mut proven = mounts::followed(state, spec);
    proven.extend(of_stack.flat_map(|other| mounts::written(state, other)));
    proven.iter().any(|one| one.location.starts_with('/'))
        || group.locations().all(|location| proven.iter().any(|one| one.location == location))
}

/// Whether the settings of this job could reach a path through another job of its stack.
#[must_use]
pub fn stack_writes_paths(state: &State, spec: &JobSpec) -> bool {
    let stack = &spec.job_options.stack;
    let writes_path =
        |other: &JobSpec| mounts::written(state, other).iter().any(|one| one.location.starts_with('/'));
    !stack.is_empty()
        && state
            .stack_jobs(&spec.namespace, stack)
            .filter_map(|job| job.spec())
            .any(|other| writes_path(other))
}

/// Whether a command for this volume or path would act on a location, or on a copy of one.
#[must_use]
pub fn involves_paths(state: &State, namespace: &str, name: &str) -> bool {
    if !state.has(Feature::ProtectedPaths) {
        return false;
    }
    let resolved = locations::resolve(state, namespace, name);
    let is_location =
        state.volume(namespace, &resolved).is_some_and(|record| !record.spec().location.is_empty());
    name.starts_with('/')
        || is_location
        || Group::containing(state, namespace, &resolved).locations().next().is_some()
}

/// Whether a group lacks protection that it would have if its locations were volumes.
#[must_use]
pub fn withholds<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> bool {
    let mut stored = state.list::<VolumePolicy>(&format!("{namespace}/"));
    let mut specs = group.jobs.iter().filter_map(|job| job.spec());
    if group.locations().next().is_none()
        || (stored.all(|policy| policy.covers_paths) && specs.all(|spec| of_job(state, spec, group)))
    {
        return false;
    }
    let mut plain = group.clone();
    let paths = plain.volumes.extract_if(.., |record| !record.spec().location.is_empty());
    let names: Vec<String> = paths.map(|record| record.spec().name.clone()).collect();
    plain.absent.extend(names);
    let protection = |group: &Group<'a>| {
        let backup = policies::backup(state, namespace, group);
        let standby = policies::standby(state, namespace, group);
        (backup.target, backup.schedule, standby_interval(&standby))
    };
    protection(&plain) != protection(group)
}
