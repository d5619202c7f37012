//! `node`

mod drain;
mod edit;
#[cfg(feature = "server")]
mod run;
#[cfg(feature = "server")]
mod set_address;

use clap::Subcommand;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::change::Object;
use quorate_wire::api::{GetNodeRequest, ListNodesRequest, ListNodesResponse, Node, ObjectKind};

use super::ca::role;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::watch::redraw::clear;
use crate::cli::{complete, pages, watch, with_client};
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
    /// Stop placing new tasks on a node
    #[command(after_help = edit::CORDON_EXAMPLES)]
    Cordon(edit::NodeArgs),
    /// Allow new tasks on a cordoned node
    #[command(after_help = edit::UNCORDON_EXAMPLES)]
    Uncordon(edit::NodeArgs),
    /// Move all tasks off a node
    Drain(drain::DrainArgs),
    /// End a drain and allow new tasks on the node
    #[command(after_help = edit::UNDRAIN_EXAMPLES)]
    Undrain(edit::NodeArgs),
    /// Set or remove labels of a node
    Label(edit::LabelArgs),
    /// Remove a node from the cluster
    Rm(edit::RmArgs),
    /// Make agents managers, without restarting their tasks
    Promote(role::RoleArgs),
    /// Make managers agents, without restarting their tasks
    Demote(role::DemoteArgs),
    /// Run this machine's node until SIGTERM or SIGINT; its tasks keep running after it exits
    #[cfg(feature = "server")]
    Run(run::RunArgs),
    /// Tell this machine's node that its address, or those of the managers, have changed
    #[cfg(feature = "server")]
    SetAddress(set_address::SetAddressArgs),
}

pub(super) fn dispatch(global: Global, command: NodeCommand) -> Result<(), Failure> {
    match command {
        NodeCommand::Ls(args) => with_client(global, args, list),
        NodeCommand::Inspect { node } => with_client(global, node, inspect),
        NodeCommand::Cordon(args) => with_client(global, (args, false), edit::cordon),
        NodeCommand::Uncordon(args) => with_client(global, (args, true), edit::cordon),
        NodeCommand::Drain(args) => with_client(global, args, drain::run),
        NodeCommand::Undrain(args) => with_client(global, args, edit::undrain),
        NodeCommand::Label(args) => with_client(global, args, edit::label),
        NodeCommand::Rm(args) => with_client(global, args, edit::remove),
        NodeCommand::Promote(args) => with_client(global, args, role::promote),
        NodeCommand::Demote(args) => with_client(global, args, role::demote),
        #[cfg(feature = "server")]
        NodeCommand::Run(args) => run::run(&args),
        #[cfg(feature = "server")]
        NodeCommand::SetAddress(args) => set_address::run(&global, &args),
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

async fn inspect(context: &Context, node: String) -> Result<(), Failure> {
    let request = GetNodeRequest { name: node.clone(), read: context.read() };
    context.printer.object(&context.client.get_node(request).await?, &node)
}

/// `node ls -w`
async fn watch_list(context: &Context, args: ListArgs) -> Result<(), Failure> {
    let request = watch::list_request(context, ObjectKind::Node, &args);
    let wanted = |object: &Object| match object {
        Object::Node(node) => watch::matches_filters(context, render::node::COLUMNS, node.clone(), &args),
        _ => Ok(false),
    };
    watch::list(context, request, wanted, async || {
        let mut response = pages::nodes(context, list_request(context, &args)).await?;
        clear()?;
        show(context, &mut response, &args)
    })
    .await
}
