//! `compose scale`

use clap::Args;

use super::operation::{Action, Request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::up::{self, UpArgs};

const EXAMPLES: &str = "\
The count lasts until the next up. The volumes of removed replicas stay.

Examples:
  # Scale two services, and wait for their replicas
  quorate compose scale web=3 worker=5";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ScaleArgs {
    /// Services and their new replica counts
    #[arg(required = true, value_name = "SERVICE=N", value_parser = scale_arg)]
    counts: Vec<(String, u32)>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Do not start their dependencies
    #[arg(long)]
    no_deps: bool,
}

pub(crate) fn scale_arg(text: &str) -> Result<(String, u32), &'static str> {
    let parsed = text.split_once('=').and_then(|(name, count)| Some((name.to_owned(), count.parse().ok()?)));
    parsed.ok_or("expected SERVICE=N, such as web=3")
}

pub(super) async fn run(context: &Context, args: ScaleArgs) -> Result<(), Failure> {
    let ScaleArgs { counts, change: ChangeArgs { project, dry_run }, no_deps } = args;
    let services: Vec<String> = counts.iter().map(|(name, _)| name.clone()).collect();
    let selection = Selection::of(context, &project, &services).await?;
    if !selection.absent.is_empty() {
        let args = UpArgs { services, project, scale: counts, no_deps, dry_run, ..UpArgs::default() };
        return Box::pin(up::run(context, UpArgs { no_recreate: true, skips_survival: true, ..args })).await;
    }
    let replicas = selection.chosen.iter().filter_map(|service| {
        let (_, count) = counts.iter().rfind(|(name, _)| service.is_named(name, &selection.all))?;
        Some((service.name.clone(), *count))
    });
    let action = Action::Scale { replicas: replicas.collect(), no_deps };
    Request { stack: &selection.stack, services: selection.names(), action, dry_run }.run(context).await
}
