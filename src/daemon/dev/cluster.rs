//! Starts and stops the manager and agent of a development cluster.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_agent::config::{
    DEFAULT_MAX_TASKS, DockerConfig, LogLimits, ORPHAN_GRACE, Pressure, ProcessConfig, RuntimeConfig,
    STANDBY_AFTER, ShimCommand, Storage,
};
use quorate_agent::{Agent, AgentConfig};
use quorate_base::{Clock, TaskGroup, format_duration};
use quorate_client::{Client, Options};
use quorate_manager::{Listeners, Manager, ManagerConfig, StartError};
use quorate_model::{ClusterVersion, Name, NodeStatus, Resources, TaskState, capability};
use quorate_pki::{ListenError, Security};
use quorate_runtime::Runtime as _;
use quorate_runtime::docker::DockerRuntime;
use quorate_storage::OpenError;
use quorate_telemetry::logging::LogHandle;
use quorate_wire::api::UpdateNetworkSettingsRequest;
use quorate_wire::common::NetworkSettings;

use super::options::{DEFAULT_API, DevOptions};
use crate::error::Error;
use crate::process::{group, shim_command};

/// The gateway's ports need no root, and leave 8080 and 8443 to applications.
const HTTP_PORT: u32 = 7480;
const HTTPS_PORT: u32 = 7443;
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const DOCKER_TIMEOUT: Duration = Duration::from_secs(10);
/// There is no other node to fail over to, so a busy machine should not lose its lease quickly.
const NODE_LEASE: Duration = Duration::from_secs(60);
/// Workstations are often fuller than the production thresholds allow.
const PRESSURE: Pressure =
    Pressure { disk_used_percent: 100, disk_free_bytes: 64 << 20, memory_available_percent: 1 };

/// Where a running development cluster can be reached, and what it can run.
#[derive(Debug)]
pub struct Summary {
    /// The address of the API and the web UI.
    pub api: SocketAddr,
    /// The address of the metrics.
    pub admin: SocketAddr,
    /// The gateway's port for HTTP.
    pub http_port: u32,
    /// The data directory.
    pub dir: PathBuf,
    /// The Docker engine's version at startup, or why it was unavailable.
    pub docker: Result<String, String>,
}

pub(super) struct DevCluster {
    dir: PathBuf,
    pub(super) manager: Manager,
    /// `None` until [`DevCluster::start_node`] has started it.
    pub(super) agent: Option<Agent>,
    /// The engine's version at startup, or why it was unavailable.
    pub(super) docker: Result<String, String>,
    pub(super) docker_config: DockerConfig,
    pub(super) shim: ShimCommand,
    name: Name,
    agent_tasks: TaskGroup,
}

impl DevCluster {
    /// Starts the manager.
    pub(super) async fn start(
        dir: &Path,
        listen: Option<SocketAddr>,
        docker_config: DockerConfig,
        log: LogHandle,
    ) -> Result<Self, Error> {
        let name = Name::parse("name", "dev").map_err(cannot_start)?;
        let shim = shim_command()?;
        let mut config = ManagerConfig::on_loopback(name.clone(), dir.join("manager"));
        config.api.listen = listen.unwrap_or(DEFAULT_API);
        let listeners = bind(&mut config, listen.is_none()).await.map_err(|error| {
            cannot_start(error).hint("choose another address with --listen; port 0 picks a free port")
        })?;
        config.managers = [(name.clone(), listeners.addresses().raft.to_string())].into();
        config.settings.node_lease = NODE_LEASE;
        config.version = env!("CARGO_PKG_VERSION").to_owned();
        config.log = Some(log);
        let started = Manager::start_on(config, listeners, Clock::system(), group("manager")).await;
        let manager = started.map_err(|error| match error {
            StartError::Store(OpenError::Locked { .. }) => {
                cannot_start(error).hint("each quorate dev needs its own --data-dir")
            }
            _ => cannot_start(error),
        })?;
        let docker = probe_docker(docker_config.clone()).await;
        Ok(Self {
            dir: dir.to_owned(),
            manager,
            agent: None,
            docker,
            docker_config,
            shim,
            name,
            agent_tasks: group("agent"),
        })
    }

    /// Starts the agent and waits until its node can run any job that this build supports.
    pub(super) async fn start_node(&mut self, options: &DevOptions) -> Result<(), Error> {
        // After a restart, the stored manager addresses are outdated until the manager has registered its new ports.
        let addresses = self.manager.addresses();
        let registered = self.applied(|| {
            let view = self.manager.node().view();
            view.settings().version == ClusterVersion::NEWEST
                && view.managers().any(|manager| {
                    manager.api_addr == addresses.api.to_string()
                        && manager.agent_addr == addresses.agents.to_string()
                })
        });
        self.startup_step("manager", registered).await?;
        Box::pin(self.enable_networking(options)).await?;

        let started = Agent::start(self.agent_config(), Clock::system(), self.agent_tasks.clone()).await;
        self.agent = Some(started.map_err(cannot_start)?);
        if let Some(agent) = &self.agent {
            self.startup_step("agent", agent.wait_ready()).await?;
        }
        let ready = self.applied(|| {
            self.manager.node().view().node_named(&self.name).is_some_and(|node| {
                node.status == NodeStatus::Ready
                    && node.facts.capabilities.is_superset(&capability::supported())
            })
        });
        self.startup_step("node", ready).await
    }

    /// Turns on bridge mode. A persistent cluster keeps its gateway ports unless the flags change them.
    async fn enable_networking(&self, options: &DevOptions) -> Result<(), Error> {
        let enabled = self.manager.node().view().network_settings().is_enabled();
        let port = |flag: Option<u16>, default| flag.map_or(if enabled { 0 } else { default }, u32::from);
        let settings = NetworkSettings {
            mode: "bridge".to_owned(),
            http_port: port(options.http_port, HTTP_PORT),
            https_port: port(options.https_port, HTTPS_PORT),
            ..NetworkSettings::default()
        };
        let client = Client::new(&[self.manager.addresses().api.to_string()], Options::default())
            .map_err(cannot_start)?;
        let request = UpdateNetworkSettingsRequest {
            settings: Some(settings),
            ..UpdateNetworkSettingsRequest::default()
        };
        client.update_network_settings(request).await.map(drop).map_err(cannot_start)
    }

    /// Waits until `condition` holds, checking it whenever the replicated state changes.
    pub(super) async fn applied(&self, condition: impl Fn() -> bool) {
        let mut applied = self.manager.node().applied();
        while !condition() {
            if applied.changed().await.is_err() {
                // Consensus has stopped, which `failed` reports.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn startup_step(&self, part: &str, step: impl Future<Output = ()>) -> Result<(), Error> {
        tokio::select! {
            error = self.failed() => Err(error),
            done = tokio::time::timeout(STARTUP_TIMEOUT, step) => done.map_err(|_| {
                cannot_start(format!("the {part} was not ready within {}", format_duration(STARTUP_TIMEOUT)))
                    .hint("add --log-level info to see why")
            }),
        }
    }

    /// Waits for a fatal error in the manager or the agent.
    pub(super) async fn failed(&self) -> Error {
        tokio::select! {
            reason = self.manager.failed() => Error::failed(format!("the manager failed: {reason}")),
            reason = self.agent_tasks.failed() => Error::failed(format!("the agent failed: {reason}")),
        }
    }

    pub(super) fn summary(&self) -> Summary {
        let addresses = self.manager.addresses();
        Summary {
            api: addresses.api,
            admin: addresses.admin,
            http_port: self.manager.node().view().network_settings().http_port,
            dir: self.dir.clone(),
            docker: self.docker.clone(),
        }
    }

    pub(super) fn running_tasks(&self) -> usize {
        let tasks = self.agent.iter().flat_map(|agent| agent.status().tasks);
        tasks.filter(|(_, status)| status.state == TaskState::Running).count()
    }

    /// Stops both daemons. Tasks keep running.
    pub(super) async fn shutdown(self) {
        if let Some(agent) = self.agent {
            agent.shutdown().await;
        }
        self.manager.shutdown().await;
    }

    pub(super) fn agent_dir(&self) -> PathBuf {
        self.dir.join("agent")
    }

    fn agent_config(&self) -> AgentConfig {
        AgentConfig {
            node: self.name.clone(),
            storage: Storage::Directory(self.agent_dir()),
            labels: BTreeMap::new(),
            managers: vec![self.manager.addresses().agents.to_string()],
            security: Security::PlaintextLoopback,
            reserved: Resources::default(),
            capacity: None,
            max_tasks: DEFAULT_MAX_TASKS,
            runtimes: RuntimeConfig {
                // Always configured, so that the agent picks up an engine that starts later.
                docker: Some(self.docker_config.clone()),
                process: Some(ProcessConfig { shim: self.shim.clone(), logs: LogLimits::default() }),
                fake: None,
                devices: quorate_runtime::devices::nvidia::discover(),
            },
            orphan_grace: ORPHAN_GRACE,
            standby_after: STANDBY_AFTER,
            secrets_dir: None,
            keep_secrets: false,
            sources: quorate_agent::config::SourcesConfig::default(),
            network: quorate_agent::config::NetworkConfig::in_process(true),
            pressure: Some(PRESSURE),
        }
    }
}

/// Binds the manager's ports. With `fall_back`, a free port replaces an API port that is in use.
async fn bind(config: &mut ManagerConfig, fall_back: bool) -> Result<Listeners, ListenError> {
    match Listeners::bind(config).await {
        Err(ListenError::InUse { .. }) if fall_back => {
            config.api.listen.set_port(0);
            Listeners::bind(config).await
        }
        result => result,
    }
}

async fn probe_docker(config: DockerConfig) -> Result<String, String> {
    let runtime = DockerRuntime::new(config, Clock::system());
    match tokio::time::timeout(DOCKER_TIMEOUT, runtime.probe()).await {
        Ok(version) => version.map_err(|error| error.to_string()),
        Err(_) => Err(format!("the engine did not respond within {}", format_duration(DOCKER_TIMEOUT))),
    }
}

fn cannot_start(error: impl Display) -> Error {
    Error::failed(format!("cannot start the development cluster: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_in_use_is_replaced_only_if_the_user_did_not_choose_it() {
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = other.local_addr().unwrap();
        let mut config = ManagerConfig::on_loopback("dev".parse().unwrap(), PathBuf::new());
        config.api.listen = taken;
        assert!(matches!(bind(&mut config, false).await, Err(ListenError::InUse { .. })));
        let api = bind(&mut config, true).await.unwrap().addresses().api;
        assert!(api.ip().is_loopback() && api != taken);
    }
}
