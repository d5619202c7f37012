//! `compose rm`

use clap::{ArgAction, Args};
use quorate_wire::api::StackOperation;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, say};
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;
use crate::commands::job::warn;

const EXAMPLES: &str = "\
Removes the jobs with their logs and history. Named volumes and the data of ./directories always stay.

Examples:
  # Remove the stopped services without a prompt
  quorate compose rm -f
  # Stop and remove a service, and delete its anonymous volumes
  quorate compose rm -fsv cache";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("compose_files", |arg| arg.short(None::<char>)))]
pub(crate) struct RmArgs {
    /// Remove only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    force: bool,
    /// Stop the services first
    #[arg(short, long)]
    stop: bool,
    /// Also delete their anonymous volumes, including those of their images
    #[arg(short, long)]
    volumes: bool,
    /// Log client activity to standard error
    // Replaces the global flag, so that -v means --volumes as in Docker Compose.
    #[arg(long, action = ArgAction::Count)]
    verbose: u8,
}

pub(super) async fn run(context: &Context, args: RmArgs) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    let stack = &selection.stack;
    if selection.is_guess {
        let failure =
            Failure::new(exit::INVALID, "without the Compose file, it is unknown which services to remove");
        let hint = format!("correct the file, name the services, or select all with -p {}", stack.name);
        return Err(failure.hint(hint));
    }
    let action = Action::Remove { stop: args.stop, volumes: args.volumes };
    let trial = Request { stack, services: selection.names(), action, dry_run: true };
    let plan = trial.carry_out(context).await?;
    for service in plan.skipped_services.iter().filter(|_| !args.services.is_empty()) {
        warn(&context.global, &format!("service {service} is not stopped: add --stop"));
    }
    if args.change.dry_run {
        volumes(&plan).for_each(|name| say(&format!("would delete volume {name}")));
        return trial.report(context, &plan);
    }
    if !args.force && !plan.services.is_empty() {
        let data = if volumes(&plan).next().is_some() { ", and delete their anonymous volumes" } else { "" };
        confirm(&context.global, &format!("Remove {}{data}?", plan.services.join(", ")))?;
    }
    let request = Request { services: plan.services, dry_run: false, ..trial };
    let operation = request.carry_out(context).await?;
    volumes(&operation).for_each(|name| say(&format!("deleted volume {name}")));
    request.report(context, &operation)
}

fn volumes(operation: &StackOperation) -> impl Iterator<Item = &str> {
    operation.removed.iter().filter(|object| object.kind == "volume").map(|object| object.name.as_str())
}
