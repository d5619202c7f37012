//! `compose exec`

use std::collections::BTreeSet;

use clap::{ArgAction, Args};
use quorate_wire::api::{ExecStart, Job, Task, removal};

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::task::exec::{execute, target, terminal};

const EXAMPLES: &str = "\
Exits with the command's exit code, with 126 or 127 if it could not be started, or with 1 if the service is not running.

Examples:
  # Open a shell
  quorate compose exec web sh
  # Restore a dump
  quorate compose exec -T db psql -U postgres < dump.sql";

/// The container label with the name of its service.
const SERVICE_LABEL: &str = "com.docker.compose.service";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExecArgs {
    /// The service
    service: String,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    #[command(flatten)]
    process: ProcessArgs,
    /// The replica, counted from 1 [default: the first that is running]
    #[arg(long, value_name = "N")]
    index: Option<u32>,
    /// Give the command all capabilities
    #[arg(long)]
    privileged: bool,
}

/// The flags that `exec` and `run` share.
#[derive(Debug, Args)]
pub(super) struct ProcessArgs {
    /// Start the command in the background, and return
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Set an environment variable, or with only a name pass on yours; repeatable
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    pub(super) env: Vec<String>,
    /// Forward standard input (the default)
    #[arg(short, long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    #[arg(
        default_value_t = true,
        default_missing_value = "true",
        hide_default_value = true,
        hide_possible_values = true
    )]
    interactive: bool,
    /// Allocate a terminal if standard input and output are terminals (the default)
    #[arg(short, long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    #[arg(
        default_value_t = true,
        default_missing_value = "true",
        hide_default_value = true,
        hide_possible_values = true
    )]
    tty: bool,
    /// Do not allocate a terminal
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Run as this user, uid, user:group or uid:gid
    #[arg(short, long)]
    pub(super) user: Option<String>,
    /// Working directory
    #[arg(short, long, value_name = "PATH")]
    pub(super) workdir: Option<String>,
}

impl ProcessArgs {
    pub(super) fn has_tty(&self) -> bool {
        self.tty && !self.no_tty && terminal::is_interactive()
    }

    pub(super) const fn has_stdin(&self) -> bool {
        self.interactive
    }
}

pub(super) async fn run(context: &Context, args: ExecArgs) -> Result<(), Failure> {
    let ExecArgs { service, command, project, process, index, privileged } = args;
    let stack = Stack::select(context, &project)?;
    let not_running = |what: String| {
        Failure::new(exit::ERROR, format!("service {service:?} {what}"))
            .hint(format!("quorate compose -p {} ps    list the stack's services", stack.name))
    };
    let jobs = stack.jobs(context, &[]).await?;
    let (job, container) = find_service(jobs, &service)
        .ok_or_else(|| not_running(format!("is not running: stack {stack} does not have it")))?;
    let tasks = target::tasks_of(context, &stack.key(&job.name)).await?;
    let is_global = job
        .spec
        .and_then(|spec| quorate_model::JobSpec::try_from(spec).ok())
        .is_some_and(|spec| spec.kind.is_global());
    // Docker Compose takes 0 for no index.
    let index = index.filter(|index| *index > 0);
    let task = replica(&tasks, index, is_global).ok_or_else(|| {
        not_running(
            index.map_or("is not running".to_owned(), |index| format!("is not running replica {index}")),
        )
    })?;

    let tty = process.has_tty() && !process.detach;
    let start = ExecStart {
        task: task.id.clone(),
        container,
        command,
        tty,
        size: tty.then(terminal::window),
        stdin: process.has_stdin() && !process.detach,
        env: process.env.iter().filter_map(|text| variable(text)).collect(),
        user: process.user.unwrap_or_default(),
        workdir: process.workdir.unwrap_or_default(),
        detach: process.detach,
        privileged,
    };
    execute(context, start).await.map_err(terminal::fail_on_closed_pipe)
}

/// The job of a service, and its container unless that is the main one.
fn find_service(jobs: Vec<Job>, service: &str) -> Option<(Job, String)> {
    // A service that shares another one's network is a container of that one's job.
    let as_sidecar = jobs.iter().find_map(|job| {
        let (name, _) = job.spec.as_ref()?.containers.iter().find(|(name, container)| {
            let Some(options) = container.options.as_ref().filter(|options| !options.hook.is_empty()) else {
                return false;
            };
            options.container_labels.get(SERVICE_LABEL).unwrap_or(name) == service
        })?;
        Some((job.clone(), name.clone()))
    });
    let own = removal::select(jobs, &[service.to_owned()]).ok().and_then(|mut jobs| jobs.pop());
    own.map(|job| (job, String::new())).or(as_sidecar)
}

/// The running task of a replica. The slots of a global service are those of its nodes, so they are counted instead.
fn replica(tasks: &[Task], index: Option<u32>, is_global: bool) -> Option<&Task> {
    let Some(position) = index.map(|index| index - 1) else { return target::best(tasks) };
    let slots: BTreeSet<u32> = tasks.iter().map(|task| task.slot).collect();
    let slot = if is_global { slots.into_iter().nth(position as usize)? } else { position };
    target::best(tasks.iter().filter(|task| task.slot == slot))
}

/// `NAME=VALUE`, or this process's variable `NAME` if it has one.
fn variable(text: &str) -> Option<(String, String)> {
    match text.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => Some((text.to_owned(), std::env::var(text).ok()?)),
    }
}
