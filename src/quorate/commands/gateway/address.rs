//! `gateway address`

use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_wire::api::{
    AddFloatingAddressRequest, FloatingAddressStatus, ListFloatingAddressesRequest,
    ListFloatingAddressesResponse, RemoveFloatingAddressRequest,
};

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::wait::poll;
use crate::render::floating;

const ADD_EXAMPLES: &str = "\
Examples:
  # Serve routes, published ports and the API on a free address of the nodes' subnet
  quorate gateway address add 192.168.1.50
  # Use a provider's floating address, which each node's network.address_hook claims
  quorate gateway address add 203.0.113.10 --provider --no-api";

const LS_EXAMPLES: &str = "\
Examples:
  # See which node holds each address, and which can take over
  quorate gateway address ls";

const RM_EXAMPLES: &str = "\
Examples:
  # Stop serving on an address
  quorate gateway address rm 192.168.1.50";

/// How long the nodes get to elect a holder. A hook may take half of it.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a problem or a slow standby may take to pass.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// How long the other nodes get to try the address once it has a holder. They need 8 s to find it unreachable.
const CHECK_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, Subcommand)]
pub(crate) enum AddressCommand {
    /// Add a floating address, and wait until a node holds it and another reaches it
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// List the floating addresses and their nodes
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// Remove a floating address
    #[command(after_help = RM_EXAMPLES)]
    Rm {
        /// The IP address
        #[arg(value_name = "ADDRESS")]
        ip: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// A free IPv4 or IPv6 address
    #[arg(value_name = "ADDRESS")]
    ip: String,
    /// A provider routes the address to the node whose hook asks for it
    #[arg(long)]
    provider: bool,
    /// Serve only routes and published ports on it
    #[arg(long)]
    no_api: bool,
}

pub(super) async fn run(context: &Context, command: AddressCommand) -> Result<(), Failure> {
    match command {
        AddressCommand::Add(args) => Box::pin(add(context, args)).await,
        AddressCommand::Ls => {
            let found = list(context).await?;
            let printer = &context.printer;
            let table =
                || floating::table(&found.addresses, &printer.layout(&ListArgs::default()), printer.now());
            printer.list(&found, &found.addresses, |one| one.address.clone(), table)
        }
        AddressCommand::Rm { ip } => {
            let request = RemoveFloatingAddressRequest { address: ip, request_id: context.request_id(1)? };
            let removed = context.client.remove_floating_address(request).await?;
            context.written(&removed, &removed.address, || format!("removed {}", removed.address))
        }
    }
}

async fn list(context: &Context) -> Result<ListFloatingAddressesResponse, Failure> {
    Ok(context.client.list_floating_addresses(ListFloatingAddressesRequest { read: context.read() }).await?)
}

async fn add(context: &Context, args: AddArgs) -> Result<(), Failure> {
    let AddArgs { ip, provider, no_api } = args;
    let request =
        AddFloatingAddressRequest { address: ip, provider, no_api, request_id: context.request_id(1)? };
    let added = context.client.add_floating_address(request).await?;
    context.observe(added.meta.as_ref());
    let address = &added.address;
    let status = settled(context, address).await?;
    if !status.problem.is_empty() {
        let text = format!("{address} was added, but does not work: {}", status.problem);
        return Err(Failure::new(exit::FAILED, text)
            .hint(format!("quorate gateway address rm {address}    stop the nodes from trying")));
    }
    context.written(&status, address, || floating::added(&status))
}

/// Waits until the address is served, reached and can fail over, or until that is no longer to be expected.
async fn settled(context: &Context, address: &str) -> Result<FloatingAddressStatus, Failure> {
    let began = context.clock.monotonic();
    let held_since = OnceLock::new();
    let check = async || {
        let found = list(context).await?.addresses.into_iter().find(|one| one.address == address);
        let now = context.clock.monotonic();
        let is_late = now.since(began) >= SETTLE_TIME;
        Ok(found.filter(|status| {
            let works = status.problem.is_empty() && status.starting.is_empty();
            let has_candidates = !status.standbys.is_empty() || !status.starting.is_empty();
            let is_electing = status.holder.is_empty() && has_candidates;
            // A node that cannot hold the address shows as a warning, and still checks it.
            let has_other_nodes = has_candidates || !status.warnings.is_empty();
            let is_checking = has_other_nodes
                && status.problem.is_empty()
                && status.reached_by.is_empty()
                && now.since(*held_since.get_or_init(|| now)) < CHECK_TIME;
            !is_checking && (works || (is_late && !is_electing))
        }))
    };
    let limit = context.wait_timeout().min(ELECTION_TIMEOUT);
    let hint = "quorate gateway address ls    see what the nodes report";
    poll::until(context, Some(limit), &format!("a node to take {address}"), hint, check).await
}
