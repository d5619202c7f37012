//! The state that the clients of one run share, and the check of its history.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_base::{Clock, RequestIds, Rng, TaskGroup};
use quorate_wire::api::JobStatus;

use crate::check::{Violation, writes};
use crate::harness::clients::api::Api;
use crate::harness::cluster::Cluster;
use crate::harness::history::History;
use crate::harness::task_group;
use crate::harness::workload::{NAMESPACE, probe};

/// What the clients of one run share.
#[derive(Clone, Debug)]
pub struct Run {
    /// The recorded calls and faults.
    pub history: Arc<History>,
    /// Generator of request ids.
    pub ids: Arc<RequestIds>,
    /// The clients' task group.
    pub group: TaskGroup,
    /// The interval between the writes that measure a recovery.
    pub probe_interval: Duration,
}

impl Run {
    /// A run that writes its history into the cluster's directory.
    ///
    /// # Errors
    /// When the file cannot be created.
    pub fn begin(cluster: &Cluster) -> Result<Self> {
        let history = Arc::new(History::create(Some(&cluster.directory().join("history.jsonl")))?);
        // Not seeded: a request id from an earlier run would be deduplicated.
        let ids = Arc::new(RequestIds::new(Clock::system(), Rng::from_entropy()));
        Ok(Self { history, ids, group: task_group("chaos"), probe_interval: probe::INTERVAL })
    }
}

/// Checks the history against the stored jobs.
///
/// # Errors
/// When the manager does not respond or the history cannot be written.
pub async fn check_history(api: &Api, run: &Run) -> Result<(writes::Tally, Vec<Violation>)> {
    let ending = [JobStatus::Stopped, JobStatus::Purging].map(i32::from);
    let jobs = api.jobs(NAMESPACE).await?;
    let facts: Vec<writes::JobFact> = jobs
        .into_iter()
        .map(|job| writes::JobFact {
            name: job.name,
            version: job.version,
            ending: ending.contains(&job.status),
        })
        .collect();
    let calls = run.history.calls()?;
    Ok((writes::tally(&calls), writes::check(&calls, &facts)))
}
