//! `image`

use clap::Subcommand;
use quorate_wire::api::ListImageCopiesRequest;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::pages;
use crate::render::image::COLUMNS;

const LS_EXAMPLES: &str = "\
The cluster keeps each job's current and previous image on at least two nodes, so that it needs no registry to
replace a task or to roll back. Further nodes that run a job have its image too, but are not listed.

Examples:
  # Check that every image has a second copy
  quorate image ls";

#[derive(Debug, Subcommand)]
pub(crate) enum ImageCommand {
    /// List the copies of a namespace's images
    #[command(visible_alias = "list", after_help = LS_EXAMPLES)]
    Ls,
}

pub(super) async fn run(context: &Context, ImageCommand::Ls: ImageCommand) -> Result<(), Failure> {
    let namespace = context.namespace.as_ref().map(ToString::to_string).unwrap_or_default();
    let request = ListImageCopiesRequest { namespace, read: context.read(), ..Default::default() };
    let all = pages::image_copies(context, request).await?;
    let printer = &context.printer;
    let table = || printer.table_or("no images", COLUMNS, &all.copies, &ListArgs::default());
    printer.list(&all, &all.copies, |copy| copy.image.clone(), table)
}
