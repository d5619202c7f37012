//! `compose volumes`

use clap::Args;
use quorate_wire::api::Volume;
use serde::Serialize;
use serde_json::json;

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::render::stack::format::Format;
use crate::render::volume::COLUMNS;

const EXAMPLES: &str = "\
Examples:
  # Show the stack's volumes and their nodes, also after down
  quorate compose volumes
  # Name the volumes of one service
  quorate compose volumes -q db";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VolumesArgs {
    /// Show only the volumes of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Output format of Docker Compose: table, json, or a template such as '{{.Name}} {{.Node}}'
    #[arg(long, value_parser = Row::format)]
    format: Option<Format>,
}

/// A volume with Docker's field names.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    name: String,
    driver: String,
    scope: &'static str,
    mountpoint: String,
    labels: String,
    node: String,
}

impl Row {
    fn format(text: &str) -> Result<Format, String> {
        Format::parse_for::<Self>(text, "{{.Driver}}\t{{.Name}}")
    }

    fn new(volume: Volume) -> Self {
        let labels: Vec<String> =
            volume.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        Self {
            name: volume.name,
            driver: if volume.driver.is_empty() { "local".to_owned() } else { volume.driver },
            scope: if volume.shared { "global" } else { "local" },
            mountpoint: volume.path,
            labels: labels.join(","),
            node: volume.node,
        }
    }
}

pub(super) async fn run(context: &Context, args: VolumesArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    let mut volumes = stack.volumes(context).await?;
    if !args.services.is_empty() {
        let services = stack.services(context, &args.services).await?;
        volumes.retain(|volume| services.iter().any(|service| volume.jobs.contains(&service.job.name)));
    }
    if let Some(format) = args.format.filter(|_| !context.names_only()) {
        let rows: Vec<Row> = volumes.into_iter().map(Row::new).collect();
        return format.render(&rows).iter().try_for_each(|line| print(line));
    }
    let table = || context.printer.table_or("no volumes", COLUMNS, &volumes, &ListArgs::default());
    context.printer.list(&json!({ "volumes": volumes }), &volumes, |volume| volume.name.clone(), table)
}
