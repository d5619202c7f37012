//! Flags, reporting and waiting shared by the commands that modify jobs.

use std::time::Duration;

use clap::Args;
use quorate_base::Mono;
use quorate_wire::api::Job;

use super::full_name;
use crate::cli::context::{Context, JobKey};
use crate::cli::global::Progress;
use crate::cli::print::say;
use crate::cli::wait::display::noted;
use crate::cli::wait::{self, Goal, Waiting};
use crate::failure::Failure;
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
}

/// Rejects `--etag` with more than one job.
pub(crate) fn one_etag(write: &WriteArgs, jobs: usize) -> Result<(), Failure> {
    match write.etag {
        Some(_) if jobs > 1 => {
            let message =
                format!("--etag applies to one job, but {jobs} were given: run the command once per job");
            Err(Failure::new(2, message))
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
    let deadline = start.saturating_add(context.wait_timeout());
    let mut failures = Vec::new();
    for one in accepted {
        let waiting = Waiting { key: &one.key, revision: one.revision, goal: one.goal, start, deadline };
        match wait::wait(context, &waiting).await {
            Ok(job) => done(context, &one.key, job.as_ref(), context.clock.monotonic().since(start)),
            // Ctrl-C skips the remaining jobs.
            Err(failure) if failure.exit == wait::INTERRUPTED => return Err(failure),
            Err(failure) => failures.push(failure),
        }
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}

fn done(context: &Context, key: &JobKey, job: Option<&Job>, took: Duration) {
    if context.global.quiet {
        return;
    }
    let what = job.map_or_else(
        || "purged".to_owned(),
        |job| format!("{}, {}", render::job::status(job), render::job::tasks(job)),
    );
    let text = format!("job {}/{}: {what} after {:.1}s", key.namespace, key.name, took.as_secs_f64());
    match context.global.progress {
        Progress::Json => say(&noted(context, &text)),
        _ => say(&format!("{} {text}", context.global.style().good("✔"))),
    }
}
