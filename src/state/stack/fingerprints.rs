//! Which fingerprints a revision has. Each is valid only together with the spec that its revision records.

use std::collections::BTreeMap;

use quorate_model::JobSpec;
use quorate_proto::common::JobFingerprint;

use super::decode_spec;
use crate::pb::{StackApply, StackJob, StackRevision};

/// The fingerprints of `jobs` after `change`: those that it brings, or else those of an `earlier` revision with the same job.
pub(super) fn after(
    change: &StackApply,
    jobs: &[StackJob],
    earlier: &[&StackRevision],
) -> BTreeMap<String, JobFingerprint> {
    let of_job = |job: &StackJob| {
        let inherited = || earlier.iter().find_map(|revision| recorded(revision, job));
        let fingerprint = change.fingerprints.get(&job.name).or_else(inherited)?;
        Some((job.name.clone(), fingerprint.clone()))
    };
    jobs.iter().filter_map(of_job).collect()
}

fn recorded<'a>(revision: &'a StackRevision, job: &StackJob) -> Option<&'a JobFingerprint> {
    let fingerprint = revision.fingerprints.get(&job.name)?;
    let old = revision.jobs.iter().find(|old| old.name == job.name)?;
    (old.spec == job.spec || without_pins(old) == without_pins(job)).then_some(fingerprint)
}

/// Applying a spec pins its secrets and configs anew, so their versions are no difference.
fn without_pins(job: &StackJob) -> Option<JobSpec> {
    let mut spec = decode_spec(job)?;
    spec.containers.values_mut().for_each(|container| container.options.pinned_versions.clear());
    Some(spec)
}
