//! `task stop`, `task restart`, `task signal`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{RestartTaskRequest, SignalTaskRequest, StopTaskRequest};

use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;

pub(super) const STOP_EXAMPLES: &str = "\
Examples:
  # Replace one replica
  quorate task stop 'web[2]'";

pub(super) const RESTART_EXAMPLES: &str = "\
Examples:
  # Restart two tasks
  quorate task restart t42 'web[0]'";

pub(super) const SIGNAL_EXAMPLES: &str = "\
Examples:
  # Ask a server to reload its configuration
  quorate task signal 'web[0]' HUP";

#[derive(Debug, Args)]
pub(crate) struct TaskWriteArgs {
    /// Task IDs (such as t42) or JOB[SLOT]
    #[arg(required = true, value_name = "TASK", add = ArgValueCandidates::new(complete::tasks))]
    pub(crate) tasks: Vec<String>,
    #[command(flatten)]
    pub(crate) check: TaskCheckArgs,
}

/// Flags shared by the commands that modify tasks.
#[derive(Debug, Args)]
pub(crate) struct TaskCheckArgs {
    /// Proceed only if the task still has this etag (see quorate task inspect), so that JOB[SLOT] cannot match a
    /// replacement
    #[arg(long)]
    pub(crate) etag: Option<String>,
    /// Validate the request without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SignalArgs {
    /// Task ID (such as t42) or JOB[SLOT]
    #[arg(add = ArgValueCandidates::new(complete::tasks))]
    pub(crate) task: String,
    /// Signal name, such as SIGHUP or HUP
    pub(crate) signal: String,
    #[command(flatten)]
    pub(crate) check: TaskCheckArgs,
}

impl TaskWriteArgs {
    /// Returns `--etag`, which is only valid with a single task.
    fn etag(&self) -> Result<String, Failure> {
        match &self.check.etag {
            Some(_) if self.tasks.len() > 1 => {
                let tasks = self.tasks.len();
                let message = format!(
                    "--etag applies to one task, but {tasks} were given: run the command once per task"
                );
                Err(Failure::new(exit::USAGE, message))
            }
            etag => Ok(etag.clone().unwrap_or_default()),
        }
    }
}

/// Stops tasks, which their jobs then replace.
pub(super) async fn stop(context: &Context, args: TaskWriteArgs) -> Result<(), Failure> {
    let request_id = context.request_id(args.tasks.len())?;
    let etag = args.etag()?;
    for task in &args.tasks {
        let id = context.task(task)?;
        let request_id = request_id.clone();
        let etag = etag.clone();
        let request = StopTaskRequest { id, request_id, validate_only: args.check.dry_run, etag };
        let response = context.client.stop_task(request).await?;
        context.observe(response.meta.as_ref());
        let id = response.task.as_ref().map_or(task.as_str(), |task| task.id.as_str());
        context.written(&response, id, || describe(id, "stopping", response.revision))?;
    }
    Ok(())
}

/// Restarts tasks in place.
pub(super) async fn restart(context: &Context, args: TaskWriteArgs) -> Result<(), Failure> {
    let request_id = context.request_id(args.tasks.len())?;
    let etag = args.etag()?;
    for task in &args.tasks {
        let id = context.task(task)?;
        let request_id = request_id.clone();
        let etag = etag.clone();
        let request = RestartTaskRequest { id, request_id, validate_only: args.check.dry_run, etag };
        let response = context.client.restart_task(request).await?;
        context.observe(response.meta.as_ref());
        let id = response.task.as_ref().map_or(task.as_str(), |task| task.id.as_str());
        context.written(&response, id, || describe(id, "restarting in place", response.revision))?;
    }
    Ok(())
}

/// Sends a task's main process a signal.
pub(super) async fn signal(context: &Context, args: SignalArgs) -> Result<(), Failure> {
    let request = SignalTaskRequest {
        id: context.task(&args.task)?,
        signal: args.signal.clone(),
        request_id: context.request_id(1)?,
        validate_only: args.check.dry_run,
        etag: args.check.etag.clone().unwrap_or_default(),
    };
    let response = context.client.signal_task(request).await?;
    context.observe(response.meta.as_ref());
    let id = response.task.as_ref().map_or(args.task.as_str(), |task| task.id.as_str());
    context.written(&response, id, || match response.revision {
        0 => format!("task {id}: {} would be sent", args.signal),
        _ => format!("task {id}: {} sent", args.signal),
    })
}

fn describe(id: &str, what: &str, revision: u64) -> String {
    match revision {
        0 => format!("task {id}: {what} (dry run; nothing was changed)"),
        revision => format!("task {id}: {what} (revision {revision})"),
    }
}
