//! `cluster init` on this machine

use quorate_client::{Client, Options};
use quorate_daemon::node::{kept_volumes, preflight};
use quorate_pki::{Mode, Role};
use quorate_wire::api::{
    CertificateRole, CreateJoinTokenRequest, GetCaRequest, GetUnlockKeyRequest, ListCertificatesRequest,
    RevokeCertificateRequest, UpdateNetworkSettingsRequest,
};
use quorate_wire::common::NetworkSettings;

use super::local_setup::Setup;
use super::setup::{InitArgs, context_name, founded_as, unlock_key_note};
use super::token::join_command;
use crate::cli::contexts_file::{Contexts, Saved, numbered};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::cli::{connection, local_node};
use crate::commands::auth::create_admin_token;

pub(super) fn run(global: &Global, args: &InitArgs) -> Result<(), Failure> {
    let context = context_name(global)?;
    let mut setup = Setup::open(global, &args.setup)?;
    // A restored backup has an identity but no configuration.
    let is_new = !setup.dir.is_enrolled();
    if is_new && setup.has_state() {
        return Err(setup.conflict("has data but no certificate; join its cluster again"));
    }
    if setup.dir.membership().is_some_and(|membership| membership.role != Role::Manager) {
        return Err(setup.conflict("is already an agent of a cluster"));
    }
    if setup.exists {
        setup.resume()?;
    } else {
        let name = setup.configure(Role::Manager, &[])?;
        for ip in preflight::unverified_addresses(&setup.config()?) {
            say(&format!(
                "note: this machine does not have the address {ip}, so other nodes reach it only if a NAT forwards that \
                 address here. If it is wrong, run {} with --advertise HOST or --data-address IP",
                setup.dir.command("node set-address")
            ));
        }
        if is_new {
            if let Some(volumes) = kept_volumes::inherited(&setup.config()?) {
                say(&format!("note: the new cluster takes over the volumes on this machine: {volumes}"));
            }
            let lifetime = args.cert_lifetime.unwrap_or(quorate_pki::DEFAULT_LIFETIME);
            quorate_pki::init(&setup.dir.tls(), name.as_str(), lifetime)
                .map_err(|error| Failure::new(exit::INVALID, error.to_string()))?;
        }
    }
    let network = if is_new {
        let manager = setup.config()?.manager;
        let agents = &manager.config.agents;
        Some(args.network.initial(&agents.advertised(agents.listen), !manager.dedicated)?)
    } else {
        args.network.change()
    };
    setup.start(Box::pin(finish(global, &setup, context, is_new, network)))
}

async fn finish(
    global: &Global,
    setup: &Setup<'_>,
    context: &str,
    is_new: bool,
    network: Option<NetworkSettings>,
) -> Result<(), Failure> {
    let client = local_node::client(&setup.dir, Options { deadline: setup.timeout, ..Options::default() })?;
    if network.is_some() {
        client
            .update_network_settings(UpdateNetworkSettingsRequest { settings: network, ..Default::default() })
            .await?;
    }
    let token = async |role: CertificateRole| {
        let request = CreateJoinTokenRequest { role: role.into(), ..CreateJoinTokenRequest::default() };
        client.create_join_token(request).await
    };
    let agent = token(CertificateRole::Agent).await?;
    let manager = token(CertificateRole::Manager).await?;
    let unlock_key = if is_new {
        Some(client.get_unlock_key(GetUnlockKeyRequest::default()).await?.unlock_key)
    } else {
        None
    };
    if is_new {
        // A new CA comes with an admin certificate. Its key was discarded, because the context uses a token.
        let holders = client.list_certificates(ListCertificatesRequest::default()).await?.holders;
        for user in holders.into_iter().filter(|holder| holder.role() == CertificateRole::User) {
            client.revoke_certificate(RevokeCertificateRequest { id: user.id, ..Default::default() }).await?;
        }
    }
    let context = save_context(setup, &client, context).await?;
    setup.commit();

    let mut text = format!(
        "The current context is now {context}, which has admin rights.\n\n\
         To add an agent, run this on its machine within 24 hours:\n  {}\n\n\
         To add a manager (three tolerate one failure):\n  {}",
        join_command(&agent),
        join_command(&manager)
    );
    text.extend(unlock_key.as_deref().map(unlock_key_note));
    let fields = serde_json::json!({
        "context": context, "agentToken": agent.token, "managerToken": manager.token, "unlockKey": unlock_key,
    });
    super::join::report(global, setup, founded_as(is_new), fields, &text)?;
    Box::pin(crate::commands::doctor::warn_after_setup(&setup.dir)).await;
    Ok(())
}

/// Makes an admin context current and returns its name. Never replaces a context, which may be the only way into
/// another cluster.
async fn save_context(setup: &Setup<'_>, client: &Client, wanted: &str) -> Result<String, Failure> {
    let node_dir = Some(setup.dir.path().to_owned());
    let mut working = None;
    for (name, saved) in
        Contexts::load()?.contexts.into_iter().filter(|(_, saved)| saved.node_dir == node_dir)
    {
        let saved = Saved { managers: client.managers(), ..saved };
        if connection::client(&saved, Options::default())?.get_ca(GetCaRequest::default()).await.is_ok() {
            working = Some(name);
        }
    }
    if let Some(name) = working {
        return Contexts::update(|contexts| Ok(contexts.current.insert(name).clone()));
    }
    let saved = Saved {
        managers: client.managers(),
        security: Some(Mode::Mtls.to_string()),
        ca: client.get_ca(GetCaRequest::default()).await?.ca.map(|ca| ca.roots),
        token: Some(create_admin_token(client, "admin").await?),
        refresh: true,
        node_dir,
        ..Saved::default()
    };
    Contexts::update(|contexts| {
        let name = numbered(wanted).find(|name| !contexts.contexts.contains_key(name)).unwrap_or_default();
        contexts.contexts.insert(name.clone(), saved);
        Ok(contexts.current.insert(name).clone())
    })
}
