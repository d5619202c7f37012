//! What jobs count against the caps.
//!
//! The exact usage depends on tasks and deployments, and takes a pass over the namespace. An upper bound depends only on
//! the job's record and is kept in an index, so that a write far from the caps needs no such pass.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{
    Job, JobSpec, JobVersion, Name, Slot,
    caps::{Cap, Usage},
};

use super::Author;
use crate::{Rejection, State, feature::Feature, pb::VolumeRecord};

/// A job counts the size of its largest version, so that a namespace at its cap can still update its jobs. This bounds how
/// much its other versions add.
const FREE_VERSIONS: u64 = 16;

/// The upper bound of a job with these versions.
fn bound<'a>(specs: impl Iterator<Item = &'a JobSpec>, is_active: bool) -> Usage {
    let mut largest = Usage::default();
    let mut total_bytes = 0;
    for usage in specs.map(Usage::of_spec) {
        largest = largest.max(usage);
        total_bytes += usage[Cap::JobBytes];
    }
    largest[Cap::JobBytes] = largest[Cap::JobBytes].max(total_bytes / FREE_VERSIONS);
    if is_active { largest } else { largest.without_tasks() }
}

fn bound_of(job: Option<&Job>) -> Usage {
    job.map(|job| bound(job.specs.values().map(AsRef::as_ref), job.status.wants_tasks())).unwrap_or_default()
}

impl State {
    /// Accounts for a job that is created, changed or deleted.
    pub(crate) fn count_job(&mut self, old: Option<&Job>, new: Option<&Job>) {
        let same_specs = |(old, new): (&Job, &Job)| {
            old.status.wants_tasks() == new.status.wants_tasks()
                && old.specs.values().map(Arc::as_ptr).eq(new.specs.values().map(Arc::as_ptr))
        };
        if let Some(job) = old.or(new).filter(|_| !old.zip(new).is_some_and(same_specs)) {
            self.count_for_caps(job.namespace.as_str(), bound_of(old), bound_of(new));
        }
    }

    /// What a namespace uses of the caps that the replicated state counts.
    #[must_use]
    pub fn cap_usage(&self, namespace: &Name) -> Usage {
        // The bound of a job with one version is exact.
        let updated = self.jobs_by_name(Some(namespace), None).filter(|job| job.specs.len() > 1);
        updated.fold(self.cap_bound(namespace.as_str()), |total, job| {
            let bound = bound_of(Some(job));
            total.minus(bound).plus(self.exact_usage(job, bound[Cap::JobBytes]))
        })
    }

    /// A job keeps the ports, routes and names of every version that runs or may return.
    fn exact_usage(&self, job: &Job, bytes: u64) -> Usage {
        let open = self.deployment(job).filter(|deployment| deployment.is_open());
        let rollback = open.map(|deployment| JobVersion(deployment.from_version));
        let mut usage = Usage::default();
        for (version, spec) in self.runnable_specs(job) {
            let sets_size = job.status.wants_tasks() && (version == job.version || Some(version) == rollback);
            let own = Usage::of_spec(spec);
            usage = usage.max(if sets_size { own } else { own.without_tasks() });
        }
        usage[Cap::JobBytes] = bytes;
        usage
    }

    /// Checks that the caps have room for `spec` as the newest version of an active job.
    ///
    /// # Errors
    /// A rejection that names the cap and how to raise it.
    pub fn check_job_caps(&self, spec: &JobSpec, author: Author) -> Result<(), Rejection> {
        let namespace = spec.namespace.as_str();
        let old = self.job_named(&spec.namespace, &spec.name).map(AsRef::as_ref);
        let mut wanted = Usage::of_spec(spec);
        let mut held = Usage::default();
        if let Some(job) = old {
            let versions = job.specs.values().map(AsRef::as_ref).chain([spec]);
            wanted[Cap::JobBytes] = bound(versions, true)[Cap::JobBytes];
            held = self.exact_usage(job, bound_of(old)[Cap::JobBytes]);
        }
        let mut more = wanted.minus(held);
        let (promised, new) = self.missing_volumes(spec, old.and_then(Job::spec).map(AsRef::as_ref));
        more[Cap::Volumes] = new.saturating_add(self.new_image_volumes(
            spec,
            old.and_then(Job::spec).map(AsRef::as_ref),
            author,
        ));
        let promised = Usage::of(Cap::Volumes, promised);
        let upper = self.cap_bound(namespace).plus(promised);
        match self.broken_cap(namespace, author, upper, upper.plus(more)) {
            None => return Ok(()),
            // For these the bound is exact.
            Some((cap @ (Cap::StoredJobs | Cap::JobBytes | Cap::Volumes), limit)) => {
                return Err(super::refusal(cap, namespace, upper.plus(more)[cap], limit));
            }
            Some(_) => {}
        }
        let before = self.cap_usage(&spec.namespace).plus(promised);
        self.check_caps(namespace, author, before, before.plus(more))
    }

    /// The volumes that the images of a job's further replicas will add.
    ///
    /// Only a node knows an image, and data that it finds is always recorded. So a first deployment can exceed the cap, after
    /// which every further replica counts.
    fn new_image_volumes(&self, spec: &JobSpec, stored: Option<&JobSpec>, author: Author) -> u64 {
        let is_known =
            stored.is_some_and(|old| old.keeps_image_volumes() && old.kind.width() >= spec.kind.width());
        if !self.has(Feature::Stacks) || !spec.keeps_image_volumes() || is_known {
            return 0;
        }
        let namespace = spec.namespace.as_str();
        let limit = self.cap_for(namespace, Cap::Volumes, author);
        let is_exceeded = limit.is_some_and(|limit| self.cap_bound(namespace)[Cap::Volumes] > limit);
        let is_unknown = crate::volume::image_volumes::of_job(self, spec).is_empty();
        crate::volume::image_volumes::expected(self, spec).max((is_exceeded && is_unknown).into())
    }

    /// The cluster volumes that the namespace's active jobs have yet to create, and those that `spec` would add. Both are 0
    /// if it asks for none that the stored spec has not asked for.
    fn missing_volumes(&self, spec: &JobSpec, stored: Option<&JobSpec>) -> (u64, u64) {
        let is_known =
            stored.is_some_and(|old| old.volumes == spec.volumes && old.kind.width() >= spec.kind.width());
        if is_known || self.missing_by_name(spec).all(|(_, count)| count == 0) {
            return (0, 0);
        }
        // Jobs that name the same volume share it.
        let mut wanted: BTreeMap<String, u64> = BTreeMap::new();
        let active = self.jobs_by_name(Some(&spec.namespace), None).filter(|job| job.status.wants_tasks());
        for (name, count) in active.filter_map(|job| job.spec()).flat_map(|spec| self.missing_by_name(spec)) {
            let known = wanted.entry(name).or_default();
            *known = count.max(*known);
        }
        let promised = wanted.values().sum();
        let unpromised =
            |(name, count): (String, u64)| count.saturating_sub(wanted.get(&name).copied().unwrap_or(0));
        (promised, self.missing_by_name(spec).map(unpromised).sum())
    }

    /// For each volume of `spec`, or each set of one volume per slot, how many do not exist.
    fn missing_by_name<'a>(&'a self, spec: &'a JobSpec) -> impl Iterator<Item = (String, u64)> + 'a {
        let slots = if spec.kind.is_global() { self.nodes.len() as u64 } else { spec.kind.width().into() };
        spec.volume_requests().map(move |request| {
            let first = request.name(spec, Slot(0));
            if first == request.source {
                let is_missing = self.volume(spec.namespace.as_str(), &first).is_none();
                return (first, is_missing.into());
            }
            // The name of each slot's volume ends with the slot's number.
            let stem = format!("{}/{}", spec.namespace, first.strip_suffix('0').unwrap_or(&first));
            (first, slots.saturating_sub(self.list::<VolumeRecord>(&stem).count() as u64))
        })
    }
}
