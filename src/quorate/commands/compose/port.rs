//! `compose port`

use clap::Args;
use quorate_wire::api::GetServiceRequest;
use serde_json::json;

use super::containers;
use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::render::network::host_and_port;
use crate::render::stack::container::{Container, State};

const EXAMPLES: &str = "\
0.0.0.0 stands for every address of every node. A port with mode host has the address of the replica's node.

Examples:
  # Show where port 80 of a service is published
  quorate compose port web 80
  # Show a UDP port of the second replica
  quorate compose port --protocol udp --index 2 dns 53";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PortArgs {
    /// The service
    #[arg(value_name = "SERVICE")]
    service: String,
    /// The port in the container
    #[arg(value_name = "PRIVATE_PORT")]
    port: u16,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// The replica, counting from 1 [default: the first that runs]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    index: Option<u32>,
    /// The port's protocol
    #[arg(long, default_value = "tcp", ignore_case = true, value_parser = ["tcp", "udp"])]
    protocol: String,
}

pub(super) async fn run(context: &Context, args: PortArgs) -> Result<(), Failure> {
    let PortArgs { service, port, project, index, protocol } = args;
    let protocol = protocol.to_lowercase();
    let services =
        Stack::select(context, &project)?.services(context, std::slice::from_ref(&service)).await?;
    let containers = containers::of_services(context, &services).await?;
    let is_wanted = |one: &&Container| {
        matches!(one.state(), State::Running | State::Paused) && index.is_none_or(|n| n == one.index())
    };
    let Some(container) = containers.iter().find(is_wanted) else {
        let replica = index.map(|index| format!("replica {index} of ")).unwrap_or_default();
        return Err(Failure::new(exit::ERROR, format!("{replica}service {service:?} is not running")));
    };
    let publishers = container.publishers();
    let found = publishers.iter().find(|one| one.target_port == u32::from(port) && one.protocol == protocol);
    let Some(found) = found else {
        let others: Vec<_> =
            publishers.iter().map(|one| format!("{}/{}", one.target_port, one.protocol)).collect();
        let others = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
        let message = format!("{} does not publish port {port}/{protocol}", container.name());
        return Err(Failure::new(exit::ERROR, message).detail(format!("published ports: {others}")));
    };
    let host =
        if found.needs_node_address { node_address(context, container).await } else { found.address.clone() };
    let text = host_and_port(&host, &found.published_port.to_string());
    context.written(&json!({ "host": host, "port": found.published_port }), &text, || text.clone())
}

/// The address of the container's node, or its name if the cluster knows none or the caller may not read it.
async fn node_address(context: &Context, container: &Container) -> String {
    let task = &container.task;
    let request =
        GetServiceRequest { namespace: task.namespace.clone(), name: task.job.clone(), read: context.read() };
    let service = context.client.get_service(request).await.ok().and_then(|response| response.service);
    let endpoint =
        service.unwrap_or_default().endpoints.into_iter().find(|endpoint| endpoint.task == task.id);
    let address = endpoint.map(|endpoint| endpoint.node_address).filter(|address| !address.is_empty());
    address.unwrap_or_else(|| task.node.clone())
}
