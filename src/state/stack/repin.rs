//! The revision that an image update adds.

use prost::Message as _;
use quorate_model::{JobStatus, Name};
use quorate_proto::api;

use super::{contents, health, history};
use crate::{
    State,
    apply::Transaction,
    pb::{StackPin, StackRevision},
    rollout::find_job,
};

/// Adds the newest revision again with another digest for one tag, and with its files and its commit. It is no snapshot of
/// the jobs, so what a user has changed by hand stays drift. `before` is the state in which the jobs had the old digest.
pub(crate) fn record_pin(tx: &mut Transaction<'_>, before: &State, namespace: &Name, pin: &StackPin) {
    let Some(previous) = before.stack_revision(namespace, &pin.stack) else { return };
    let mut jobs = previous.jobs.clone();
    for recorded in &mut jobs {
        let Some(old) = contents::decode_spec(recorded) else { continue };
        let Ok(job) = find_job(tx.state, &pin.namespace, &recorded.name) else { continue };
        let new = old.with_digest(&pin.tag, &pin.digest);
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
        author: "image update".to_owned(),
        created_ms: tx.state.now().as_millis(),
        adopted: false,
        restores: 0,
        was_healthy: false,
        jobs,
        changed_jobs,
        ..previous.clone()
    };
    if let Some(mut source) = before.source(&pin.namespace, &pin.stack).cloned()
        && source.deployed_revision == previous.number
    {
        source.deployed_revision = added.number;
        tx.put(source);
    }
    tx.put(health::concluded(before, previous));
    history::append(tx, namespace, added);
}
