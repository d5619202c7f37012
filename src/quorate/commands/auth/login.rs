//! `auth login`, `auth logout` and `auth recover`

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, IsTerminal as _, Write as _};

use quorate_client::Options;
use quorate_pki::Mode;
use quorate_wire::api::{GetCaRequest, WhoAmIRequest, WhoAmIResponse};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

#[cfg(feature = "server")]
use super::create_admin_token;
use crate::cli::contexts_file::{Contexts, Saved, numbered};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
#[cfg(feature = "server")]
use crate::cli::node_flags::DirArgs;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print, say};
use crate::cli::{connection, context, runtime};

pub(super) const LOGIN: &str = "\
Takes the token from --auth-token-file, QUORATE_TOKEN, standard input or a prompt; or a client certificate from
--tls-cert and --tls-key. The context is named after the user, unless --context names it, and becomes the current one.

Examples:
  # Log in to a cluster
  quorate auth login -m 10.0.0.1:7420 --tls-ca ca.pem
  # Replace the token of a context
  quorate auth login --context prod --auth-token-file token.txt";

pub(super) const LOGOUT: &str = "\
The credentials stay valid until they expire or are revoked.

Examples:
  # Log out of the current context
  quorate auth logout";

#[cfg(feature = "server")]
pub(super) const RECOVER: &str = "\
Uses the manager's own certificate to create an admin token, and logs in with it.

Examples:
  # As root on a manager
  quorate auth recover";

const CTRL_C: u8 = 3;

fn requested(global: &Global) -> Option<&str> {
    global.context.as_deref().filter(|name| !name.is_empty())
}

fn options(global: &Global) -> Options {
    let defaults = Options::default();
    Options { deadline: global.timeout.unwrap_or(defaults.deadline), learns: !global.balanced, ..defaults }
}

pub(super) fn login(global: &Global) -> Result<(), Failure> {
    let contexts = Contexts::load()?;
    let existing = requested(global).filter(|name| contexts.contexts.contains_key(*name));
    let base = contexts.choose(existing)?;
    let namespace = base.namespace.filter(|_| existing.is_some());
    let security = Some(Mode::Mtls.to_string());
    let base = Saved { token: None, cert: None, key: None, namespace, security, ..base };
    let mut saved = connection::overridden(global, base)?;
    if connection::security(&saved)?.tls().is_none() {
        return Err(Failure::new(
            exit::USAGE,
            "logging in needs TLS: remove --security and QUORATE_SECURITY",
        ));
    }
    if saved.token.is_none() && saved.cert.is_none() {
        saved.token = Some(read_token(global)?);
    }
    runtime()?.block_on(verify_and_save(global, saved))
}

#[cfg(feature = "server")]
pub(super) fn recover(global: &Global, dir: &DirArgs) -> Result<(), Failure> {
    let dir = dir.locate()?;
    runtime()?.block_on(async {
        let client = crate::cli::local_node::client(&dir, options(global))?;
        let saved = Saved {
            managers: client.managers(),
            security: Some(Mode::Mtls.to_string()),
            ca: client.get_ca(GetCaRequest::default()).await?.ca.map(|ca| ca.roots),
            token: Some(create_admin_token(&client, "admin").await?),
            ..Saved::default()
        };
        verify_and_save(global, saved).await
    })
}

async fn verify_and_save(global: &Global, mut saved: Saved) -> Result<(), Failure> {
    requested(global).map(|name| context::name("--context", name)).transpose()?;
    let client = connection::client(&saved, options(global))?;
    let me = client.who_am_i(WhoAmIRequest {}).await?;
    // With the operator's own certificate or a balancer, the cluster's roots and addresses would not work.
    let roots = client.get_ca(GetCaRequest::default()).await.ok().and_then(|response| response.ca);
    let same_ca = |ca: &Option<String>, other: &str| ca.as_ref().is_some_and(|ca| other.contains(ca.trim()));
    saved.refresh |= !global.balanced && roots.is_some_and(|ca| same_ca(&saved.ca, &ca.roots));
    saved.namespace = saved.namespace.or_else(|| only_namespace(&me));
    let namespace = saved.namespace.as_ref().map(|name| format!(", namespace {name}")).unwrap_or_default();
    let name = Contexts::update(|contexts| {
        // A context of that name for another cluster keeps its credentials.
        let reusable = |old: &Saved| same_ca(&saved.ca, old.ca.as_deref().unwrap_or_default());
        let mut names = numbered(&me.name.replace(':', "-"));
        let own = names.find(|name| contexts.contexts.get(name).is_none_or(reusable));
        let name = requested(global).map(str::to_owned).or(own).unwrap_or_default();
        contexts.contexts.insert(name.clone(), saved);
        Ok(contexts.current.insert(name).clone())
    })?;
    report(global, &name, &format!("logged in as {} (context {name}{namespace})", me.name))
}

/// The namespace of a caller that is confined to one. Its listings would otherwise be denied.
fn only_namespace(me: &WhoAmIResponse) -> Option<String> {
    let everywhere = me.rules.iter().filter(|rule| rule.namespaces.is_empty());
    let confined = !everywhere.flat_map(|rule| &rule.resources).any(|resource| resource == "job");
    let mut namespaces: BTreeSet<_> = me.rules.iter().flat_map(|rule| rule.namespaces.clone()).collect();
    namespaces.pop_first().filter(|_| confined && namespaces.is_empty())
}

pub(super) fn logout(global: &Global) -> Result<(), Failure> {
    let name = Contexts::update(|contexts| {
        let name = requested(global).map(str::to_owned).or_else(|| contexts.current.clone());
        let name =
            name.ok_or_else(|| Failure::new(exit::NOT_FOUND, "not logged in: there is no current context"))?;
        let saved = Saved { token: None, cert: None, key: None, ..contexts.get(&name)?.clone() };
        contexts.contexts.insert(name.clone(), saved);
        Ok(name)
    })?;
    report(global, &name, &format!("logged out of context {name}"))
}

fn report(global: &Global, context: &str, text: &str) -> Result<(), Failure> {
    match global.output() {
        Output::Table | Output::Wide => print(text),
        _ => Printer::new(global).object(&serde_json::json!({ "context": context }), context),
    }
}

fn read_token(global: &Global) -> Result<String, Failure> {
    let hint = "pass the token on standard input, in QUORATE_TOKEN or with --auth-token-file";
    if !io::stdin().is_terminal() {
        return connection::read_secret("-").map_err(|failure| failure.hint(hint));
    }
    if global.no_input {
        return Err(Failure::new(exit::USAGE, "a token is required, but --no-input is set").hint(hint));
    }
    let line = prompt_hidden()
        .map_err(|error| Failure::new(exit::ERROR, format!("cannot read the token: {error}")))?;
    if line.contains(&CTRL_C) {
        return Err(Failure::silent(exit::INTERRUPTED));
    }
    Ok(String::from_utf8_lossy(&line).trim().to_owned())
}

/// Reads a line without echo. Ctrl-C ends the line instead of the process, so that the terminal is always restored.
fn prompt_hidden() -> io::Result<Vec<u8>> {
    let stdin = io::stdin();
    let before = tcgetattr(&stdin)?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
    hidden.special_codes[SpecialCodeIndex::VEOL] = CTRL_C;
    tcsetattr(&stdin, OptionalActions::Now, &hidden)?;
    let line = write!(io::stderr(), "Token: ").and_then(|()| stdin.lock().fill_buf().map(<[u8]>::to_vec));
    tcsetattr(&stdin, OptionalActions::Now, &before)?;
    say("");
    line
}
