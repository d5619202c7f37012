//! `compose status`

use clap::Args;

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;

const EXAMPLES: &str = "\
Exits with 4 if the stack is degraded or down.

Examples:
  # Show the health of this directory's stack
  quorate compose status
  # Show another stack
  quorate compose -p shop status";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct StatusArgs {
    /// Accepted only so that the error can name the command for services
    #[arg(value_name = "SERVICE", hide = true)]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
}

impl StatusArgs {
    pub(super) fn refuse_services(&self) -> Result<(), Failure> {
        if self.services.is_empty() {
            return Ok(());
        }
        Err(Failure::new(exit::USAGE, "compose status shows a whole stack, and takes no service")
            .hint(format!("quorate compose ps {}", self.services.join(" "))))
    }
}

pub(super) async fn run(context: &Context, project: ProjectArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &project)?;
    crate::commands::status::stack(context, &stack.to_string()).await
}
