//! `job run` and its shortcut `run`

use clap::Args;
use quorate_model::{ImagePull, JobSpec};
use quorate_wire::api::{ApplyJobRequest, ApplyJobResponse, JobStatus};

use super::files::{Input, JobFileArgs, check_uploads, refused};
use super::write::{Accepted, WriteArgs, deployed_version, finish, one_etag};
use super::{full_name, order, warn};
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::compose::up::{self, UpArgs};

const EXAMPLES: &str = "\
Examples:
  # Submit a job and wait until it is running
  quorate run web.yaml
  # Set ${TAG} and review the changes first
  quorate run web.yaml --var TAG=1.4 --plan-first
  # Submit every file in a directory without waiting
  quorate run jobs/ -d";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) input: JobFileArgs,
    /// Show the plan and ask for confirmation before applying it
    #[arg(long, conflicts_with_all = ["etag", "force", "dry_run"])]
    pub(crate) plan_first: bool,
    /// Overwrite concurrent changes (the default without --etag)
    #[arg(long, conflicts_with = "etag")]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

pub(super) async fn run(context: &Context, args: RunArgs) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let jobs = match args.input.load(&context.global, context.namespace.clone())? {
        Input::Jobs(files) => {
            check_uploads(&context.global, &files.jobs)?;
            files.jobs
        }
        Input::Stack(_) if args.write.etag.is_some() => {
            return Err(Failure::new(
                exit::USAGE,
                "--etag applies to one job: use --plan-first for a Compose file",
            ));
        }
        Input::Stack(project) => {
            let WriteArgs { dry_run, detach, .. } = args.write;
            let flags = UpArgs {
                dry_run,
                detach,
                plan_first: args.plan_first,
                is_whole_file: true,
                ..UpArgs::default()
            };
            return Box::pin(up::deploy(context, *project, &flags)).await;
        }
    };
    let request_id = context.request_id(jobs.len())?;
    one_etag(&args.write, jobs.len())?;
    let jobs = order::with_stored(context, jobs).await?;
    let etags = if args.plan_first {
        super::plan::agreed(context, &jobs).await?
    } else {
        vec![args.write.etag.clone().unwrap_or_default(); jobs.len()]
    };
    let mut accepted = Vec::new();
    for (job, etag) in jobs.iter().zip(etags) {
        let request = ApplyJobRequest {
            spec: Some((&job.spec).into()),
            etag,
            request_id: request_id.clone(),
            validate_only: args.write.dry_run,
            ..ApplyJobRequest::default()
        };
        let response = context.client.apply_job(request).await.map_err(|error| refused(job, error))?;
        context.observe(response.meta.as_ref());
        for warning in &response.warnings {
            warn(&context.global, warning);
        }
        let key = order::key(job);
        announce(context, &key, &response, args.write.dry_run)?;
        if let Some(words) = finished_warning(&key, &response).or_else(|| pinned_warning(&key, &response)) {
            warn(&context.global, &words);
        }
        if args.write.detach {
            warn_unplaced(context, &key, &response);
        }
        let write = Accepted::deploying(key, response.revision, deployed_version(response.job.as_ref()));
        accepted.push(Accepted { after: order::dependencies(job), ..write });
    }
    finish(context, &args.write, accepted, start).await
}

fn announce(
    context: &Context,
    key: &JobKey,
    response: &ApplyJobResponse,
    dry_run: bool,
) -> Result<(), Failure> {
    let version = response.job.as_ref().map_or(0, |job| job.version);
    let what = match (response.created, response.unchanged) {
        _ if dry_run => "is valid; nothing was written".to_owned(),
        (_, true) => format!("unchanged (version {version})"),
        (true, _) => format!("created (version {version})"),
        (false, false) => format!("updated to version {version}"),
    };
    let revision = if dry_run { String::new() } else { format!("   revision {}", response.revision) };
    let colon = if dry_run { "" } else { ":" };
    let name = full_name(key);
    context.written(response, &name, || format!("job {name}{colon} {what}{revision}"))
}

/// The warning for resubmitting a finished batch job unchanged.
fn finished_warning(key: &JobKey, response: &ApplyJobResponse) -> Option<String> {
    let status = response.job.as_ref().filter(|_| response.unchanged)?.status();
    let name = full_name(key);
    matches!(status, JobStatus::Complete | JobStatus::Failed).then(|| {
        format!("{name} has already finished; to rerun it, use quorate stop {name}, then run the file again")
    })
}

/// The warning for resubmitting a job that follows `latest`, which does not look up the tag again.
fn pinned_warning(key: &JobKey, response: &ApplyJobResponse) -> Option<String> {
    let spec = response.job.as_ref().filter(|_| response.unchanged)?.spec.as_ref()?;
    let spec = JobSpec::try_from(spec.clone()).ok()?;
    let pinned = spec.containers.values().filter(|one| one.digest.is_some() && one.pull != ImagePull::Always);
    let image = pinned
        .filter_map(|one| one.image.as_deref())
        .find(|image| image.ends_with(":latest") || !image.contains(':'))?;
    Some(format!(
        "{image} stays pinned to its digest; if the tag has moved, use quorate job restart {} --pull",
        full_name(key)
    ))
}

/// Warns about pending tasks of a detached, unchanged job. Tasks of a changed job have not been scheduled yet.
fn warn_unplaced(context: &Context, key: &JobKey, response: &ApplyJobResponse) {
    let pending = response.job.as_ref().and_then(|job| job.counts).map_or(0, |counts| counts.pending);
    if pending > 0 && response.unchanged {
        let (tasks, wait) = if pending == 1 { ("task", "is waiting") } else { ("tasks", "are waiting") };
        let name = full_name(key);
        warn(
            &context.global,
            &format!("{pending} {tasks} of {name} {wait} for a node: quorate ps {name} shows why"),
        );
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::Job;

    use super::*;

    #[test]
    fn resubmitting_a_finished_batch_warns() {
        let key = JobKey { namespace: "shop".into(), name: "import".into() };
        let words = |status: JobStatus, unchanged| {
            let job = Some(Job { status: status.into(), ..Job::default() });
            finished_warning(&key, &ApplyJobResponse { job, unchanged, ..ApplyJobResponse::default() })
        };
        assert!(words(JobStatus::Complete, true).unwrap().contains("quorate stop shop/import"));
        assert!(words(JobStatus::Failed, true).is_some());
        assert_eq!([words(JobStatus::Complete, false), words(JobStatus::Active, true)], [None, None]);
    }
}
