//! Reaches the cluster through the node on this machine, without a context.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use quorate_client::{Client, Options};
use quorate_daemon::config::flags::LogArgs;
use quorate_daemon::node::dir::{NodeDir, SYSTEM_DIR};
use quorate_pki::{ManagerAddresses, Mode, Role};

use super::connection::DEFAULT_MANAGER;
use super::contexts_file::{Contexts, Saved};
use super::failure::Failure;
use crate::cli::exit;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// A client that uses the node's own certificate.
pub(crate) fn client(dir: &NodeDir, options: Options) -> Result<Client, Failure> {
    let security =
        Mode::Mtls.load(&dir.tls()).map_err(|error| Failure::new(exit::INVALID, error.to_string()))?;
    if let Some(tls) = security.tls() {
        tls.set_local_routes(dir.local_routes());
    }
    let membership = dir.membership();
    let is_manager = membership.as_ref().is_some_and(|membership| membership.role == Role::Manager);
    let known = membership.map(|membership| membership.managers).unwrap_or_default();
    let own_address = || {
        let api = dir.config(&LogArgs::default())?.manager.config.api;
        Ok::<_, Failure>(api.advertised(api.listen))
    };
    let own = if known.is_empty() {
        Some(own_address()?)
    } else if is_manager {
        // A mistake in a configuration file must not keep a locked-out admin from the other managers.
        own_address().ok()
    } else {
        None
    };
    Ok(Client::new(&api_addresses(own, known), Options { security, ..options })?)
}

/// This node's `own` address, and then those of the `known` managers.
///
/// That list alone is not enough: just after a restore it may name only managers that are gone.
fn api_addresses(own: Option<String>, known: Vec<ManagerAddresses>) -> Vec<String> {
    let mut addresses: Vec<String> = own.into_iter().collect();
    for manager in known {
        if !addresses.contains(&manager.api) {
            addresses.push(manager.api);
        }
    }
    addresses
}

/// The managers and credentials of this machine's node, if it is a manager. Whoever can read its key is an admin already.
pub(crate) fn manager_context() -> Option<Saved> {
    let dir = NodeDir::locate(None).ok()?;
    let membership = dir.membership().filter(|membership| membership.role == Role::Manager)?;
    let api = dir.config(&LogArgs::default()).ok()?.manager.config.api;
    if is_default_address_foreign(api.listen) {
        return None;
    }
    let managers = api_addresses(Some(api.advertised(api.listen)), membership.managers);
    let (cert, key) = dir.identity()?;
    Some(Saved {
        managers,
        security: Some(Mode::Mtls.to_string()),
        ca: Some(dir.roots()),
        cert: Some(cert),
        key: Some(key),
        ..Saved::default()
    })
}

/// Whether another program, such as `quorate dev`, serves the default address. Commands are then meant for that.
fn is_default_address_foreign(own: SocketAddr) -> bool {
    let Ok(default) = DEFAULT_MANAGER.parse::<SocketAddr>() else { return false };
    let is_own = own == default || (own.ip().is_unspecified() && own.port() == default.port());
    !is_own && TcpStream::connect_timeout(&default, CONNECT_TIMEOUT).is_ok()
}

/// What to do when no manager is reachable, if this machine has a node.
pub(crate) fn unreachable_hint() -> Option<&'static str> {
    const DOCTOR: &str = "quorate doctor    check this machine's node and its connection to the managers";
    let has_context = Contexts::load().is_ok_and(|contexts| contexts.current.is_some());
    let role = NodeDir::locate(None).ok().and_then(|dir| dir.membership()).map(|membership| membership.role);
    let is_of_root = || {
        let readable = std::fs::read_dir(Path::new(SYSTEM_DIR));
        readable.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    };
    match role {
        Some(Role::Manager) => Some(DOCTOR),
        Some(_) if has_context => Some(DOCTOR),
        Some(_) => Some(
            "this machine is an agent, which has no access to the API: run the command on a manager, or import a \
             context (quorate context import)",
        ),
        None if !has_context && is_of_root() => Some(
            "this machine's node belongs to root: use sudo on a manager, or import a context (quorate context import)",
        ),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(addresses: &[&str]) -> Vec<ManagerAddresses> {
        let manager = |api: &&str| ManagerAddresses { api: (*api).to_owned(), ..ManagerAddresses::default() };
        addresses.iter().map(manager).collect()
    }

    #[test]
    fn a_restored_manager_is_reached_before_the_list_names_it() {
        let own = || Some("m1:7420".to_owned());
        assert_eq!(api_addresses(own(), known(&["m3:7420"])), ["m1:7420", "m3:7420"]);
        assert_eq!(api_addresses(own(), known(&["m3:7420", "m1:7420"])), ["m1:7420", "m3:7420"]);
        assert_eq!(api_addresses(None, known(&["m2:7420"])), ["m2:7420"]);
    }
}
