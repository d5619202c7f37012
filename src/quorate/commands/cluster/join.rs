//! `cluster join` on this machine

use quorate_base::format_duration;
use quorate_daemon::node::dir::NodeConfig;
use quorate_daemon::node::kept_volumes::{self, JoinRisk};
use quorate_daemon::{Signals, files};
use quorate_pki::{Certificate, JoinToken, Role};
use serde_json::{Value, json};

use super::local_setup::{Setup, interrupted};
use super::setup::{JoinArgs, parse_token};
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
        let name = setup.configure(token.role(), &args.addresses)?;
        if !setup.exists {
            confirm_kept_volumes(global, &setup.config()?, &token)?;
        }
        if setup.dir.manager().exists() {
            confirm(global, &format!("Discard the manager's data in {}?", setup.dir.manager().display()))?;
        }
        crate::cli::runtime()?.block_on(enroll(&setup, name.as_str(), &token, &args.addresses))?;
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

async fn enroll(
    setup: &Setup<'_>,
    name: &str,
    token: &JoinToken,
    addresses: &[String],
) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    let dir = setup.dir.tls();
    let former = kept_volumes::former_identity(&setup.config()?, token);
    let former = former.as_ref().map(|(certificate, key)| (certificate.as_str(), key.as_str()));
    tokio::select! {
        joined = Box::pin(quorate_pki::rejoin(&dir, name, token, addresses, former)) => joined.map(drop).map_err(Failure::from),
        _ = signals.next() => Err(interrupted()),
        () = tokio::time::sleep(setup.timeout) => {
            let limit = format_duration(setup.timeout);
            Err(Failure::new(9, format!("cannot join through {} within {limit}", addresses.join(", "))))
        }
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
