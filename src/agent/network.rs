//! The agent's side of the data plane: follows the network map, runs what the cluster's mode needs, and attaches tasks.

mod feed;
mod floating;
mod kept_tls;
mod manager_hosts;
mod mode;
mod port_owner;
mod route_metrics;
mod withdrawals;

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::{TaskGroup, TaskKind};
use quorate_model::TaskId;
use quorate_network::daemon::{self, Supervisor};
use quorate_network::{Desired, Status, host};
use quorate_telemetry::logging::{self, Format, Identity, LogConfig};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::transport::Channel;

use self::withdrawals::Withdrawals;
use crate::config::{AgentConfig, NetworkConfig, ShimCommand, Storage};
use crate::leader::SessionState;
use crate::secrets::Kept;

/// The shim's flag that selects the network daemon.
pub(crate) const FLAG: &str = "--network";
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a withdrawal waits without a leader. This outlasts an election.
const LEADERLESS_WAIT: Duration = Duration::from_secs(3);

/// A handle to the node's data plane.
#[derive(Debug, Clone, Default)]
pub(crate) struct Network {
    desired: watch::Sender<Desired>,
    status: watch::Sender<Status>,
    withdrawing: watch::Sender<Withdrawals>,
    /// Whether a leader is sending the map.
    following: watch::Sender<bool>,
    /// Whether the node's subnet and tunnel key belong to another machine.
    retired: watch::Sender<bool>,
}

impl Network {
    /// Resumes from the saved map, and follows the session's leader.
    pub(crate) fn start(
        &self,
        config: &AgentConfig,
        agent_id: &str,
        kept: Kept,
        session: watch::Receiver<SessionState>,
        channel: watch::Receiver<Option<Channel>>,
        tasks: &TaskGroup,
    ) {
        let NetworkConfig { enabled, daemon, proxy, scope, upgraded_scope, simulated, node } =
            config.network.clone();
        let supervisor = match (daemon, &config.storage) {
            (Some(ShimCommand { program, mut args }), Storage::Directory(dir)) => {
                args.push(FLAG.to_owned());
                Some(Supervisor { dir: dir.join(daemon::DIRECTORY), program, args })
            }
            _ => None,
        };
        if !enabled {
            tasks.spawn(TaskKind::best_effort("kept certificates"), async move {
                kept.save_gateway(Arc::default()).await;
                Ok::<_, Infallible>(())
            });
            self.status.send_modify(|status| status.problem = Some("network.enabled is false".to_owned()));
            if let Some(Supervisor { dir, .. }) = supervisor {
                tasks.spawn(TaskKind::best_effort("network"), async move { daemon::remove(&dir).await });
            }
            return;
        }
        let mut desired = resume(supervisor.as_ref().and_then(|own| daemon::load(&own.dir)));
        let scope = upgraded_scope.filter(|_| !desired.node.began_with_scopes).unwrap_or(scope);
        desired.node.name = config.node.to_string();
        desired.node.config = node;
        desired.node.has_leaders_map = false;
        desired.node.is_stopping = false;
        if let Ok(executable) = std::fs::metadata("/proc/self/exe") {
            desired.node.build =
                format!("{}-{}-{}", env!("CARGO_PKG_VERSION"), executable.len(), executable.mtime());
        }
        desired.tls = kept.load_gateway().map(Arc::new);
        self.desired.send_replace(desired);
        let kept_tls = Box::pin(kept_tls::follow(kept, self.desired.subscribe()));
        let admission = channel.clone();
        let feed = feed::Feed { network: self.clone(), channel, agent_id: agent_id.to_owned(), scope };
        let daemon_dir = supervisor.as_ref().map(|supervisor| supervisor.dir.clone());
        let modes = mode::Modes { network: self.clone(), supervisor, proxy, simulated, tasks: tasks.clone() };
        let desired = self.desired.clone();
        let metrics = Box::pin(route_metrics::follow(self.status.subscribe()));
        let removal = Box::pin(self.clone().forget_addresses_on_removal(config.security.clone()));
        let mut retired = self.retired.subscribe();
        tasks.spawn(TaskKind::critical("network"), async move {
            let serve = async {
                let hosts = Box::pin(manager_hosts::follow(&desired));
                let modes = Box::pin(modes.run(admission));
                tokio::join!(Box::pin(feed.run(session)), modes, hosts, kept_tls, metrics, removal);
            };
            tokio::select! {
                biased;
                true = async { retired.wait_for(|now| *now).await.is_ok() } => {}
                () = serve => return Ok(()),
            }
            if let Some(dir) = daemon_dir {
                mode::remove_overlay(&dir).await;
            }
            std::future::pending::<Result<(), Infallible>>().await
        });
    }

    /// Keeps the ports and routes of these jobs closed on this node.
    pub(crate) fn withhold(&self, jobs: Vec<(String, String)>) {
        self.desired.send_if_modified(|desired| {
            let is_new = desired.node.withheld_jobs != jobs;
            desired.node.withheld_jobs = jobs;
            is_new
        });
    }

    /// Removes the data plane for as long as the agent runs. A clone's tunnel would take its original's traffic.
    pub(crate) fn retire(&self) {
        self.retired.send_replace(true);
    }

    /// Connects the network namespace of `pid`, once the node has rules for the task. `dns` replaces the node's servers
    /// for external names. Idempotent.
    pub(crate) async fn attach(
        &self,
        address: Ipv4Addr,
        stable: Option<Ipv4Addr>,
        pid: u32,
        dns: Vec<IpAddr>,
    ) -> Result<(), String> {
        if host::is_attached(pid) {
            self.set_dns(address, dns);
            return Ok(());
        }
        let (gateway, mtu) = self.ready(address, dns).await?;
        Box::pin(host::attach(pid, address, stable, gateway, mtu)).await
    }

    /// The part of [`Self::attach`] that needs no process. Returns the gateway and the MTU.
    pub(crate) async fn ready(&self, address: Ipv4Addr, dns: Vec<IpAddr>) -> Result<(Ipv4Addr, u32), String> {
        self.set_dns(address, dns);
        let mut changes = self.status.subscribe();
        let _in_time =
            timeout(ATTACH_TIMEOUT, changes.wait_for(|now| now.tasks.contains_key(&address))).await.is_ok();
        let status = changes.borrow();
        match (status.tasks.get(&address), status.gateway) {
            (Some(None), Some(gateway)) => Ok((gateway, status.mtu)),
            (Some(Some(error)), _) => Err(error.clone()),
            _ => Err(status
                .problem
                .clone()
                .unwrap_or_else(|| format!("the node's network map does not list {address} yet"))),
        }
    }

    /// Waits, for a limited time, until the node has applied a map with a task that shares its network. That map has every virtual address.
    pub(crate) async fn ready_on_host(&self, task: TaskId) {
        // A restarted agent has its saved map before the daemon's first status.
        let has_overlay = self.desired.borrow().settings().is_overlay();
        if !has_overlay {
            return;
        }
        let applied = async {
            let mut desired = self.desired.subscribe();
            let version =
                desired.wait_for(|now| now.map.endpoints.contains_key(&task.0)).await.ok()?.map.version();
            self.status.subscribe().wait_for(|now| now.applied >= Some(version)).await.ok().map(drop)
        };
        let _in_time = timeout(ATTACH_TIMEOUT, applied).await;
    }

    fn set_dns(&self, address: Ipv4Addr, dns: Vec<IpAddr>) {
        self.desired.send_if_modified(|desired| {
            let all = &mut desired.node.task_dns;
            if dns.is_empty() {
                all.remove(&address).is_some()
            } else {
                all.insert(address, dns.clone()) != Some(dns)
            }
        });
    }

    /// Whether the task belongs to a service.
    pub(crate) fn is_endpoint(&self, task: TaskId) -> bool {
        self.desired.borrow().map.endpoints.contains_key(&task.0)
    }

    /// Whether the task takes requests when no other is ready, although it is being stopped.
    pub(crate) fn lingers(&self, task: TaskId) -> bool {
        self.desired.borrow().map.endpoints.get(&task.0).is_some_and(|task| task.lingers)
    }

    pub(crate) fn is_last_resort(&self, task: TaskId) -> bool {
        self.desired.borrow().map.is_last_resort(task.0)
    }

    /// Waits until the node's own map agrees. Without a leader it never will, so the wait is bounded.
    pub(crate) async fn no_longer_last_resort(&self, task: TaskId) {
        let mut desired = self.desired.subscribe();
        let changed = async { desired.wait_for(|desired| !desired.map.is_last_resort(task.0)).await.is_ok() };
        let _either = timeout(LEADERLESS_WAIT, changed).await;
    }

    /// Waits until no live node sends new traffic to the task or has a gateway request to it, for at most `limit`.
    pub(crate) async fn withdrawn(&self, task: TaskId, limit: Duration) {
        if !self.is_endpoint(task) {
            return;
        }
        self.withdrawing.send_if_modified(|waits| waits.begin(task.0));
        let mut pending = self.withdrawing.subscribe();
        let mut following = self.following.subscribe();
        let leaderless = async {
            while timeout(LEADERLESS_WAIT, following.wait_for(|now| *now)).await.is_ok() {
                let _lost = following.wait_for(|now| !*now).await.is_ok();
            }
        };
        let confirmed =
            async { timeout(limit, pending.wait_for(|waits| !waits.contains(task.0))).await.is_ok() };
        tokio::select! {
            _ = confirmed => {}
            () = leaderless => {}
        }
        let is_unconfirmed = self.withdrawing.send_if_modified(|waits| waits.end(task.0));
        if is_unconfirmed && !self.is_last_resort(task) {
            tracing::warn!(%task, "stopping the task before every node has confirmed its withdrawal");
        }
    }
}

/// The daemon's first input. The daemon saves it, so the node's origin is remembered.
fn resume(saved: Option<Desired>) -> Desired {
    saved.unwrap_or_else(|| {
        let node = quorate_network::Node { began_with_scopes: true, ..quorate_network::Node::default() };
        Desired { node, ..Desired::default() }
    })
}

/// The entry point of the network daemon.
pub(crate) fn daemon_main(dir: &Path) -> ExitCode {
    let filter = std::env::var("QUORATE_AGENT_LOG__LEVEL").unwrap_or_else(|_| "info".to_owned());
    let _log =
        logging::init_daemon(LogConfig { filter, format: Format::Text, identity: Identity::Anonymous });
    let exit = match daemon::main(dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the network daemon failed");
            ExitCode::FAILURE
        }
    };
    logging::drain();
    exit
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_wire::agent::{MapEndpoint, NetworkMap};
    use quorate_wire::common::NetworkSettings;

    use super::*;

    #[test]
    fn a_node_remembers_whether_it_began_with_scopes() {
        let restart = |json: &str| {
            resume(Some(Desired { node: serde_json::from_str(json).unwrap(), ..Desired::default() })).node
        };
        for (node, expected) in [(resume(None).node, true), (restart(r#"{"name": "n1"}"#), false)] {
            assert_eq!(restart(&serde_json::to_string(&node).unwrap()).began_with_scopes, expected);
        }
    }

    #[tokio::test]
    async fn a_host_task_waits_for_a_map_that_lists_it_even_without_a_leader() {
        let network = Network::default();
        let settings = NetworkSettings { mode: "overlay".into(), ..NetworkSettings::default() };
        let mut map = NetworkMap { settings: Some(settings), ..NetworkMap::default() };
        network.desired.send_modify(|desired| desired.map = map.clone().into());
        assert!(network.ready_on_host(TaskId(7)).now_or_never().is_none());

        map.endpoints.insert(7, MapEndpoint::default());
        network.desired.send_modify(|desired| desired.map = map.into());
        let version = network.desired.borrow().map.version();
        network.status.send_modify(|status| status.applied = Some(version));
        assert!(network.ready_on_host(TaskId(7)).now_or_never().is_some());
    }
}
