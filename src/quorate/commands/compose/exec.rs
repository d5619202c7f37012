//! `compose exec`

use std::collections::BTreeSet;

use clap::{ArgAction, Args};
use quorate_compose::Options;
use quorate_wire::api::{ExecStart, Task};

use super::deployed::{Service, Stack};
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::job::warn;
use crate::commands::task::exec::{execute, target, terminal};

const EXAMPLES: &str = "\
Exits with the command's exit code, with 126 or 127 if it could not be started, or with 1 if the service is not running.

Examples:
  # Open a shell
  quorate compose exec web sh
  # Restore a dump
  quorate compose exec -T db psql -U postgres < dump.sql";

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
    let (Service { container, .. }, task) = running_replica(context, &project, &service, index).await?;
    let tty = process.has_tty() && !process.detach;
    let start = ExecStart {
        task: task.id,
        container,
        command,
        tty,
        size: tty.then(terminal::window),
        stdin: process.has_stdin() && !process.detach,
        env: variables(context, &project, &process.env)?.into_iter().collect(),
        user: process.user.unwrap_or_default(),
        workdir: process.workdir.unwrap_or_default(),
        detach: process.detach,
        privileged,
        main_process: false,
    };
    execute(context, start).await.map_err(terminal::fail_on_closed_pipe)
}

/// A service, and the task of its replica `index` or else of its first one that runs.
pub(super) async fn running_replica(
    context: &Context,
    project: &ProjectArgs,
    name: &str,
    index: Option<u32>,
) -> Result<(Service, Task), Failure> {
    let stack = Stack::select(context, project)?;
    let not_running = |detail: String| {
        Failure::new(exit::ERROR, format!("service {name:?} is not running{detail}"))
            .hint(format!("quorate compose -p {} ps    list the stack's services", stack.name))
    };
    let service = match stack.services(context, &[name.to_owned()]).await {
        Err(failure) if failure.exit == exit::NOT_FOUND => None,
        found => found?.pop(),
    };
    let service = service.ok_or_else(|| not_running(format!(": stack {stack} does not have it")))?;
    let tasks = target::tasks_of(context, &stack.key(&service.job.name)).await?;
    let spec = service.job.spec.clone().and_then(|spec| quorate_model::JobSpec::try_from(spec).ok());
    let is_global = spec.is_some_and(|spec| spec.kind.is_global());
    // Docker Compose takes 0 for no index.
    let index = index.filter(|index| *index > 0);
    match replica(&tasks, index, is_global) {
        Some(task) => Ok((service, task.clone())),
        None => Err(not_running(index.map(|index| format!(" replica {index}")).unwrap_or_default())),
    }
}

/// The running task of a replica. The slots of a global service are those of its nodes, so they are counted instead.
fn replica(tasks: &[Task], index: Option<u32>, is_global: bool) -> Option<&Task> {
    let Some(position) = index.map(|index| index - 1) else { return target::best(tasks) };
    let slots: BTreeSet<u32> = tasks.iter().map(|task| task.slot).collect();
    let slot = if is_global { slots.into_iter().nth(position as usize)? } else { position };
    target::best(tasks.iter().filter(|task| task.slot == slot))
}

/// The values of `--env`. A name alone stands for the variable of this process or of `.env`, if there is one.
fn variables(
    context: &Context,
    project: &ProjectArgs,
    flags: &[String],
) -> Result<Vec<(String, String)>, Failure> {
    let options = project.options(None)?;
    let has_unknown_name =
        flags.iter().any(|text| !text.contains('=') && !options.environment.contains_key(text));
    // Standard input belongs to the command, and with -p there need not be a project.
    let reads_project = has_unknown_name && !options.files.iter().any(|file| file == "-");
    let of_project = reads_project.then(|| quorate_compose::variables(&options));
    if let Some(Err(problems)) = &of_project {
        // This tells a file that cannot be decrypted from the lack of a project.
        let lenient = Options { allow_missing_files: true, ..options.clone() };
        if quorate_compose::variables(&lenient).is_ok() {
            problems.0.iter().for_each(|problem| warn(&context.global, &problem.to_string()));
        }
    }
    let known = of_project.and_then(Result::ok).unwrap_or(options.environment);
    let variable = |text: &String| match text.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => Some((text.clone(), known.get(text)?.clone())),
    };
    Ok(flags.iter().filter_map(variable).collect())
}
