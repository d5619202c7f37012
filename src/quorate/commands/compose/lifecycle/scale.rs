//! `compose scale`

use clap::Args;
use quorate_wire::api::lifecycle::{self, Start, replicas};
use quorate_wire::api::{Job, JobStatus, ScaleJobRequest};

use super::Verb;
use super::start::{self, Starting, stopped_dependencies};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::Goal;
use crate::cli::wait::group::{self, Member};
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::up::{self, UpArgs};
use crate::render::stack::service_name;

const EXAMPLES: &str = "\
The count lasts until the next up. The volumes of removed replicas stay.

Examples:
  # Scale two services, and wait for their replicas
  quorate compose scale web=3 worker=5";

const SCALE: Verb = Verb { infinitive: "scale", past: "scaled" };

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ScaleArgs {
    /// Services and their new replica counts
    #[arg(required = true, value_name = "SERVICE=N", value_parser = scale_arg)]
    counts: Vec<(String, u32)>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Do not start their dependencies
    #[arg(long)]
    no_deps: bool,
}

pub(crate) fn scale_arg(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed.ok_or("expected SERVICE=N, such as web=3")
}

/// The count that the user has given for a job, by its service's name or else by its own.
fn count_of(counts: &[(String, u32)], job: &Job) -> Option<u32> {
    count_named(counts, service_name(job)).or_else(|| count_named(counts, &job.name))
}

/// The last count that was given for exactly this name.
pub(crate) fn count_named(counts: &[(String, u32)], wanted: &str) -> Option<u32> {
    counts.iter().rfind(|(name, _)| name == wanted).map(|(_, count)| *count)
}

pub(super) async fn run(context: &Context, args: ScaleArgs) -> Result<(), Failure> {
    let ScaleArgs { counts, change: ChangeArgs { project, dry_run }, no_deps } = args;
    let services: Vec<String> = counts.iter().map(|(name, _)| name.clone()).collect();
    let Selection { stack, all, chosen, absent, .. } = Selection::of(context, &project, &services).await?;
    if !absent.is_empty() {
        let args = UpArgs { services, project, scale: counts, no_deps, dry_run, ..UpArgs::default() };
        return Box::pin(up::run(context, UpArgs { no_recreate: true, ..args })).await;
    }
    let targets: Vec<(&Job, u32)> =
        chosen.iter().filter_map(|job| Some((job, count_of(&counts, job)?))).collect();
    for (job, count) in &targets {
        request(context, &stack, job, *count, true).await?;
    }
    if !dry_run {
        let growing: Vec<Job> =
            targets.iter().filter(|(_, count)| *count > 0).map(|(job, _)| (*job).clone()).collect();
        let mut dependencies = stopped_dependencies(&all, &growing);
        dependencies.retain(|job| !no_deps && count_of(&counts, job).is_none());
        let starting = Starting::request(context, &stack, &dependencies).await?;
        for job in growing.iter().filter(|job| job.status() == JobStatus::Stopped) {
            // Scaling would start its newest version, even if that update was held back.
            let tasks = stack.tasks(context, &job.name, true).await?;
            if lifecycle::start(job, &tasks) != Start::Resume(job.version) {
                Starting::request(context, &stack, std::slice::from_ref(job)).await?;
            }
        }
        let mut members = Vec::new();
        let mut revision = 0;
        for (job, count) in &targets {
            revision = revision.max(request(context, &stack, job, *count, false).await?.revision);
            members.push(Member { goal: Goal::Scaled, ..start::member(&stack, job) });
        }
        starting.wait(context, &stack, false).await?;
        Box::pin(group::wait(context, &members, revision)).await?;
    }
    SCALE.report(context, &stack, dry_run, &chosen)
}

/// Sets the replica count, which also starts a stopped job. Returns the job after the write.
pub(crate) async fn request(
    context: &Context,
    stack: &Stack,
    job: &Job,
    count: u32,
    validate_only: bool,
) -> Result<Job, Failure> {
    if replicas(job).is_none() {
        let message =
            format!("service {} is global or one-shot, so it has no replica count", service_name(job));
        return Err(Failure::new(exit::INVALID, message));
    }
    let request = ScaleJobRequest {
        namespace: stack.namespace.clone(),
        name: job.name.clone(),
        replicas: count,
        validate_only,
        ..Default::default()
    };
    let response = Box::pin(context.client.scale_job(request)).await?;
    context.observe(response.meta.as_ref());
    Ok(response.job.unwrap_or_default())
}
