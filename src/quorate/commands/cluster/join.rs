//! `cluster join` on this machine

use quorate_base::format_duration;
use quorate_daemon::node::dir::NodeConfig;
use quorate_daemon::node::kept_volumes::{self, JoinRisk};
use quorate_daemon::node::preflight::Joining;
use quorate_daemon::{Signals, files};
use quorate_model::BelowFloor;
use quorate_pki::{Certificate, Contact, JoinToken, PkiError, Role};
use quorate_wire::ca::CheckJoinRequest;
use quorate_wire::status::{ApiError, Reason};
use serde_json::{Value, json};

use super::local_setup::{Setup, interrupted};
use super::setup::{JoinArgs, parse_token};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, confirm, print};

pub(super) fn run(global: &Global, args: &JoinArgs) -> Result<(), Failure> {
    let token = parse_token(&args.given_token()?.unwrap_or_default())?;
    args.check_role(token.role())?;
    let mut setup = Setup::open(global, &args.setup)?;
    if setup.exists && !args.force {
        check_repeat(&setup, &token)?;
        setup.resume()?;
    } else {
        let contact = call_cluster(&setup, &args.addresses, async {
            Contact::first_of(&args.addresses, &token).await.map_err(with_remedy)
        })?;
        let mut addresses = args.addresses.clone();
        // The route to the first one decides this node's default address, so it must be one that works.
        addresses.sort_by_key(|address| address != contact.address());
        let name = setup.configure(token.role(), &addresses)?;
        if !setup.exists {
            confirm_kept_volumes(global, &setup.config()?, &token)?;
        }
        if setup.dir.manager().exists() {
            confirm(global, &format!("Discard the manager's data in {}?", setup.dir.manager().display()))?;
        }
        call_cluster(
            &setup,
            &addresses,
            Box::pin(enroll(&setup, name.as_str(), &token, &contact, &addresses)),
        )?;
        // The cluster has now bound the name to this key, so the key must be kept until it is revoked.
        setup.commit();
        setup.record.token_id = Some(token.id().to_owned());
        files::remove(&setup.dir.manager())?;
    }
    let finish = async {
        let is_manager = setup.dir.membership().is_some_and(|membership| membership.role == Role::Manager);
        report(global, &setup, if is_manager { "a manager" } else { "an agent" }, json!({}), "")?;
        Box::pin(crate::commands::doctor::warn_after_setup(&setup.dir)).await;
        Ok(())
    };
    setup.start(Box::pin(finish)).map_err(|failure| {
        let withdraw = || crate::cli::runtime()?.block_on(setup.dir.revoke_key()).map_err(Failure::from);
        if !setup.exists && !setup.has_state() && withdraw().is_ok() {
            setup.abandon();
            return failure;
        }
        failure.detail("the node has joined; repeat this command to start it")
    })
}

/// Asks before a node takes its volumes into another cluster, or leaves them behind under another name.
fn confirm_kept_volumes(global: &Global, config: &NodeConfig, token: &JoinToken) -> Result<(), Failure> {
    match kept_volumes::join_risk(config, token) {
        None => Ok(()),
        Some(JoinRisk::OtherCluster { volumes, records }) => {
            let question = format!(
                "This machine has volumes of a cluster with another CA ({volumes}). The jobs of the new cluster will be \
                 able to use and delete them. Join?"
            );
            let hint = format!("to keep them out of the new cluster, move {} elsewhere", records.display());
            confirm(global, &question).map_err(|failure| failure.hint(hint))
        }
        Some(JoinRisk::OtherName { volumes, former_name }) => {
            let name = &config.manager.config.name;
            let question = format!(
                "The volumes of this machine ({volumes}) return only to node {former_name}. Join as {name}?"
            );
            confirm(global, &question)
                .map_err(|failure| failure.first_hint(format!("add --name {former_name}")))
        }
    }
}

/// Accepts the original token, or another for the same cluster and role.
fn check_repeat(setup: &Setup<'_>, token: &JoinToken) -> Result<(), Failure> {
    if setup.record.token_id.as_deref() == Some(token.id()) {
        return Ok(());
    }
    if !Certificate::from_pem(&setup.dir.roots()).is_ok_and(|root| token.pins(&root)) {
        return Err(
            setup.conflict("belongs to a cluster with another CA; if this is the same cluster, add --force")
        );
    }
    if setup.dir.membership().is_some_and(|membership| membership.role != token.role()) {
        return Err(setup.conflict("has joined in another role; use quorate node promote or demote"));
    }
    Ok(())
}

/// Checks the addresses in both directions, and then registers the node's key.
async fn enroll(
    setup: &Setup<'_>,
    name: &str,
    token: &JoinToken,
    contact: &Contact,
    addresses: &[String],
) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    let config = setup.config()?;
    let dir = setup.dir.tls();
    let former = kept_volumes::former_identity(&config, token);
    let former = former.as_ref().map(|(certificate, key)| (certificate.as_str(), key.as_str()));
    let join = async {
        let checked = contact.check(CheckJoinRequest::default()).await.map_err(with_remedy)?;
        let too_old =
            || Failure::of_api(&ApiError::new(Reason::ClusterTooOld, BelowFloor::Cluster.to_string()));
        Joining { config: &config, token, contact, cluster: checked.ok_or_else(too_old)? }.check().await?;
        quorate_pki::rejoin(&dir, name, token, addresses, former).await.map(drop).map_err(with_leader_remedy)
    };
    tokio::select! {
        joined = Box::pin(join) => joined,
        _ = signals.next() => Err(interrupted()),
    }
}

/// Runs `call` within the command's time limit.
fn call_cluster<T>(
    setup: &Setup<'_>,
    addresses: &[String],
    call: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let runtime = crate::cli::runtime()?;
    let result = runtime.block_on(async { tokio::time::timeout(setup.timeout, call).await });
    // Dropping it would wait for name lookups that hang.
    runtime.shutdown_background();
    result.unwrap_or_else(|_| {
        let limit = format_duration(setup.timeout);
        Err(Failure::new(
            exit::UNAVAILABLE,
            format!("cannot join through {} within {limit}", addresses.join(", ")),
        ))
    })
}

fn with_remedy(error: PkiError) -> Failure {
    match error {
        PkiError::Unavailable(_) => Failure::from(error)
            .hint("check the address: quorate cluster token create, on a manager, prints the whole command")
            .hint("check that the manager runs, and that its firewall opens the agent port, 7421 by default"),
        _ => error.into(),
    }
}

/// For the step after a manager has responded, so that the address is known to be right.
fn with_leader_remedy(error: PkiError) -> Failure {
    match error {
        PkiError::Unavailable(_) => Failure::from(error)
            .hint("a joining machine must reach the leader's agent port: check the firewalls and the MTU on that path")
            .hint("quorate cluster status, on a manager, shows the leader"),
        _ => error.into(),
    }
}

/// Prints that the node is ready as `role`, with extra `fields` or `details` depending on the output format.
pub(super) fn report(
    global: &Global,
    setup: &Setup<'_>,
    role: &str,
    mut fields: Value,
    details: &str,
) -> Result<(), Failure> {
    let config = setup.config()?.manager.config;
    if matches!(global.output(), Output::Table | Output::Wide) {
        return print(
            format!("node {} is ready as {role}\n{}\n{details}", config.name, setup.describe()).trim_end(),
        );
    }
    fields["name"] = json!(config.name.as_str());
    fields["role"] = json!(setup.dir.membership().map(|membership| membership.role.to_string()));
    fields["address"] = json!(config.agents.advertised(config.agents.listen));
    fields["dataDir"] = json!(setup.dir.path());
    Printer::new(global).object(&fields, config.name.as_str())
}
