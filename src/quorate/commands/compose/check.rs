//! `compose check`

use clap::Args;
use quorate_wire::api::CheckStackRequest;
use quorate_wire::status::Reason;

use super::containers::ListFormat;
use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::wait::has_reason;
use crate::cli::{exit, survival, with_client};
use crate::render::survival::Scope;

const EXAMPLES: &str = "\
Checks the stack as it is deployed, and changes nothing. Exits with 11 unless it survives the loss of any one machine.

Examples:
  # For each machine: which services stop, for how long, and which writes are lost
  quorate compose check
  # List every service and gap of a large stack
  quorate compose -p shop check -o wide
  # In a pipeline: fail on warnings too, and keep the report
  quorate compose check --strict --format json > survival.json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("strict", |flag| flag.help("Also fail if the report has a warning")))]
pub(super) struct CheckArgs {
    /// Output format; json is the same as -o json
    #[arg(long, value_enum)]
    format: Option<ListFormat>,
    #[command(flatten)]
    project: ProjectArgs,
}

pub(super) fn dispatch(mut global: Global, outer: ProjectArgs, args: CheckArgs) -> Result<(), Failure> {
    if args.format == Some(ListFormat::Json) {
        global.output = Output::Json;
    }
    with_client(global, outer.merge(args.project), run)
}

async fn run(context: &Context, project: ProjectArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &project)?;
    let request = CheckStackRequest {
        namespace: stack.namespace.clone(),
        name: stack.name.clone(),
        read: context.read(),
    };
    let response = match context.client.check_stack(request).await {
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => {
            return Err(Failure::new(exit::NOT_FOUND, format!("stack {stack} is not deployed"))
                .hint("quorate compose up --dry-run    show the forecast for a file with survive: node-loss")
                .hint("quorate compose ls    list the stacks"));
        }
        response => response.map_err(survival::unchecked)?,
    };
    survival::conclude(context, &response.report.unwrap_or_default(), Scope::Stack, project.strict)
}
