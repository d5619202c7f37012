//! The revision that an image update adds.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_model::{JobSpec, JobStatus, Name, registry::canonical_tag};
use quorate_proto::api;

use super::{contents, health, history};
use crate::{
    State,
    apply::Transaction,
    pb::{StackPin, StackRevision},
    rollout::find_job,
};

/// Digests by canonical tag.
type Digests = BTreeMap<String, String>;

/// Records an automatic update. `before` is the state in which the jobs had the old digest.
pub(crate) fn record_pin(tx: &mut Transaction<'_>, before: &State, namespace: &Name, pin: &StackPin) {
    let digests = [(pin.tag.clone(), pin.digest.clone())].into();
    record(tx, before, (namespace, &pin.stack), &digests, "image update".to_owned());
}

/// Records a user's change like an automatic update, if it has only moved tags to other digests. Returns whether it has.
pub(super) fn record_pull(tx: &mut Transaction<'_>, before: &State, namespace: &Name, stack: &str) -> bool {
    let Some(digests) = moved_tags(before, tx.state, namespace, stack) else { return false };
    let author = tx.edit.by.to_string();
    record(tx, before, (namespace, stack), &digests, author);
    true
}

/// The new digests of a stack. `None` if it has none, or differs in anything else.
fn moved_tags(before: &State, after: &State, namespace: &Name, stack: &str) -> Option<Digests> {
    let count = |state: &State| state.stack_services(namespace, stack).count();
    if count(before) != count(after) {
        return None;
    }
    let mut digests = Digests::new();
    for job in after.stack_services(namespace, stack) {
        let old = before.job(job.id)?.spec()?;
        let mut new = JobSpec::clone(job.spec()?);
        for (name, container) in &mut new.containers {
            let digest = std::mem::replace(&mut container.digest, old.containers.get(name)?.digest.clone());
            if digest != container.digest {
                digests.insert(canonical_tag(container.image_tag()?), digest?);
            }
        }
        if new != **old || after.is_retiring(job) != before.is_retiring(job) {
            return None;
        }
    }
    Some(digests).filter(|digests| !digests.is_empty())
}

/// Adds the newest revision again with other digests, and with its files and its commit. It is no snapshot of the jobs, so
/// what a user has changed by hand stays drift.
fn record(
    tx: &mut Transaction<'_>,
    before: &State,
    (namespace, stack): (&Name, &str),
    digests: &Digests,
    author: String,
) {
    let Some(previous) = before.stack_revision(namespace, stack) else { return };
    let mut jobs = previous.jobs.clone();
    for recorded in &mut jobs {
        let Some(old) = contents::decode_spec(recorded) else { continue };
        let Ok(job) = find_job(tx.state, namespace.as_str(), &recorded.name) else { continue };
        let new = digests.iter().fold(old.clone(), |spec, (tag, digest)| spec.with_digest(tag, digest));
        recorded.stopped = job.status == JobStatus::Stopped;
        if new != old {
            recorded.spec = api::JobSpec::from(&new).encode_to_vec().into();
            recorded.version = job.version.0;
        }
    }
    let changed_jobs = contents::changed_jobs(&previous.jobs, &jobs);
    if changed_jobs.is_empty() {
        return;
    }
    let added = StackRevision {
        number: previous.number.saturating_add(1),
        author,
        created_ms: tx.state.now().as_millis(),
        adopted: false,
        restores: 0,
        was_healthy: false,
        jobs,
        changed_jobs,
        ..previous.clone()
    };
    if let Some(mut source) = before.source(namespace.as_str(), stack).cloned()
        && source.deployed_revision == previous.number
    {
        source.deployed_revision = added.number;
        tx.put(source);
    }
    tx.put(health::concluded(before, previous));
    history::append(tx, namespace, added);
}
