//! `node`

use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::change::Object;
use quorate_wire::api::{GetNodeRequest, ListNodesRequest, ListNodesResponse, Node, ObjectKind};

use crate::cli::context::Context;
use crate::cli::list::ListArgs;
use crate::cli::watch::redraw::{Refresh, clear, redraw, redraws};
use crate::cli::{complete, pages, watch};
use crate::failure::Failure;
use crate::render;

const LS_EXAMPLES: &str = "\
Examples:
  # List the nodes in one zone
  quorate node ls -l zone=a";

const INSPECT_EXAMPLES: &str = "\
Examples:
  # Print a node as YAML
  quorate node inspect n1 -o yaml";

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List nodes
    #[command(alias = "list")]
    #[command(after_help = LS_EXAMPLES)]
    Ls(ListArgs),
    /// Print a node's resources, labels and capabilities as JSON
    #[command(alias = "get")]
    #[command(after_help = INSPECT_EXAMPLES)]
    Inspect {
        /// Node name
        #[arg(add = ArgValueCandidates::new(complete::nodes))]
        node: String,
    },
}

pub(super) async fn run(context: &Context, command: NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::Ls(args) => list(context, args).await,
        NodeCommand::Inspect { node } => inspect(context, &node).await,
    }
}

async fn list(context: &Context, args: ListArgs) -> Result<(), Failure> {
    if args.watch {
        return watch_list(context, args).await;
    }
    let mut response = pages::nodes(context, list_request(context, &args)).await?;
    show(context, &mut response, &args)
}

/// Builds the list request from the flags.
fn list_request(context: &Context, args: &ListArgs) -> ListNodesRequest {
    let selector = args.selector.clone().unwrap_or_default();
    ListNodesRequest { selector, read: context.read(), ..ListNodesRequest::default() }
}

fn show(context: &Context, response: &mut ListNodesResponse, args: &ListArgs) -> Result<(), Failure> {
    let printer = &context.printer;
    render::node::by_name(&mut response.nodes);
    printer.choose(render::node::COLUMNS, &mut response.nodes, args)?;
    let chosen = args.selector.is_some() || !args.filters.is_empty();
    let table = || match response.nodes.is_empty() && chosen {
        true => Ok("no node matches".to_owned()),
        false => render::node::table(&response.nodes, &printer.layout(args), printer.now()),
    };
    printer.list(response, &response.nodes, |node: &Node| node.name.clone(), table)
}

async fn inspect(context: &Context, node: &str) -> Result<(), Failure> {
    let request = GetNodeRequest { name: node.to_owned(), read: context.read() };
    context.printer.object(&context.client.get_node(request).await?, node)
}

/// `node ls -w`
async fn watch_list(context: &Context, args: ListArgs) -> Result<(), Failure> {
    let request = watch::list_request(context, ObjectKind::Node, &args);
    if !redraws(context) {
        return watch::follow(context, request, None, |change| match &change.object {
            Some(Object::Node(node)) => {
                watch::matches_filters(context, render::node::COLUMNS, node.clone(), &args)
            }
            _ => Ok(false),
        })
        .await;
    }
    redraw(context, Refresh { watch: Some(request), tick: watch::TICK }, async || {
        let mut response = pages::nodes(context, list_request(context, &args)).await?;
        clear()?;
        show(context, &mut response, &args)
    })
    .await
}
