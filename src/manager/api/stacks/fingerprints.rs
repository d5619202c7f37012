//! Keeps the jobs that another release has converted from the same files.
//!
//! A release may make other jobs of a file than its predecessor did. Applying those would replace every task for no change
//! of the user's.

use std::collections::BTreeMap;

use quorate_model::{
    Invalid, JobSpec,
    fingerprint::{is_same, keyed},
};
use quorate_pki::keyring::DataKey;
use quorate_state::{State, pb::StackRevision, stack::decode_spec};
use quorate_wire::{api as pb, common::JobFingerprint};

use super::input::Stack;

const MAX_FIELD_BYTES: usize = 128;

pub(super) fn check(request: &pb::StackSpec) -> Result<(), Invalid> {
    let is_valid = |fingerprint: &JobFingerprint| {
        let JobFingerprint { converter, inputs, result } = fingerprint;
        [converter, inputs, result].iter().all(|field| (1..=MAX_FIELD_BYTES).contains(&field.len()))
    };
    if request.fingerprints.values().all(is_valid) {
        return Ok(());
    }
    Err(Invalid::new("spec.fingerprints", format!("each field must have from 1 to {MAX_FIELD_BYTES} bytes")))
}

/// Replaces each job of the request by its recorded one, if another release has made that of the same inputs.
pub(super) fn keep_recorded(view: &State, key: Option<&DataKey>, stack: &mut Stack) {
    let (Some(key), Some(newest)) = (key, view.stack_revision(&stack.namespace, stack.name.as_str())) else {
        return;
    };
    for (job, sent) in sealed(key, stack) {
        let Some((recorded, spec)) = recorded(newest, &job) else { continue };
        let is_inherited = recorded.converter != sent.converter && is_same(recorded, &sent);
        // A job that gets new tasks anyway may as well get what this release adds.
        let keeps_tasks =
            !stack.rest.recreate.contains(&job) && view.job_named(&spec.namespace, &spec.name).is_some();
        let converted = stack.jobs.iter_mut().find(|one| one.name == spec.name);
        let Some(converted) = converted.filter(|_| is_inherited && keeps_tasks) else { continue };
        *converted = with_digests_of(spec, converted);
        // The record must go on saying whose conversion the job is.
        stack.rest.fingerprints.entry(job).and_modify(|sent| sent.converter.clone_from(&recorded.converter));
    }
}

fn recorded<'a>(revision: &'a StackRevision, job: &str) -> Option<(&'a JobFingerprint, JobSpec)> {
    let fingerprint = revision.fingerprints.get(job)?;
    Some((fingerprint, decode_spec(revision.jobs.iter().find(|one| one.name == job)?)?))
}

/// The cluster chooses the digests that the request leaves open, as it does for any job.
fn with_digests_of(mut recorded: JobSpec, converted: &JobSpec) -> JobSpec {
    for (name, container) in &mut recorded.containers {
        container.digest = converted.containers.get(name).and_then(|sent| sent.digest.clone());
    }
    recorded
}

/// The fingerprints of the request's jobs, as they are stored.
pub(super) fn sealed(key: &DataKey, stack: &Stack) -> BTreeMap<String, JobFingerprint> {
    let of_job = |spec: &JobSpec| {
        let sent = stack.rest.fingerprints.get(spec.name.as_str())?;
        let context = format!("job/{}/{}", spec.namespace, spec.name);
        let fingerprint = keyed(sent, |digest| hex::encode(key.fingerprint(&context, digest)));
        Some((spec.name.to_string(), fingerprint))
    };
    stack.jobs.iter().filter_map(of_job).collect()
}

/// Whether the request has fingerprints that the stack's newest revision lacks, as after an upgrade.
pub(super) fn has_news(view: &State, key: Option<&DataKey>, stack: &Stack) -> bool {
    let (Some(key), Some(newest)) = (key, view.stack_revision(&stack.namespace, stack.name.as_str())) else {
        return false;
    };
    sealed(key, stack).iter().any(|(job, sent)| newest.fingerprints.get(job) != Some(sent))
}
