//! Reaches the cluster through the node on this machine, without a context.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use quorate_client::{Client, Options};
use quorate_daemon::config::flags::LogArgs;
use quorate_daemon::node::dir::{NodeDir, SYSTEM_DIR};
use quorate_pki::{Mode, Role};

use super::connection::DEFAULT_MANAGER;
use super::contexts_file::{Contexts, Saved};
use super::failure::Failure;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// A client that uses the node's own certificate.
pub(crate) fn client(dir: &NodeDir, options: Options) -> Result<Client, Failure> {
    let security = Mode::Mtls.load(&dir.tls()).map_err(|error| Failure::new(5, error.to_string()))?;
    let known = dir.membership().into_iter().flat_map(|membership| membership.managers);
    let mut managers: Vec<String> = known.map(|manager| manager.api).collect();
    if managers.is_empty() {
        let api = dir.config(&LogArgs::default())?.manager.config.api;
        managers.push(api.advertised(api.listen));
    }
    Ok(Client::new(&managers, Options { security, ..options })?)
}

/// The managers and credentials of this machine's node, if it is a manager. Whoever can read its key is an admin already.
pub(crate) fn manager_context() -> Option<Saved> {
    let dir = NodeDir::locate(None).ok()?;
    let membership = dir.membership().filter(|membership| membership.role == Role::Manager)?;
    let api = dir.config(&LogArgs::default()).ok()?.manager.config.api;
    if is_default_address_foreign(api.listen) {
        return None;
    }
    let mut managers = vec![api.advertised(api.listen)];
    for manager in membership.managers {
        if !managers.contains(&manager.api) {
            managers.push(manager.api);
        }
    }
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
