//! Flags, reporting and waiting shared by the commands that modify jobs.

use std::cell::Cell;
use std::time::Duration;

use clap::Args;
use quorate_base::Mono;
use quorate_wire::api::{DeploymentStatus, Job};

use super::full_name;
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::display::succeeded;
use crate::cli::wait::{self, Goal, Waiting};
use crate::render;

/// Flags shared by the commands that modify jobs.
#[derive(Debug, Args)]
pub(crate) struct WriteArgs {
    /// Proceed only if the job still has this etag (see quorate status or plan); 0 means that it must not exist
    #[arg(long)]
    pub(crate) etag: Option<String>,
    /// Validate the request on the cluster without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Return without waiting for tasks; use quorate job wait to wait later
    #[arg(short, long)]
    pub(crate) detach: bool,
}

/// A write that was accepted and may be waited for.
pub(crate) struct Accepted {
    pub(super) key: JobKey,
    pub(super) revision: u64,
    pub(super) goal: Goal,
    /// The job version that the write left.
    pub(super) version: Option<u32>,
    /// The jobs that this one depends on.
    pub(super) after: Vec<JobKey>,
}

impl Accepted {
    pub(super) fn new(key: JobKey, revision: u64, goal: Goal) -> Self {
        Self { key, revision, goal, version: None, after: Vec::new() }
    }

    /// A write whose outcome is that of the deployment of `version`.
    pub(crate) fn deploying(key: JobKey, revision: u64, version: Option<u32>) -> Self {
        Self { version, ..Self::new(key, revision, Goal::Settled) }
    }

    /// A rotation or restart, which made the deployment of `version`.
    pub(crate) fn refreshing(key: JobKey, revision: u64, version: Option<u32>) -> Self {
        Self { version, ..Self::new(key, revision, Goal::Refreshed) }
    }
}

/// The version of the deployment that a written job depends on. A change of metadata has none of its own.
pub(crate) fn deployed_version(job: Option<&Job>) -> Option<u32> {
    job.map(|job| job.deployment.as_ref().map_or(job.version, |deployment| deployment.version))
}

/// Rejects `--etag` with more than one job.
pub(crate) fn one_etag(write: &WriteArgs, jobs: usize) -> Result<(), Failure> {
    match write.etag {
        Some(_) if jobs > 1 => {
            let message =
                format!("--etag applies to one job, but {jobs} were given: run the command once per job");
            Err(Failure::new(exit::USAGE, message))
        }
        _ => Ok(()),
    }
}

/// Prints the result of a write. A dry run has no revision.
pub(crate) fn report<T: serde::Serialize>(
    context: &Context,
    key: &JobKey,
    response: &T,
    what: &str,
    revision: Option<u64>,
) -> Result<(), Failure> {
    let name = full_name(key);
    context.written(response, &name, || match revision {
        Some(revision) => format!("job {name}: {what}   revision {revision}"),
        None => format!("job {name}: would be {what}; nothing was written"),
    })
}

/// Waits for the writes to take effect, except with `--detach` or `--dry-run`.
pub(crate) async fn finish(
    context: &Context,
    write: &WriteArgs,
    accepted: Vec<Accepted>,
    start: Mono,
) -> Result<(), Failure> {
    if write.detach || write.dry_run { Ok(()) } else { settle(context, accepted, start).await }
}

/// Waits for each job in turn under a shared deadline.
pub(crate) async fn settle(context: &Context, accepted: Vec<Accepted>, start: Mono) -> Result<(), Failure> {
    let deadline = &Cell::new(start.saturating_add(context.wait_timeout()));
    let mut failures = Vec::new();
    let mut failed = Vec::new();
    for Accepted { key, revision, goal, version, after } in accepted {
        let end = match after.iter().find(|dependency| failed.contains(*dependency)) {
            Some(dependency) => {
                let job = full_name(&key);
                let dependency = full_name(dependency);
                Err(Failure::new(exit::ERROR, format!("job {job} was accepted, but depends on {dependency}")))
            }
            None => {
                wait::wait(context, &Waiting { key: &key, revision, goal, start, version, deadline }).await
            }
        };
        match end {
            Ok(job) => {
                succeeded(context, &outcome(&key, job.as_ref(), context.clock.monotonic().since(start)))
            }
            // Ctrl-C skips the remaining jobs.
            Err(failure) if failure.exit == exit::INTERRUPTED => return Err(failure),
            Err(failure) => {
                failures.push(failure);
                failed.push(key);
            }
        }
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}

fn outcome(key: &JobKey, job: Option<&Job>, took: Duration) -> String {
    let name = full_name(key);
    let took = format!("after {:.1}s", took.as_secs_f64());
    let Some(job) = job else { return format!("job {name}: purged {took}") };
    match job.deployment.as_ref().filter(|one| one.status() == DeploymentStatus::AwaitingPromotion) {
        Some(one) => {
            let counts = render::deployment::counts(one);
            let steps = render::deployment::next_steps(one).join("\n  ");
            format!("job {name}: {counts} {took}, awaiting promotion\n  {steps}")
        }
        None => format!("job {name}: {}, {} {took}", render::job::status(job), render::job::tasks(job)),
    }
}
