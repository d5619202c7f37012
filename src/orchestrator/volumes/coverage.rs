//! The writable mounts that backups and standby copies leave out.

use std::fmt;

use quorate_model::{
    Job, JobSpec, Name, Volume,
    volume::{Exemption, is_interface, is_system_path},
};
use quorate_state::{
    State,
    volume::{
        groups,
        locations::{
            self,
            mounts::{self, Mounted},
        },
        reach,
    },
};

/// A mount whose data is in no backup and no standby copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftOut {
    /// The job that writes it.
    pub job: String,
    /// The path, or the name of the volume.
    pub source: String,
    /// Why, and what to do about it.
    pub reason: String,
    /// Whether that is by design: it is shared storage or a system path.
    pub is_declared: bool,
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { job, source, reason, .. } = self;
        write!(f, "job {job} writes {source}, which is not backed up and has no standby copy: {reason}")
    }
}

/// What the newest versions of these jobs write and protection cannot cover. Sockets, devices, a tmpfs and scratch paths
/// hold nothing worth keeping, and are not listed.
#[must_use]
pub fn left_out<'a>(state: &'a State, namespace: &str, jobs: &[&'a Job]) -> Vec<LeftOut> {
    let mut all = Vec::new();
    for job in jobs {
        let Some(spec) = job.spec() else { continue };
        for key in spec.volumes.keys().filter(|key| mounts::is_written(spec, key)) {
            let found = match mounts::of_volume(state, spec, key) {
                Some(mounted) => of_location(state, job, spec, &mounted),
                None => of_volume(state, spec, key),
            };
            all.extend(found.filter(|one| !all.contains(one)));
        }
    }
    all.extend(out_of_reach(state, namespace, jobs));
    all
}

fn entry(spec: &JobSpec, source: &str, reason: impl Into<String>, is_declared: bool) -> LeftOut {
    LeftOut { job: spec.name.to_string(), source: source.to_owned(), reason: reason.into(), is_declared }
}

fn of_volume(state: &State, spec: &JobSpec, key: &Name) -> Option<LeftOut> {
    let Volume::Named { source, options } = spec.volumes.get(key)? else { return None };
    let stored = state.volume(spec.namespace.as_str(), source).filter(|_| options.is_managed());
    let name = format!("volume {source}");
    if options.driver_options.get("type").is_some_and(|kind| kind == "tmpfs") {
        None
    } else if !options.is_local() {
        Some(entry(spec, &name, "it is shared storage, so protect it where it is stored", true))
    } else {
        let has_driver =
            options.has_driver() || stored.is_some_and(|record| !record.spec().driver.is_empty());
        has_driver.then(|| entry(spec, &name, "it is kept by a driver", false))
    }
}

fn of_location(state: &State, job: &Job, spec: &JobSpec, mounted: &Mounted) -> Option<LeftOut> {
    let location = &mounted.location;
    let is_path = location.starts_with('/');
    let by_design = |reason: &str| Some(entry(spec, location, reason, true));
    match spec.exemption(location) {
        Some(Exemption::Scratch) => return None,
        Some(Exemption::Shared) => return by_design("it is listed in sharedPaths"),
        None if is_path && is_interface(location) => return None,
        None if is_system_path(location) => return by_design("it is a system path"),
        None => {}
    }
    let reason = if mounts::is_followed(state, spec, mounted) {
        obstacle(state, job, spec, location)?
    } else if spec.kind.is_global() || spec.allows_fresh_volume() || spec.kind.width() > 1 {
        "each node has its own; use a cluster volume, or list a path in scratchPaths".to_owned()
    } else {
        "list it in placement.withData if it holds data, or a path in scratchPaths if it does not".to_owned()
    };
    Some(entry(spec, location, reason, false))
}

/// Why the record of a location that a job follows does not cover what the job writes.
fn obstacle(state: &State, job: &Job, spec: &JobSpec, location: &str) -> Option<String> {
    let namespace = spec.namespace.as_str();
    let home = locations::overlapping(state, namespace, location).find_map(|record| record.home())?;
    let live = state.tasks_of(job.id).filter(|task| task.is_live() && job.is_current(task.version));
    let mut nodes = live.filter_map(|task| state.node_of(task));
    if let Some(other) = nodes.find(|node| node.name.as_str() != home) {
        return Some(format!("the one on {home} is protected, but the job has its own on {}", other.name));
    }
    let record = locations::find(state, namespace, location).filter(|record| record.written)?;
    locations::unprotected(state, record)
}

/// The locations that the protection of their group may not reach.
fn out_of_reach<'a>(state: &'a State, namespace: &str, jobs: &[&'a Job]) -> Vec<LeftOut> {
    const REASON: &str = "the policy or job with these settings was stored without the permission \"use host-mount\": set it again with that";
    let writes = |job: &&Job| job.spec().is_some_and(|spec| !mounts::written(state, spec).is_empty());
    if !jobs.iter().any(writes) {
        return Vec::new();
    }
    let mut all = Vec::new();
    for group in groups::of_jobs(state, namespace, jobs) {
        if !group.is_split && !reach::withholds(state, namespace, &group) {
            continue;
        }
        for location in group.locations() {
            let mut specs = group.jobs.iter().filter_map(|job| job.spec());
            let writer = specs.find(|spec| mounts::follows(state, spec, location));
            all.extend(writer.map(|spec| entry(spec, location, REASON, false)));
        }
    }
    all
}
