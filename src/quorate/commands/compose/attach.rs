//! `compose attach`

use std::io::{self, IsTerminal as _};

use clap::{ArgAction, Args};
use quorate_wire::api::ExecStart;

use super::exec::running_replica;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::job::warn;
use crate::commands::task::exec::detach::DetachKeys;
use crate::commands::task::exec::{Escape, execute_until, terminal};
use crate::render::job::main_container;

const EXAMPLES: &str = "\
Shows the output of a service's program from now on, and exits with its exit code. Input needs stdin_open in the Compose
file, and a terminal also needs tty. Ctrl-C reaches the program, and may end it.

Examples:
  # Use the console of a server; Ctrl-P Ctrl-Q leaves it running
  quorate compose attach game
  # Only watch the second replica, until Ctrl-C
  quorate compose attach --index 2 --no-stdin --sig-proxy=false web";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct AttachArgs {
    /// The service
    service: String,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// The replica, counted from 1 [default: the first that is running]
    #[arg(long, value_name = "N")]
    index: Option<u32>,
    /// Do not forward standard input
    #[arg(long)]
    no_stdin: bool,
    /// Forward Ctrl-C to a program without a terminal
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, value_name = "BOOL")]
    #[arg(default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    sig_proxy: bool,
    /// The keys that detach from a terminal
    #[arg(long, value_name = "KEYS", value_parser = DetachKeys::parse, default_value = "ctrl-p,ctrl-q")]
    detach_keys: DetachKeys,
}

pub(super) async fn run(context: &Context, args: AttachArgs) -> Result<(), Failure> {
    let (service, task) = running_replica(context, &args.project, &args.service, args.index).await?;
    let guest = service.job.spec.as_ref().and_then(|spec| spec.containers.get(&service.container));
    let options = guest.or_else(|| main_container(&service.job)).and_then(|spec| spec.options.as_ref());
    let has_terminal = options.is_some_and(|options| options.tty);
    let has_input =
        options.and_then(|options| options.engine.as_ref()).is_some_and(|engine| engine.stdin_open);
    if !has_input && !args.no_stdin {
        warn(
            &context.global,
            &format!("service {} reads no input, because it does not set stdin_open", service.name),
        );
    }
    let stdin = has_input && !args.no_stdin;
    let tty = has_terminal && stdin && io::stdin().is_terminal();
    let start = ExecStart {
        task: task.id,
        container: service.container,
        main_process: true,
        stdin,
        tty,
        size: tty.then(terminal::window),
        ..ExecStart::default()
    };
    // As in Docker, a program with a terminal gets Ctrl-C only as a key.
    let escape =
        Escape { keys: tty.then_some(args.detach_keys), on_interrupt: has_terminal || !args.sig_proxy };
    execute_until(context, start, escape).await.map_err(terminal::fail_on_closed_pipe)
}
