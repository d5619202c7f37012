//! The checks of `doctor` that compare a node's settings with its machine.

use std::time::Duration;

use quorate_base::tasks::spawn_thread;
use quorate_network::doctor::Check;
use tokio::sync::oneshot;

use super::address;
use super::dir::{NodeConfig, NodeDir};
use super::readdress::Endpoint;

/// How long the file systems of the storage classes may take to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the machine still has the node's address, and the file systems of its storage classes.
pub(crate) async fn of_node(dir: &NodeDir, config: &NodeConfig, is_manager: bool) -> Vec<Check> {
    let missing = address::missing(&config.manager.config);
    let own = missing
        .map_or_else(|| Ok(Endpoint::of(&config.manager.config).host), |ip| Err(address::advice(dir, ip)));
    let own = Check::new("address", own);
    // Otherwise an agent needs the address only when it is promoted.
    let is_needed = is_manager || config.agent.config.network.node.address.is_some();
    let mut checks = vec![if is_needed { own } else { own.optional() }];
    if !config.manager.dedicated {
        checks.extend(storage(dir, config).await);
    }
    checks
}

async fn storage(dir: &NodeDir, config: &NodeConfig) -> Vec<Check> {
    let Some(docker) = config.agent.config.runtimes.docker.clone() else { return Vec::new() };
    let data_dir = dir.agent();
    let (reply, response) = oneshot::channel();
    // The runtime would wait for one of its own threads, even on a file system that hangs.
    let _detached = spawn_thread("quorate-mounts", move || {
        drop(reply.send(quorate_agent::volumes::check_classes(&docker, &data_dir)));
    });
    match tokio::time::timeout(TIMEOUT, response).await {
        Ok(Ok(classes)) => {
            classes.into_iter().map(|(class, found)| Check::new(&format!("storage {class}"), found)).collect()
        }
        _ => {
            vec![Check::new("storage", Err("the file system of a storage class does not respond".to_owned()))]
        }
    }
}
