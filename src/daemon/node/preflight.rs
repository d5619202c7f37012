//! Checks a machine before it becomes a node.

mod addresses;
mod reachability;

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::{fs, io};

use quorate_daemon_shared::NodeOptions;
use quorate_model::{NodeFacts, Resources};
use quorate_pki::{Role, Security};

pub use self::addresses::{advertised_addresses, unverified_addresses};
pub use self::reachability::Joining;
use super::dir::{ENTRIES, NodeConfig, VOLUMES};
use crate::error::Error;

/// Accepts what `cluster leave` leaves behind: the volumes, and beside them any files of the operator.
pub fn require_empty(dir: &Path) -> Result<(), Error> {
    let is_of_a_node = |name: &OsString| ENTRIES.iter().any(|entry| name == entry);
    let has_volumes = !quorate_agent::volumes::kept(&dir.join(VOLUMES)).is_empty();
    let is_in_the_way =
        |name: &OsString| is_of_a_node(name) || !(has_volumes || name == "lost+found" || name == VOLUMES);
    let mut names = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let Some(name) = names.find(is_in_the_way) else { return Ok(()) };
    let error = Error::conflict(format!("{} is not empty: it contains {name:?}", dir.display()))
        .hint("choose an empty --data-dir");
    if is_of_a_node(&name) {
        return Err(error.hint("to move a plaintext cluster to mutual TLS, see docs/operate/security.md"));
    }
    Err(error)
}

/// Finds what would keep the node from starting, before the cluster learns of it.
pub fn check(
    NodeConfig { manager, agent }: &NodeConfig,
    options: &NodeOptions,
    advertised: &[IpAddr],
    role: Role,
) -> Result<(), Error> {
    addresses::check(options, advertised, role)?;
    // On an agent too, which would otherwise notice only when it is promoted.
    for (flag, given) in [("--listen", options.listen), ("--admin-listen", options.admin_listen)] {
        if let Some(ip) = given.filter(|ip| !super::address::is_local(*ip)) {
            return Err(Error::failed(format!(
                "cannot listen on {ip}: this machine does not have that address"
            ))
            .hint(format!("set {flag} to one that ip -brief address lists, or to 0.0.0.0")));
        }
    }
    let own = &manager.config;
    let ports = [&own.api, &own.agents, &own.raft, &own.admin].map(|address| address.listen);
    let ports = ports.into_iter().filter(|_| role == Role::Manager);
    for address in ports.chain(agent.admin.filter(|_| !manager.dedicated)) {
        std::net::TcpListener::bind(address).map_err(|error| cannot_listen(address, &error))?;
    }
    let mut agent = agent.config.clone();
    // There is no certificate yet, and validation opens no connection.
    agent.security = Security::PlaintextAnywhere;
    agent.managers.push(own.agents.advertised(own.agents.listen));
    let capacity =
        agent.capacity.unwrap_or(agent.reserved.plus(Resources { cpu_millis: 1, memory_bytes: 1 }));
    let facts = NodeFacts { labels: agent.labels.clone(), capacity, ..NodeFacts::default() };
    agent.validate(&facts).map_err(|error| Error::invalid(error.to_string()))
}

fn cannot_listen(address: SocketAddr, error: &io::Error) -> Error {
    Error::failed(format!("cannot listen on {address}: {error}")).hint(match error.kind() {
        io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied => "choose another --port",
        _ => "correct --advertise or, behind NAT, add --listen 0.0.0.0",
    })
}
