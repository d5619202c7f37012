//! `job`

mod export;
mod files;
mod history;
mod init;
pub(super) mod inspect;
mod launch;
pub(super) mod ls;
mod order;
mod outage;
mod pause;
pub(super) mod plan;
mod redeploy;
pub(super) mod run;
mod runs;
pub(super) mod scale;
mod schema;
pub(super) mod stop;
mod validate;
mod wait;
pub(super) mod write;

use clap::Subcommand;
use quorate_wire::api::GetJobRequest;

use crate::cli::context::{Context, JobKey};
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::print::say;
use crate::cli::with_client;
use crate::render::style::Tint;

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Create a starter job file
    Init(init::InitArgs),
    /// Check job files without contacting a cluster
    Validate(validate::ValidateArgs),
    /// Print the JSON Schema for job files
    #[command(after_help = schema::EXAMPLES)]
    Schema,
    /// List jobs
    #[command(after_help = ls::EXAMPLES)]
    Ls(ListArgs),
    /// Print a job's full spec and status as JSON
    #[command(alias = "get", after_help = inspect::INSPECT_EXAMPLES)]
    Inspect(inspect::JobArgs),
    /// Print a job as a job file
    #[command(after_help = export::EXAMPLES)]
    Export(inspect::JobArgs),
    /// Show a job and its tasks
    #[command(after_help = inspect::STATUS_EXAMPLES)]
    Status(inspect::JobArgs),
    /// Submit job files and wait for the jobs to converge
    #[command(alias = "create")]
    Run(run::RunArgs),
    /// Preview the changes and task placement for job files
    Plan(plan::PlanArgs),
    /// Wait for jobs to converge or to be purged
    Wait(wait::WaitArgs),
    /// Stop jobs
    Stop(stop::StopArgs),
    /// Stop and delete jobs (same as stop --purge)
    #[command(after_help = stop::RM_EXAMPLES)]
    Rm(stop::RmArgs),
    /// Set the replica count of services
    Scale(scale::ScaleArgs),
    /// List the versions of a job
    #[command(after_help = history::HISTORY_EXAMPLES)]
    History(inspect::JobArgs),
    /// Compare two versions of a job
    Diff(history::DiffArgs),
    /// Deploy an earlier version of a job again
    Revert(redeploy::RevertArgs),
    /// Replace all tasks of a job, or run a batch again
    Restart(redeploy::RestartArgs),
    /// Start a run of a parameterized job
    #[command(after_help = launch::DISPATCH_EXAMPLES)]
    Dispatch(launch::LaunchArgs),
    /// Start a run of a periodic job now
    #[command(after_help = launch::TRIGGER_EXAMPLES)]
    Trigger(launch::LaunchArgs),
    /// List the runs of a periodic or parameterized job
    Runs(runs::RunsArgs),
    /// Pause the schedule of a periodic job
    #[command(after_help = pause::PAUSE_EXAMPLES)]
    Pause(pause::PauseArgs),
    /// Resume the schedule of a periodic job
    #[command(after_help = pause::RESUME_EXAMPLES)]
    Resume(pause::PauseArgs),
}

pub(super) fn dispatch(global: Global, command: JobCommand) -> Result<(), Failure> {
    match command {
        JobCommand::Init(args) => init::run(&global, args),
        JobCommand::Validate(args) => validate::run(&global, &args),
        JobCommand::Schema => schema::run(&global),
        JobCommand::Ls(args) => with_client(global, args, ls::run),
        JobCommand::Inspect(args) => with_client(global, args.job, inspect::inspect),
        JobCommand::Export(args) => with_client(global, args.job, export::run),
        JobCommand::Status(args) => with_client(global, args.job, inspect::status),
        JobCommand::Run(args) => with_client(global, args, run::run),
        JobCommand::Plan(args) => with_client(global, args, plan::run),
        JobCommand::Wait(args) => with_client(global, args, wait::run),
        JobCommand::Stop(args) => with_client(global, args, stop::run),
        JobCommand::Rm(args) => with_client(global, args.into(), stop::run),
        JobCommand::Scale(args) => with_client(global, args, scale::run),
        JobCommand::History(args) => with_client(global, args.job, history::history),
        JobCommand::Diff(args) => with_client(global, args, history::diff),
        JobCommand::Revert(args) => with_client(global, args, redeploy::revert),
        JobCommand::Restart(args) => with_client(global, args, redeploy::restart),
        JobCommand::Dispatch(args) | JobCommand::Trigger(args) => with_client(global, args, launch::run),
        JobCommand::Runs(args) => with_client(global, args, runs::run),
        JobCommand::Pause(args) => with_client(global, args, pause::pause),
        JobCommand::Resume(args) => with_client(global, args, pause::resume),
    }
}

/// `namespace/name`
pub(super) fn full_name(key: &JobKey) -> String {
    format!("{}/{}", key.namespace, key.name)
}

/// Parses a job version: `7` or `v7`.
pub(super) fn version_arg(text: &str) -> Result<u32, String> {
    let number = text.strip_prefix('v').unwrap_or(text).parse().ok();
    number
        .filter(|number| *number > 0)
        .ok_or_else(|| "expected a version from quorate job history, such as 7".to_owned())
}

pub(super) fn get_request(context: &Context, key: JobKey) -> GetJobRequest {
    GetJobRequest { namespace: key.namespace, name: key.name, read: context.read() }
}

/// Prints a warning unless the output is quiet or structured.
pub(super) fn warn(global: &Global, warning: &str) {
    if !global.quiet && !global.output().is_document() {
        say(&format!("{} {warning}", global.style().tint(Tint::Warn, "warning:")));
    }
}
