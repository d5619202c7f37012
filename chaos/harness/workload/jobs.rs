//! Submits and deletes jobs, and waits for their tasks.

use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::RequestIds;
use quorate_wire::api::JobSpec;

use crate::harness::clients::api::Api;
use crate::harness::term::Note;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::run::Run;

/// Creates a job and waits until all its tasks run.
///
/// # Errors
/// When it is refused, or they do not all run within `limit`.
pub async fn submit_and_settle(
    api: &Api,
    run: &Run,
    spec: JobSpec,
    limit: Duration,
    note: &Note,
) -> Result<()> {
    let namespace = spec.namespace.clone();
    let name = spec.name.clone();
    api.create(spec, &run.ids.generate(), Duration::from_secs(10))
        .await
        .with_context(|| format!("cannot submit job {name}"))?;
    settled(api, &namespace, &name, limit, note).await
}

/// Waits until all tasks of a job run.
///
/// # Errors
/// `limit` expires first.
pub async fn settled(api: &Api, namespace: &str, name: &str, limit: Duration, note: &Note) -> Result<()> {
    until(&format!("all tasks of {name} to run"), limit, async || {
        let counts = match api.job(namespace, name).await {
            Ok(job) => job.counts.unwrap_or_default(),
            // Starting containers can stall the shared disk for long enough to cause an election.
            Err(error) => return Ok(Poll::NotYet(format!("{error:#}"))),
        };
        let look = if counts.running >= counts.desired && counts.desired > 0 {
            Poll::Done(())
        } else {
            Poll::NotYet(format!("{} of {} run", counts.running, counts.desired))
        };
        Ok(look.noted(note))
    })
    .await
}

/// Purges every job that has tasks and waits for them to stop. Anything left is removed when the cluster is dropped.
///
/// # Errors
/// When tasks are left after `limit`.
pub async fn delete_all(api: &Api, ids: &RequestIds, limit: Duration, note: &Note) -> Result<()> {
    for job in api.jobs("").await? {
        if job.counts.is_some_and(|counts| counts.desired > 0) {
            api.delete(&job.namespace, &job.name, &ids.generate(), Duration::from_secs(5)).await?;
        }
    }
    until("all tasks to end", limit, async || {
        let left = match api.tasks("").await {
            Ok(tasks) => tasks.len(),
            Err(error) => return Ok(Poll::NotYet(format!("{error:#}"))),
        };
        Ok(if left == 0 { Poll::Done(()) } else { Poll::NotYet(format!("{left} are left")) }.noted(note))
    })
    .await
}
