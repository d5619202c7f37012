//! `compose wait`

use clap::Args;
use quorate_wire::api::lifecycle::{Exit, Since};
use serde_json::json;

use super::exits::{self, Watched};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::print;
use crate::commands::compose::down::{self, DownArgs};
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::progress::until;
use crate::commands::compose::selection::Selection;
use crate::render::task;

const EXAMPLES: &str = "\
Waits until every replica has exited once, and exits with the first code that is not 0. Only --timeout limits the wait.

Examples:
  # Wait for the tests, then remove the stack
  quorate compose wait tests --down-project";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct WaitArgs {
    /// The services to wait for
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Remove the stack afterwards, as down does
    #[arg(long)]
    down_project: bool,
}

pub(super) async fn run(context: &Context, args: WaitArgs) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    selection.require_deployed()?;
    let Selection { stack, chosen, .. } = selection;
    let mut all: Vec<Watched> = chosen
        .iter()
        .cloned()
        .map(|service| Watched {
            container: service.container,
            ..Watched::new(service.job, Since::LastStart)
        })
        .collect();
    until(context, context.global.timeout, "the containers to exit", async || {
        exits::refresh(context, &stack, &mut all).await?;
        Ok(all.iter().all(Watched::is_complete).then_some(()))
    })
    .await?;
    if let Some(idle) = all.iter().find(|watched| watched.exits.seen().next().is_none()) {
        return Err(Failure::new(
            exit::NOT_FOUND,
            format!("job {} has no container to wait for", idle.job.name),
        ));
    }
    let seen: Vec<&Exit> = all.iter().flat_map(|watched| watched.exits.seen()).collect();
    let by_service = chosen
        .iter()
        .zip(&all)
        .flat_map(|(service, watched)| watched.exits.seen().map(move |exit| (service, exit)));
    for (service, Exit { task: one, code }) in by_service {
        let name = if service.container.is_empty() {
            task::name(one)
        } else {
            format!("{} in {}", service.name, task::name(one))
        };
        if context.json() {
            context.printer.document(&json!({"task": one.id, "name": name, "exitCode": code}))?;
        } else if let Some(code) = code.filter(|_| !context.names_only()) {
            print(&format!("container {name:?} exited with status code {code}"))?;
        }
    }
    if args.down_project {
        let args = DownArgs { dry_run: args.change.dry_run, ..DownArgs::default() };
        Box::pin(down::remove(context, &stack, args)).await?;
    }
    exits::conclude(context, seen)
}
