//! `compose start`

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use quorate_model::JobSpec;
use quorate_wire::api::lifecycle::{self, Start, exited_replicas, has_ended, replicas, with_dependencies};
use quorate_wire::api::start::needs_only_a_start;
use quorate_wire::api::{
    ControlDeploymentRequest, DeploymentAction, Job, JobStatus, RestartJobRequest, RevertJobRequest,
    StopTaskRequest, Task,
};
use quorate_wire::status::Reason;

use super::{Verb, scale};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::wait::group::{self, Member};
use crate::cli::wait::has_reason;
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
    /// The first version whose tasks count, by job. 0 for a job that needed no new one.
    versions: BTreeMap<String, u32>,
    /// The ended tasks of those jobs that get new tasks without a new version.
    earlier: BTreeSet<String>,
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
        // Last, because these wait for their dependencies, which must not hold up other services.
        let mut failures = Vec::new();
        for job in jobs {
            failures.extend(Box::pin(starting.refill(context, stack, job)).await.err());
        }
        Failure::of_all(failures).map_or(Ok(starting), Err)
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
        self.wait_for(context, stack, &self.jobs, until_healthy).await
    }

    async fn wait_for(
        &self,
        context: &Context,
        stack: &Stack,
        jobs: &[Job],
        until_healthy: bool,
    ) -> Result<(), Failure> {
        if jobs.is_empty() {
            return Ok(());
        }
        if until_healthy {
            let member = |job: &Job| {
                let version = self.versions.get(&job.name).copied().filter(|version| *version > 0);
                Member { version, ..member(stack, job) }
            };
            let members: Vec<Member> = jobs.iter().map(member).collect();
            return Box::pin(group::wait(context, &members, self.revision)).await.map(drop);
        }
        let mut versions = self.versions.clone();
        versions.retain(|name, _| jobs.iter().any(|job| job.name == *name));
        if Box::pin(started::wait(context, stack, &versions, &self.earlier)).await? {
            return Ok(());
        }
        let failure = Failure::new(exit::UNPLACED, "not every service has started; the cluster keeps trying");
        Err(failure.hint("quorate compose ps    check progress"))
    }

    /// Replaces the replicas that have exited while others run.
    async fn refill(&mut self, context: &Context, stack: &Stack, job: &Job) -> Result<(), Failure> {
        match lifecycle::start(job, &[]) {
            Start::Refill => {
                let tasks = self.prepare_refill(context, stack, job).await?;
                for task in exited_replicas(&tasks) {
                    self.include(release_slot(context, task).await?);
                }
            }
            Start::RetryDeployment(version) => {
                self.prepare_refill(context, stack, job).await?;
                let namespace = stack.namespace.clone();
                let job = job.name.clone();
                let action = DeploymentAction::Resume.into();
                let request =
                    ControlDeploymentRequest { namespace, job, version, action, ..Default::default() };
                let response = context.client.control_deployment(request).await?;
                context.observe(response.meta.as_ref());
                self.include(response.revision);
            }
            Start::Nothing => warn_of_failed_update(context, job),
            Start::Resume(_) | Start::Rerun => {}
        }
        Ok(())
    }

    /// Waits for the job's dependencies, which the leader does only for a new version. Returns the job's tasks.
    async fn prepare_refill(
        &mut self,
        context: &Context,
        stack: &Stack,
        job: &Job,
    ) -> Result<Vec<Task>, Failure> {
        let options = job.spec.as_ref().and_then(|spec| spec.job_options.as_ref());
        for dependency in options.into_iter().flat_map(|options| &options.depends_on) {
            let found = self.jobs.iter().find(|job| job.name == dependency.job).cloned();
            self.wait_for(context, stack, found.as_slice(), !needs_only_a_start(dependency)).await?;
        }
        let tasks = stack.tasks(context, &job.name, true).await?;
        self.earlier.extend(tasks.iter().filter(|task| has_ended(task)).map(|task| task.id.clone()));
        Ok(tasks)
    }
}

/// How to wait for a deployed job to be healthy.
pub(super) fn member(stack: &Stack, job: &Job) -> Member {
    match job.spec.clone().and_then(|spec| JobSpec::try_from(spec).ok()) {
        Some(spec) => started::member(stack, &spec, !spec.kind.is_batch() && !spec.restart.covers(false)),
        None => Member::settled(stack.key(&job.name)),
    }
}

/// Says that a job which needs no [`Start`] nevertheless lacks replicas.
pub(super) fn warn_of_failed_update(context: &Context, job: &Job) {
    if job.counts.is_some_and(|counts| counts.given_up > 0) {
        let what = format!(
            "service {} has replicas that failed in its update, and they stay down",
            service_name(job)
        );
        let key = format!("{}/{}", job.namespace, job.name);
        warn(
            &context.global,
            &format!("{what}: run quorate deployment rollback {key}, or resume to try again"),
        );
    }
}

/// Starts a job that is down as a whole, and returns it after the write. The etag keeps a concurrent update from being undone.
async fn write(context: &Context, stack: &Stack, job: &Job) -> Result<Option<Job>, Failure> {
    let is_stopped = job.status() == JobStatus::Stopped;
    let tasks = if is_stopped { stack.tasks(context, &job.name, true).await? } else { Vec::new() };
    match lifecycle::start(job, &tasks) {
        Start::Nothing | Start::Refill | Start::RetryDeployment(_) => Ok(None),
        Start::Resume(version) => resume(context, stack, job, version).await,
        Start::Rerun => {
            let namespace = stack.namespace.clone();
            let name = job.name.clone();
            let request = RestartJobRequest { namespace, name, etag: job.etag.clone(), ..Default::default() };
            let response = context.client.restart_job(request).await?;
            context.observe(response.meta.as_ref());
            Ok(response.job)
        }
    }
}

/// Stops a task that has ended, after which the leader fills its slot again. Returns the revision of the write, or 0.
async fn release_slot(context: &Context, task: &Task) -> Result<u64, Failure> {
    match context.client.stop_task(StopTaskRequest { id: task.id.clone(), ..Default::default() }).await {
        Ok(response) => {
            context.observe(response.meta.as_ref());
            Ok(response.revision)
        }
        // Another client has done so.
        Err(error)
            if has_reason(&error, Reason::TaskNotRunning) || has_reason(&error, Reason::TaskNotFound) =>
        {
            Ok(0)
        }
        Err(error) => Err(error.into()),
    }
}

/// Starts a stopped job with tasks of this version.
async fn resume(context: &Context, stack: &Stack, job: &Job, version: u32) -> Result<Option<Job>, Failure> {
    let namespace = stack.namespace.clone();
    let name = job.name.clone();
    let request = RevertJobRequest { namespace, name, version, etag: job.etag.clone(), ..Default::default() };
    let response = context.client.revert_job(request).await?;
    context.observe(response.meta.as_ref());
    if version != job.version {
        let what = format!("service {} starts with version {version}", service_name(job));
        warn(&context.global, &format!("{what}, because its update had not finished; up tries again"));
    }
    // An earlier version may have had another number of replicas.
    match replicas(job).filter(|count| response.job.as_ref().and_then(replicas) != Some(*count)) {
        Some(count) => scale::request(context, stack, job, count, false).await.map(Some),
        None => Ok(response.job),
    }
}
