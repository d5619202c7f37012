//! `network`

pub(super) mod settings;

use clap::Subcommand;
use quorate_wire::api::{self, ObjectKind, change::Object};

use crate::cli::context::{Context, JobKey, name};
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::watch::redraw::clear;
use crate::cli::{pages, watch};
use crate::render::network::{NETWORKS, network_details};

#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Create a network
    #[command(
        after_help = "Examples:\n  # Create a network without outbound access\n  quorate network create back --internal"
    )]
    Create {
        /// NAME or NAMESPACE/NAME
        name: String,
        /// Give no access to destinations outside the cluster
        #[arg(long)]
        internal: bool,
        /// Set a label; repeatable
        #[arg(short, long = "label", value_name = "KEY=VALUE")]
        labels: Vec<String>,
    },
    /// List networks
    #[command(after_help = "Examples:\n  # List the networks in all namespaces\n  quorate network ls")]
    Ls(ListArgs),
    /// Show a network and the jobs that use it
    #[command(
        alias = "get",
        after_help = "Examples:\n  # See which jobs can reach each other\n  quorate network inspect back"
    )]
    Inspect {
        /// NAME or NAMESPACE/NAME
        name: String,
    },
    /// Delete networks that no job uses
    #[command(after_help = "Examples:\n  # Delete a network\n  quorate network rm back")]
    Rm {
        /// NAME or NAMESPACE/NAME
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Show the cluster's network settings and each node's subnet
    #[command(after_help = "Examples:\n  # Find nodes that cannot attach tasks\n  quorate network status")]
    Status,
    /// Enable networking or change its settings
    Configure(Box<settings::ConfigureArgs>),
}

pub(super) async fn run(context: &Context, command: NetworkCommand) -> Result<(), Failure> {
    match command {
        NetworkCommand::Create { name, internal, labels } => create(context, &name, internal, &labels).await,
        NetworkCommand::Ls(args) => Box::pin(list(context, &args)).await,
        NetworkCommand::Inspect { name } => inspect(context, &name).await,
        NetworkCommand::Rm { names } => remove(context, &names).await,
        NetworkCommand::Status => settings::status(context).await,
        NetworkCommand::Configure(args) => settings::configure(context, &args).await,
    }
}

/// Parses `NAME` or `NAMESPACE/NAME`.
fn qualify(context: &Context, text: &str) -> Result<JobKey, Failure> {
    name("network", text.split_once('/').map_or(text, |(_, name)| name))?;
    context.job(text)
}

fn full_name(network: &api::Network) -> String {
    format!("{}/{}", network.namespace, network.name)
}

async fn create(context: &Context, text: &str, internal: bool, labels: &[String]) -> Result<(), Failure> {
    let JobKey { namespace, name } = qualify(context, text)?;
    let labels = labels.iter().map(|label| label.split_once('=').unwrap_or((label, "")));
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let full = format!("{namespace}/{name}");
    let request_id = context.request_id(1)?;
    let request =
        api::CreateNetworkRequest { namespace, name, internal, labels, request_id, validate_only: false };
    context
        .written(&context.client.create_network(request).await?, &full, || format!("network {full}: created"))
}

async fn inspect(context: &Context, text: &str) -> Result<(), Failure> {
    let JobKey { namespace, name } = qualify(context, text)?;
    let found =
        context.client.get_network(api::GetNetworkRequest { namespace, name, read: context.read() }).await?;
    let network = found.network.clone().unwrap_or_default();
    context.written(&found, &full_name(&network), || network_details(&network))
}

async fn remove(context: &Context, names: &[String]) -> Result<(), Failure> {
    let keys = names.iter().map(|text| qualify(context, text)).collect::<Result<Vec<_>, _>>()?;
    let mut failures = Vec::new();
    for JobKey { namespace, name } in keys {
        let full = format!("{namespace}/{name}");
        let request_id = context.request_id(names.len())?;
        let request = api::DeleteNetworkRequest { namespace, name, request_id, validate_only: false };
        match context.client.delete_network(request).await {
            Ok(done) => context.written(&done, &full, || format!("network {full}: deleted"))?,
            Err(error) => failures.push(error.into()),
        }
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}

async fn list(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    if !args.watch {
        return show(context, args).await;
    }
    let changes = watch::namespaced_request(context, ObjectKind::Network, args);
    let wanted = |object: &Object| match object {
        Object::Network(one) => watch::matches_filters(context, NETWORKS, one.clone(), args),
        _ => Ok(false),
    };
    watch::list(context, changes, wanted, async || show(context, args).await).await
}

async fn show(context: &Context, args: &ListArgs) -> Result<(), Failure> {
    let namespace = context.listed_namespace();
    let selector = args.selector.clone().unwrap_or_default();
    let request =
        api::ListNetworksRequest { namespace, selector, read: context.read(), ..Default::default() };
    let mut all = pages::networks(context, request).await?;
    let printer = &context.printer;
    printer.choose(NETWORKS, &mut all.networks, args)?;
    if args.watch {
        clear()?;
    }
    printer.list(&all, &all.networks, full_name, || {
        printer.table_or("no networks", NETWORKS, &all.networks, args)
    })
}
