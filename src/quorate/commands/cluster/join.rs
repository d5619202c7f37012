//! `cluster join`

use std::path::PathBuf;

use clap::Args;
use quorate_base::format_duration;
use quorate_pki::{Certificate, JoinToken, Role};
use serde_json::{Value, json};

use crate::cli::connection::read_secret;
use crate::cli::global::Global;
use crate::cli::output::Output;
use crate::cli::print::{Printer, confirm, print};
use crate::daemon::Signals;
use crate::failure::Failure;
use crate::node::setup::{Setup, SetupArgs, interrupted};
use crate::{config, files};

const EXAMPLES: &str = "\
The token decides whether this machine becomes an agent or a manager. Repeating the command starts the same node.

Examples:
  # Use the line that cluster init or cluster token create printed
  quorate cluster join --token TOKEN 10.0.0.1:7421
  # Keep the token out of the process list
  quorate cluster join --token-file token.txt 10.0.0.1 --label zone=b";

const DEFAULT_PORT: u16 = 7421;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct JoinArgs {
    /// Addresses on which managers listen for agents; one is enough [default port: 7421]
    #[arg(required = true, value_name = "ADDRESS", value_delimiter = ',', value_parser = address)]
    addresses: Vec<String>,
    /// Join token
    #[arg(long, env = "QUORATE_JOIN_TOKEN", hide_env_values = true, required_unless_present = "token_file")]
    token: Option<String>,
    /// Read the join token from a file, or from standard input with -
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Enroll a stopped node again, keeping its tasks and discarding its manager's data
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    setup: SetupArgs,
}

fn address(text: &str) -> Result<String, String> {
    let text = text.trim().trim_start_matches("https://").trim_end_matches('/');
    if let Ok(host) = config::host(text) {
        return Ok(config::with_port(&host, DEFAULT_PORT));
    }
    let parsed = text.rsplit_once(':').and_then(|(host, port)| {
        Some(config::with_port(&config::host(host).ok()?, port.parse().ok().filter(|port| *port != 0)?))
    });
    parsed.ok_or_else(|| "expected HOST or HOST:PORT, such as 10.0.0.1:7421".to_owned())
}

pub(super) fn run(global: &Global, args: &JoinArgs) -> Result<(), Failure> {
    let text = match &args.token_file {
        Some(path) => read_secret(path)?,
        None => args.token.clone().unwrap_or_default(),
    };
    let token = text.trim().parse::<JoinToken>().map_err(|error| Failure::new(5, error.to_string()))?;
    if args.setup.options.dedicated && token.role() != Role::Manager {
        return Err(Failure::new(2, "--dedicated needs a manager token"));
    }
    let mut setup = Setup::open(global, &args.setup)?;
    if setup.exists && !args.force {
        check_repeat(&setup, &token)?;
        setup.resume()?;
    } else {
        let name = setup.configure(token.role(), &args.addresses)?;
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
        report(global, &setup, if is_manager { "a manager" } else { "an agent" }, json!({}), "")
    };
    setup.start(Box::pin(finish)).map_err(|failure| {
        let withdraw = || crate::cli::runtime()?.block_on(setup.dir.revoke_key());
        if !setup.exists && !setup.has_state() && withdraw().is_ok() {
            setup.abandon();
            return failure;
        }
        failure.detail("the node has joined; repeat this command to start it")
    })
}

/// Accepts the original token, or another for the same cluster and role.
fn check_repeat(setup: &Setup<'_>, token: &JoinToken) -> Result<(), Failure> {
    if setup.record.token_id.as_deref() == Some(token.id()) {
        return Ok(());
    }
    let roots = std::fs::read_to_string(setup.dir.tls().join("ca.pem")).unwrap_or_default();
    if !Certificate::from_pem(&roots).is_ok_and(|root| token.pins(&root)) {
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
    let (mut signals, dir) = (Signals::new()?, setup.dir.tls());
    tokio::select! {
        joined = Box::pin(quorate_pki::join(&dir, name, token, addresses)) => joined.map(drop).map_err(Failure::from),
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

#[cfg(test)]
mod tests {
    use super::address;

    #[test]
    fn addresses_get_the_default_port() {
        for (given, parsed) in [
            ("m1", "m1:7421"),
            (" https://m1:9/", "m1:9"),
            ("fd00::1", "[fd00::1]:7421"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(address(given).unwrap(), parsed);
        }
        for bad in ["", "m1:0", "m1:70000", "a b", "http://m1:1", "0.0.0.0"] {
            assert!(address(bad).is_err(), "{bad}");
        }
    }
}
