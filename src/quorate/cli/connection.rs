//! Resolves where a command connects and with which credentials, and keeps saved contexts up to date.

use std::io::Read;
use std::path::Path;
use std::time::Duration;

use quorate_client::{Client, Options};
use quorate_daemon_shared::plaintext;
use quorate_pki::{Mode, Security, Tls};
use quorate_wire::api::{GetCaRequest, ListManagersRequest};

use super::contexts_file::{Contexts, MAX_BYTES, Saved};
use super::failure::Failure;
use super::global::Global;
use crate::cli::exit;

pub(crate) const DEFAULT_MANAGER: &str = "127.0.0.1:7420";
/// The longest that refreshing a context may delay a command.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// The name of the selected context, and its settings overridden by flags and the environment.
pub(crate) fn resolve(global: &Global) -> Result<(Option<String>, Saved), Failure> {
    let contexts = Contexts::load()?;
    let name = global.context.clone().filter(|name| !name.is_empty()).or_else(|| contexts.current.clone());
    let mut saved = contexts.choose(name.as_deref())?;
    #[cfg(feature = "server")]
    if name.is_none() && global.managers.is_empty() && global.security.is_none_or(|mode| mode == Mode::Mtls) {
        saved = super::local_node::manager_context().unwrap_or(saved);
    }
    let has_other_roots = global.tls_ca.is_some();
    let has_unverified_managers = saved.ca.is_none() && saved.managers != global.managers;
    if !global.managers.is_empty() && (has_other_roots || has_unverified_managers) {
        // Nothing proves that this is the context's cluster, so it must not get the context's token.
        saved.token = None;
        saved.cert = None;
        saved.key = None;
    }
    Ok((name, overridden(global, saved)?))
}

/// Applies flags and the environment to `saved`.
pub(crate) fn overridden(global: &Global, mut saved: Saved) -> Result<Saved, Failure> {
    let read = |path: &Option<std::path::PathBuf>| path.as_deref().map(read_secret).transpose();
    if !global.managers.is_empty() {
        saved.managers.clone_from(&global.managers);
    }
    if !global.managers.is_empty() || global.balanced || global.tls_ca.is_some() {
        saved.refresh = false;
        saved.node_dir = None;
    }
    saved.namespace = global.namespace.clone().or(saved.namespace);
    saved.ca = read(&global.tls_ca)?.or(saved.ca);
    let cert = read(&global.tls_cert)?;
    let key = read(&global.tls_key)?;
    let variable = std::env::var("QUORATE_TOKEN").ok().map(|token| token.trim().to_owned());
    let token =
        read(&global.auth_token_file)?.or(variable.filter(|token| !token.is_empty() && cert.is_none()));
    if token.is_some() || cert.is_some() || key.is_some() {
        saved.token = token;
        saved.cert = cert;
        saved.key = key;
    }
    let implied = (global.tls_ca.is_some() || global.tls_cert.is_some()).then_some(Mode::Mtls);
    saved.security = global.security.or(implied).map(|mode| mode.to_string()).or(saved.security);
    Ok(saved)
}

/// The transport for `saved`. Credentials and `https://` addresses imply TLS, and a client never falls back from it.
pub(crate) fn security(saved: &Saved) -> Result<Security, Failure> {
    let implies_tls = [&saved.ca, &saved.token, &saved.cert].iter().any(|part| part.is_some())
        || saved.managers.iter().any(|address| address.starts_with("https://"));
    let mode = match &saved.security {
        Some(text) => text.parse::<Mode>().map_err(|error| Failure::new(exit::INVALID, error.to_string()))?,
        None if implies_tls => Mode::Mtls,
        None => Mode::default(),
    };
    if let Some(security) = plaintext(mode) {
        return Ok(security);
    }
    if saved.cert.is_some() != saved.key.is_some() {
        return Err(Failure::new(exit::USAGE, "a client certificate needs both --tls-cert and --tls-key"));
    }
    let tls = Tls::client(saved.ca.as_deref(), saved.cert.as_deref().zip(saved.key.as_deref()));
    let tls = tls.map_err(|error| Failure::new(exit::INVALID, error.to_string()))?;
    #[cfg(feature = "server")]
    if let Ok(dir) = quorate_daemon::node::dir::NodeDir::locate(saved.node_dir.as_deref()) {
        tls.set_local_routes(dir.local_routes());
    }
    Ok(Security::Tls(tls))
}

/// Must be called within a runtime. A token is only ever sent over TLS.
pub(crate) fn client(saved: &Saved, options: Options) -> Result<Client, Failure> {
    let mut saved = saved.clone();
    saved.add_managers_of_node();
    if saved.managers.is_empty() {
        saved.managers.push(DEFAULT_MANAGER.to_owned());
    }
    let managers: Vec<String> =
        saved.managers.iter().map(|one| one.trim().to_owned()).filter(|one| !one.is_empty()).collect();
    let security = security(&saved)?;
    let token = saved.token.filter(|_| security.tls().is_some());
    let learns = options.learns && !saved.balanced;
    let client = Client::new(&managers, Options { security, learns, ..options })?;
    match token {
        Some(token) => {
            client.with_token(&token).map_err(|error| Failure::new(exit::INVALID, error.to_string()))
        }
        None => Ok(client),
    }
}

/// Stores the cluster's current managers and root certificates in the context `name`, which `client` was built from.
/// Best effort. The reads are linearizable, so that an outdated manager cannot bring back a retired root.
pub(crate) async fn refresh(client: &Client, name: &str, before: &Saved) {
    let client = client.with_deadline(REFRESH_TIMEOUT);
    let (Ok(members), Ok(ca)) = tokio::join!(
        client.list_managers(ListManagersRequest::default()),
        client.get_ca(GetCaRequest::default())
    ) else {
        return;
    };
    let addresses = members.managers.into_iter().map(|manager| manager.api_address);
    let mut managers: Vec<String> = addresses.filter(|address| !address.is_empty()).collect();
    managers.sort();
    let roots = ca.ca.map(|ca| ca.roots);
    if managers.is_empty() || roots.is_none() || (&managers, &roots) == (&before.managers, &before.ca) {
        return;
    }
    let updated = Contexts::update(|contexts| {
        // Another command may have pointed the context elsewhere in the meantime.
        if let Some(saved) = contexts.contexts.get_mut(name).filter(|now| now.refresh && now.ca == before.ca)
        {
            saved.managers = managers;
            saved.ca = roots;
        }
        Ok(())
    });
    if let Err(failure) = updated {
        tracing::warn!("cannot refresh context {name}: {}", failure.message());
    }
}

/// Reads a token, certificate or key from a file, or from standard input for `-`.
pub(crate) fn read_secret(path: impl AsRef<Path>) -> Result<String, Failure> {
    let path = path.as_ref();
    let invalid = |why: &dyn std::fmt::Display| {
        Failure::new(exit::INVALID, format!("cannot read {}: {why}", path.display()))
    };
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path).map_err(|error| invalid(&error))?)
    };
    let text = std::io::read_to_string(input.take(MAX_BYTES + 1)).map_err(|error| invalid(&error))?;
    match text.trim_start_matches('\u{feff}').trim() {
        _ if text.len() as u64 > MAX_BYTES => Err(invalid(&"it is larger than 1 MiB")),
        "" => Err(invalid(&"it is empty")),
        text => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
    }
}
