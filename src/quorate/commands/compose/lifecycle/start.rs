//! `compose start`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use quorate_model::JobSpec;
use quorate_wire::api::lifecycle::{self, Start, replicas, with_dependencies};
use quorate_wire::api::{Job, JobStatus, RestartJobRequest, RevertJobRequest};

use super::{Verb, scale};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::wait::group::{self, Member};
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::started;
use crate::commands::job::warn;
use crate::commands::job::write::deployed_version;
use crate::render::stack::service_name;

const EXAMPLES: &str = "\
Starts each service after those that it depends on, and runs one-shot services again. Changes to the file need up.

Examples:
  # Start the stack of this directory
  quorate compose start
  # Start one service with its dependencies, and wait until they are healthy
  quorate compose start --wait web";

const START: Verb = Verb { infinitive: "start", past: "started" };
/// The exit code for a request that the cluster has accepted, but cannot carry out yet.
const ACCEPTED: u8 = 3;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StartArgs {
    /// Start only these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Wait until the services are healthy, and not only until their containers have started
    #[arg(long)]
    wait: bool,
    /// Time limit for the command, in seconds
    #[arg(long, value_name = "SECONDS")]
    pub(super) wait_timeout: Option<u32>,
}

/// Applies `--wait-timeout`, for which 0 means no limit of its own.
pub(crate) fn limit_wait(global: &mut Global, seconds: Option<u32>) {
    let limit = seconds.filter(|seconds| *seconds > 0).map(|seconds| Duration::from_secs(seconds.into()));
    global.timeout = limit.or(global.timeout);
}

pub(super) async fn run(context: &Context, args: StartArgs) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    selection.require_deployed()?;
    let stack = &selection.stack;
    let jobs = with_dependencies(&selection.all, &selection.chosen);
    if !args.change.dry_run {
        let starting = Starting::request(context, stack, &jobs).await?;
        starting.wait(context, stack, args.wait).await?;
    }
    let were_down = jobs.iter().filter(|job| lifecycle::start(job, &[]) != Start::Nothing);
    START.report(context, stack, args.change.dry_run, were_down)
}

/// The stopped jobs that the `selected` ones would wait for, each after its dependencies.
pub(super) fn stopped_dependencies(all: &[Job], selected: &[Job]) -> Vec<Job> {
    let mut jobs = with_dependencies(all, selected);
    jobs.retain(|job| job.status() == JobStatus::Stopped && selected.iter().all(|own| own.name != job.name));
    jobs
}

/// Jobs whose start was requested, as they were after that request.
#[derive(Default)]
pub(crate) struct Starting {
    jobs: Vec<Job>,
    /// The first version whose tasks count, by job. 0 for a job that needed no start.
    versions: BTreeMap<String, u32>,
    revision: u64,
}

impl Starting {
    /// Starts the jobs that are down. Each must follow its dependencies, or it would not wait for one that runs again.
    pub(crate) async fn request(context: &Context, stack: &Stack, jobs: &[Job]) -> Result<Self, Failure> {
        let mut starting = Self::default();
        for job in jobs {
            let written = Box::pin(write(context, stack, job)).await?;
            starting.include(written.as_ref().map_or(0, |job| job.revision));
            starting.versions.insert(job.name.clone(), deployed_version(written.as_ref()).unwrap_or(0));
            starting.jobs.push(written.unwrap_or_else(|| job.clone()));
        }
        Ok(starting)
    }

    /// Makes the wait cover a later write to one of the jobs.
    pub(crate) fn include(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    /// Waits until the containers have started, or with `until_healthy` until they are healthy.
    pub(crate) async fn wait(
        &self,
        context: &Context,
        stack: &Stack,
        until_healthy: bool,
    ) -> Result<(), Failure> {
        if self.jobs.is_empty() {
            return Ok(());
        }
        if until_healthy {
            let member = |job: &Job| {
                let version = self.versions.get(&job.name).copied().filter(|version| *version > 0);
                Member { version, ..member(stack, job) }
            };
            let members: Vec<Member> = self.jobs.iter().map(member).collect();
            return Box::pin(group::wait(context, &members, self.revision)).await.map(drop);
        }
        if Box::pin(started::wait(context, stack, &self.versions)).await? {
            return Ok(());
        }
        let failure = Failure::new(ACCEPTED, "not every service has started; the cluster keeps trying");
        Err(failure.hint("quorate compose ps    check progress"))
    }
}

/// How to wait for a deployed job to be healthy.
pub(super) fn member(stack: &Stack, job: &Job) -> Member {
    match job.spec.clone().and_then(|spec| JobSpec::try_from(spec).ok()) {
        Some(spec) => started::member(stack, &spec, !spec.kind.is_batch() && !spec.restart.covers(false)),
        None => Member::settled(stack.key(&job.name)),
    }
}

/// Returns the job after the write, if it needed one. The etag keeps a concurrent update from being undone.
async fn write(context: &Context, stack: &Stack, job: &Job) -> Result<Option<Job>, Failure> {
    let is_stopped = job.status() == JobStatus::Stopped;
    let tasks = if is_stopped { stack.tasks(context, &job.name, true).await? } else { Vec::new() };
    let namespace = stack.namespace.clone();
    let name = job.name.clone();
    let etag = job.etag.clone();
    match lifecycle::start(job, &tasks) {
        Start::Nothing => Ok(None),
        Start::Rerun => {
            let request = RestartJobRequest { namespace, name, etag, ..Default::default() };
            let response = context.client.restart_job(request).await?;
            context.observe(response.meta.as_ref());
            Ok(response.job)
        }
        Start::Resume(version) => {
            let request = RevertJobRequest { namespace, name, version, etag, ..Default::default() };
            let response = context.client.revert_job(request).await?;
            context.observe(response.meta.as_ref());
            if version != job.version {
                let service = service_name(job);
                let what = format!("service {service} starts with version {version}");
                warn(
                    &context.global,
                    &format!("{what}, because its update had not finished; up tries again"),
                );
            }
            // An earlier version may have had another number of replicas.
            match replicas(job).filter(|count| response.job.as_ref().and_then(replicas) != Some(*count)) {
                Some(count) => scale::request(context, stack, job, count, false).await.map(Some),
                None => Ok(response.job),
            }
        }
    }
}
