//! `compose images`

use std::collections::BTreeSet;

use clap::Args;
use futures::{StreamExt as _, stream};
use quorate_wire::api::GetContainerImageRequest;
use quorate_wire::common::ContainerImage;
use quorate_wire::status::Reason;
use serde_json::json;

use super::containers::{self, CONCURRENCY, ListFormat};
use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::wait::has_reason;
use crate::render::stack::contents::{IMAGES, ImageRow};
use crate::render::task::is_ended;

const EXAMPLES: &str = "\
Examples:
  # Show the image that each container was created from
  quorate compose images
  # Print the IDs of one service's images; more than one means that its nodes differ
  quorate compose images -q web";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ImagesArgs {
    /// Show only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Output format of Docker Compose
    #[arg(long, value_enum)]
    format: Option<ListFormat>,
}

pub(super) async fn run(context: &Context, args: ImagesArgs) -> Result<(), Failure> {
    let services = Stack::select(context, &args.project)?.services(context, &args.services).await?;
    let mut containers = containers::of_services(context, &services).await?;
    containers.retain(|container| !container.task.instance.is_empty());
    let calls = containers.iter().map(|container| {
        let task = container.task.id.clone();
        context
            .client
            .get_container_image(GetContainerImageRequest { task, container: container.guest.clone() })
    });
    let responses: Vec<_> = stream::iter(calls).buffered(CONCURRENCY).collect().await;
    let mut rows = Vec::new();
    let mut errors = Vec::new();
    for (container, response) in containers.iter().zip(responses) {
        let image = match response {
            Ok(response) => response.image.unwrap_or_default(),
            Err(error) => {
                // A node removes the containers of ended tasks after a while.
                let is_removed = has_reason(&error, Reason::TaskNotFound)
                    || (is_ended(&container.task) && has_reason(&error, Reason::TaskNotRunning));
                if !is_removed {
                    errors.push((container.name(), error));
                }
                ContainerImage::default()
            }
        };
        rows.push(ImageRow::new(container, image));
    }
    show(context, &rows, args.format)?;
    containers::conclude(errors)
}

fn show(context: &Context, rows: &[ImageRow], format: Option<ListFormat>) -> Result<(), Failure> {
    if context.names_only() {
        let ids: BTreeSet<&str> = rows.iter().map(ImageRow::digits).filter(|id| !id.is_empty()).collect();
        return ids.into_iter().try_for_each(print);
    }
    if format == Some(ListFormat::Json) {
        return print(&json!(rows).to_string());
    }
    let table = || context.printer.table_or("no containers", IMAGES, rows, &ListArgs::default());
    context.printer.list(&json!({ "images": rows }), rows, |row| row.digits().to_owned(), table)
}
