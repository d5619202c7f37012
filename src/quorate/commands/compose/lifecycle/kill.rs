//! `compose kill`

use clap::Args;
use quorate_wire::api::StackOperationKind;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;

const EXAMPLES: &str = "\
After KILL, TERM or INT, the services stay stopped until start or up. Any other signal is only delivered.

Examples:
  # Stop a service that hangs
  quorate compose kill worker
  # Ask a server to reload its configuration
  quorate compose kill -s HUP proxy";

const KILL: &str = "SIGKILL";
/// The signals that tasks accept, with their numbers on Linux.
const SIGNALS: [(&str, &str); 10] = [
    ("SIGHUP", "1"),
    ("SIGINT", "2"),
    ("SIGQUIT", "3"),
    (KILL, "9"),
    ("SIGUSR1", "10"),
    ("SIGUSR2", "12"),
    ("SIGTERM", "15"),
    ("SIGCONT", "18"),
    ("SIGSTOP", "19"),
    ("SIGWINCH", "28"),
];

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct KillArgs {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// The signal, by name or number
    #[arg(short, long, default_value = KILL, value_parser = signal_arg)]
    signal: String,
    /// Include the services that are no longer in the file, or whose profile is off
    #[arg(long, conflicts_with = "services")]
    remove_orphans: bool,
}

fn signal_arg(text: &str) -> Result<String, String> {
    let upper = text.to_ascii_uppercase();
    let wanted = format!("SIG{}", upper.strip_prefix("SIG").unwrap_or(&upper));
    let found = SIGNALS.into_iter().find(|(name, number)| *name == wanted || *number == text);
    let names = || SIGNALS.map(|(name, _)| name).join(", ");
    found.map(|(name, _)| name.to_owned()).ok_or_else(|| format!("use one of {}", names()))
}

pub(super) async fn run(context: &Context, args: KillArgs) -> Result<(), Failure> {
    let mut selection = Selection::of(context, &args.change.project, &args.services).await?;
    if args.remove_orphans {
        selection.chosen.clone_from(&selection.all);
    }
    let action = Action::Kill { signal: args.signal };
    let request = Request {
        stack: &selection.stack,
        services: selection.names(),
        action,
        dry_run: args.change.dry_run,
    };
    if args.services.is_empty() && selection.all.is_empty() {
        return request.run_without_services(context).await;
    }
    let operation = request.carry_out(context).await?;
    if args.services.is_empty() && operation.kind() != StackOperationKind::Signal {
        selection.warn_of_others(context);
    }
    request.report(context, &operation)
}
