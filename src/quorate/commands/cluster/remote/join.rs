//! `cluster join --ssh`

use std::time::Duration;

use quorate_client::Client;
use quorate_model::recorded::errors::Phrase;
use quorate_pki::Role;
use quorate_wire::api::{
    CertificateRole, CreateJoinTokenRequest, GetNetworkSettingsRequest, ListManagersRequest, Manager,
    RevokeJoinTokenRequest,
};
use quorate_wire::common::{NetworkSettings, duration};
use serde_json::Value;

use super::checkup::{self, Needs};
use super::machine::Machine;
use super::{kernel, route, unless_interrupted};
use crate::cli::connection;
use crate::cli::context::Context;
use crate::cli::contexts_file::Contexts;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print, say};
use crate::commands::cluster::setup::{JoinArgs, parse_token};

/// Long enough for a slow installation. The token is revoked as soon as the command ends.
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

/// What a machine needs in order to join.
struct Invitation {
    token: String,
    role: Role,
    /// Where managers listen for agents.
    addresses: Vec<String>,
    /// For each manager, the addresses that the node will connect to.
    ports: Vec<Vec<String>>,
    network: Option<NetworkSettings>,
}

pub(crate) async fn run(global: &Global, destination: &str, args: &JoinArgs) -> Result<(), Failure> {
    let report = match args.given_token()? {
        Some(token) => with_token(global, destination, args, token).await?,
        None => with_context(global, destination, args).await?,
    };
    let name = report["name"].as_str().unwrap_or_default();
    if !matches!(global.output(), Output::Table | Output::Wide) {
        return Printer::new(global).object(&report, name);
    }
    let role = if report["role"] == "manager" { "a manager" } else { "an agent" };
    print(&format!("node {name} is ready as {role}"))
}

/// Needs no credentials other than the token.
async fn with_token(
    global: &Global,
    destination: &str,
    args: &JoinArgs,
    token: String,
) -> Result<Value, Failure> {
    let role = parse_token(&token)?.role();
    args.check_role(role)?;
    if args.addresses.is_empty() {
        return Err(Failure::new(exit::USAGE, "a join token needs the address of a manager").hint(
            "add the address, or remove the token and unset QUORATE_JOIN_TOKEN to use the current context",
        ));
    }
    let ports = args.addresses.iter().map(|address| vec![address.clone()]).collect();
    let invitation = Invitation { token, role, addresses: args.addresses.clone(), ports, network: None };
    let mut machine = Machine::examine(global, destination, &args.ssh, &args.setup).await?;
    unless_interrupted(Box::pin(admit(&mut machine, args, &invitation))).await
}

async fn with_context(global: &Global, destination: &str, args: &JoinArgs) -> Result<Value, Failure> {
    let role =
        args.asked_role().unwrap_or(if args.setup.options.dedicated { Role::Manager } else { Role::Agent });
    args.check_role(role)?;
    let context = Context::new(global.clone(), None)?;
    if context.security.tls().is_none() {
        return Err(Failure::new(
            exit::USAGE,
            "joining over SSH needs the admin context of a secure cluster",
        )
        .hint("quorate cluster init --ssh USER@HOST    create a cluster, or get the context of one")
        .hint("quorate context use NAME    select a saved context"));
    }
    let client = &context.client;
    let managers = client.list_managers(ListManagersRequest::default()).await?.managers;
    let network = client.get_network_settings(GetNetworkSettingsRequest::default()).await?.settings;
    let mut machine = Machine::examine(global, destination, &args.ssh, &args.setup).await?;

    let granted = if role == Role::Manager { CertificateRole::Manager } else { CertificateRole::Agent };
    let request = CreateJoinTokenRequest {
        role: granted.into(),
        ttl: Some(duration(TOKEN_LIFETIME)),
        ..Default::default()
    };
    let created = client.create_join_token(request).await?;
    let id = created.info.map(|info| info.id).unwrap_or_default();
    let mut addresses = if args.addresses.is_empty() { created.addresses } else { args.addresses.clone() };
    // After a restore, a manager has no address until it is back.
    addresses.retain(|address| !address.is_empty());
    let ports = managers.iter().map(|manager| ports_of(manager, role)).collect();
    let invitation = Invitation { token: created.token, role, addresses, ports, network };
    let joined = unless_interrupted(Box::pin(admit(&mut machine, args, &invitation))).await;
    revoke(client, &id).await;
    let report = joined?;
    if role == Role::Manager {
        remember_manager(&context, &machine, report["name"].as_str().unwrap_or_default()).await?;
    }
    Ok(report)
}

/// A token that stays valid is no reason to fail a join that worked.
async fn revoke(client: &Client, id: &str) {
    let request = RevokeJoinTokenRequest { id: id.to_owned(), ..Default::default() };
    if client.revoke_join_token(request).await.is_err() {
        say(&format!(
            "warning: a join token is still valid; revoke it with quorate cluster token revoke {id}"
        ));
    }
}

fn ports_of(manager: &Manager, role: Role) -> Vec<String> {
    let mut addresses = vec![manager.agent_address.clone()];
    if role == Role::Manager {
        addresses.extend([manager.api_address.clone(), manager.raft_address.clone()]);
    }
    addresses.retain(|address| !address.is_empty());
    addresses
}

async fn admit(
    machine: &mut Machine<'_>,
    args: &JoinArgs,
    invitation: &Invitation,
) -> Result<Value, Failure> {
    let all_ports: Vec<&str> = invitation.ports.iter().flatten().map(String::as_str).collect();
    let closed = machine.unreachable(&all_ports).await?;
    // A node that is stopped may itself be one of the managers.
    if is_blocked(&invitation.ports, &closed) && !machine.was_node() {
        let message =
            format!("{} cannot connect to {}; nothing was changed", machine.host(), closed.join(", "));
        return Err(Failure::new(exit::UNAVAILABLE, message)
            .hint("allow these TCP ports in the firewalls of both machines, then repeat this command"));
    }
    machine.install().await?;
    kernel::install_modules(machine, &args.setup).await?;
    let needs =
        Needs::of(&args.setup, &args.ssh, invitation.network.as_ref(), invitation.role == Role::Manager);
    checkup::before(machine, &args.setup, &needs).await?;
    machine.announce("joining the cluster");
    let addresses = invitation.addresses.join(",");
    let words = ["cluster", "join", "--token-file=-", &addresses];
    match machine.set_up(&words, &args.ssh, &invitation.token).await {
        Ok(report) => checkup::after(machine, &args.setup).await.map(|()| report),
        Err(failure) if Phrase::NodeNameTaken.is_in(failure.message()) => {
            Err(failure.hint("add --name NAME to give this node another name"))
        }
        Err(failure) => Err(checkup::explain(machine, &args.setup, failure).await),
    }
}

/// Whether a firewall is in the way. A manager without any open port may just be down, and is perhaps the one that
/// the new node replaces.
fn is_blocked(managers: &[Vec<String>], closed: &[String]) -> bool {
    let is_down = |ports: &Vec<String>| ports.iter().all(|port| closed.contains(port));
    let is_partly_open =
        |ports: &Vec<String>| !is_down(ports) && ports.iter().any(|port| closed.contains(port));
    managers.iter().all(is_down) || managers.iter().any(is_partly_open)
}

/// Adds the new manager to the saved context, so that the context outlives the first manager.
async fn remember_manager(context: &Context, machine: &Machine<'_>, node: &str) -> Result<(), Failure> {
    let (Some(name), saved) = connection::resolve(&context.global)? else { return Ok(()) };
    if saved.refresh {
        connection::refresh(&context.client, &name, &saved).await;
    }
    if !saved.balanced {
        return Ok(());
    }
    let managers = context.client.list_managers(ListManagersRequest::default()).await?.managers;
    let Some(new) = managers.iter().find(|manager| manager.name == node) else { return Ok(()) };
    let Some(address) = route::through_ssh_host(machine, &saved, &new.api_address).await else {
        say(&format!(
            "warning: this computer cannot reach the API of {node}, so context {name} does not list it"
        ));
        return Ok(());
    };
    Contexts::update(|contexts| {
        let saved = contexts.contexts.get_mut(&name).filter(|saved| !saved.managers.contains(&address));
        saved.into_iter().for_each(|saved| saved.managers.push(address.clone()));
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manager_that_is_down_is_not_mistaken_for_a_firewall() {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let blocked = |closed: &str| is_blocked(&[list("a:1 a:2"), list("b:1 b:2")], &list(closed));
        assert!(!blocked(""));
        assert!(!blocked("b:1 b:2"));
        assert!(blocked("b:2"));
        assert!(blocked("a:1 a:2 b:1 b:2"));
    }
}
