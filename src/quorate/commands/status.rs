//! `status`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{GetNetworkSettingsRequest, ListNodesRequest};

use super::job;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::{complete, pages};
use crate::render::cluster::View;

const EXAMPLES: &str = "\
Examples:
  # Summarize the cluster and its jobs
  quorate status
  # Show one job and its tasks
  quorate status web";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StatusArgs {
    /// Job, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: Option<String>,
}

pub(super) async fn run(context: &Context, args: StatusArgs) -> Result<(), Failure> {
    match args.job {
        Some(job) => job::inspect::status(context, job).await,
        None => overview(context).await,
    }
}

/// Prints a one-line cluster summary followed by the jobs.
pub(super) async fn overview(context: &Context) -> Result<(), Failure> {
    let args = ListArgs::default();
    let mut response = pages::jobs(context, job::ls::request(context, &args)).await?;
    if !context.json() && !context.names_only() {
        let responses = context.client.cluster_status_each().await;
        let headline = View::new(&responses).headline(&context.printer.layout(&args));
        print(&headline)?;
        // The caller may not be allowed to list nodes.
        let nodes =
            pages::nodes(context, ListNodesRequest { read: context.read(), ..ListNodesRequest::default() })
                .await;
        for node in nodes
            .iter()
            .flat_map(|list| &list.nodes)
            .filter(|node| !node.warnings.is_empty() || !node.conditions.is_empty())
        {
            print(&format!("warning: node {}: {}", node.name, crate::render::node::reason(node)))?;
        }
        // Nor may it be allowed to read the network settings.
        let network =
            context.client.get_network_settings(GetNetworkSettingsRequest { read: context.read() }).await;
        for warning in network.iter().flat_map(|found| &found.warnings) {
            print(&format!("warning: {}", crate::render::words::printable(warning)))?;
        }
        print("")?;
    }
    job::ls::show(context, &mut response, &args)
}
