//! The manager and the agent of a daemon process: startup, health and shutdown.

pub(crate) mod notify;
mod shutdown;

use std::convert::Infallible;
use std::fmt::Display;
use std::future::pending;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_agent::config::Storage;
use quorate_agent::volumes::require_mounted;
use quorate_agent::{Agent, AgentConfig, SessionState};
use quorate_base::{Clock, TaskGroup, TaskKind};
use quorate_manager::{Manager, ManagerConfig, StartError};
use quorate_model::Name;
use quorate_pki::{Profile, Security};
use quorate_telemetry::logging::LogHandle;
use quorate_telemetry::metrics;

use self::notify::{Health, Notifier};
use crate::error::Error;
use crate::process::{Signals, group};

/// Intervals between health checks.
const WHILE_UNREADY: Duration = Duration::from_millis(100);
const WHILE_READY: Duration = Duration::from_secs(2);
/// How often a stopped manager tries to start again.
const RESTART_ATTEMPTS: u32 = 100;

pub(crate) struct Services {
    name: Name,
    security: Security,
    pub(crate) manager: Option<Manager>,
    /// Why the manager that this process should run is not running.
    pub(crate) manager_waits: Option<String>,
    agent: Option<Agent>,
    agent_tasks: TaskGroup,
    /// The directory of the agent's network daemon.
    network_dir: Option<PathBuf>,
    /// Certificate renewal and the watchdog.
    pub(crate) background: TaskGroup,
}

impl Services {
    /// Starts certificate renewal if TLS is on. `seeds` are agent addresses of managers.
    pub(crate) fn new(name: Name, security: Security, seeds: Vec<String>) -> Self {
        let background = group("daemon");
        if let Some(tls) = security.tls().cloned() {
            background.spawn::<Infallible>(TaskKind::critical("certificate renewal"), async move {
                match Box::pin(tls.renew(seeds)).await {}
            });
        }
        Self {
            name,
            security,
            manager: None,
            manager_waits: None,
            agent: None,
            agent_tasks: group("agent"),
            network_dir: None,
            background,
        }
    }

    pub(crate) async fn start_manager(&mut self, config: ManagerConfig) -> Result<(), Error> {
        require_mounted(&config.data_dir).map_err(|why| self.start_error("manager", &why))?;
        self.try_start_manager(config).await.map_err(|error| self.start_error("manager", &error))
    }

    pub(crate) async fn try_start_manager(&mut self, config: ManagerConfig) -> Result<(), StartError> {
        self.manager = Some(Box::pin(Manager::start(config, Clock::system(), group("manager"))).await?);
        self.manager_waits = None;
        Ok(())
    }

    pub(crate) fn start_error(&self, part: &str, error: &dyn Display) -> Error {
        Error::failed(format!("{part} {} failed to start: {error}", self.name))
    }

    /// Opens the admin port of an agent that was started without one.
    pub(crate) async fn open_agent_admin(&self, address: SocketAddr, log: LogHandle) -> Result<(), String> {
        let Some(agent) = &self.agent else { return Ok(()) };
        let listener =
            self.security.listen(Profile::Admin, address).await.map_err(|error| error.to_string())?;
        agent.serve_admin(listener, Some(log)).map_err(|error| error.to_string())
    }

    pub(crate) async fn start_agent(
        &mut self,
        config: AgentConfig,
        admin: Option<SocketAddr>,
        log: LogHandle,
    ) -> Result<(), Error> {
        let failed =
            |error: &dyn Display| Error::failed(format!("agent {} failed to start: {error}", self.name));
        // Bind first, so that a port conflict is reported before any task starts.
        let listener = match admin {
            Some(address) => {
                Some(config.security.listen(Profile::Admin, address).await.map_err(|error| failed(&error))?)
            }
            None => None,
        };
        if let Storage::Directory(dir) = &config.storage {
            require_mounted(dir).map_err(|why| failed(&why))?;
            self.network_dir = Some(dir.join(quorate_network::daemon::DIRECTORY));
        }
        quorate_runtime::systemd::prepare().await;
        let started = Agent::start(config, Clock::system(), self.agent_tasks.clone()).await;
        let agent = started.map_err(|error| failed(&error))?;
        match listener {
            Some(listener) => agent.serve_admin(listener, Some(log)).map_err(|error| failed(&error))?,
            None => agent.relay_admin(Some(log)).map_err(|error| failed(&error))?,
        }
        metrics::record_build_info(env!("CARGO_PKG_VERSION"), option_env!("QUORATE_COMMIT"));
        self.agent = Some(agent);
        Ok(())
    }

    /// Whether the manager has stopped because it was rolled back, which starting it again repairs.
    pub(crate) fn manager_must_rejoin(&self) -> bool {
        self.manager.as_ref().is_some_and(|manager| manager.node().must_rejoin())
    }

    async fn restart_manager(&mut self, config: &ManagerConfig) -> Result<(), Error> {
        if let Some(manager) = self.manager.take() {
            manager.shutdown().await;
        }
        // The old manager's threads release its ports and its directory a moment after it has stopped.
        for _ in 1..RESTART_ATTEMPTS {
            if self.try_start_manager(config.clone()).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(WHILE_UNREADY).await;
        }
        self.start_manager(config.clone()).await
    }

    /// Runs until a signal or a fatal error. A rolled-back manager is started again with the configuration `manager`.
    pub(crate) async fn serve(
        mut self,
        mut signals: Signals,
        manager: Option<ManagerConfig>,
    ) -> Result<(), Error> {
        let mut notifier = Notifier::start(&self.background);
        let signal = loop {
            let error = tokio::select! {
                signal = signals.next() => break signal,
                error = self.supervise(|health| _ = notifier.report(health)) => error,
            };
            match manager.as_ref().filter(|_| self.manager_must_rejoin()) {
                Some(config) => self.restart_manager(config).await?,
                None => return Err(error),
            }
        };
        signals.unless_interrupted(self.stop(Some(signal))).await;
        Ok(())
    }

    /// Reports health periodically until a fatal error.
    pub(crate) async fn supervise(&self, mut report: impl FnMut(&Health)) -> Error {
        let reporting = async {
            loop {
                for (certificate, at) in self.security.tls().iter().flat_map(|tls| tls.expiries()) {
                    metrics::certificate_expiry(certificate, at.as_millis() / 1_000);
                }
                let health = self.health();
                report(&health);
                tokio::time::sleep(if health.ready { WHILE_READY } else { WHILE_UNREADY }).await;
            }
        };
        let manager = async {
            match &self.manager {
                Some(manager) => manager.failed().await,
                None => pending().await,
            }
        };
        let (part, reason) = tokio::select! {
            reason = manager => ("manager", reason),
            error = self.agent_tasks.failed() => ("agent", error.to_string()),
            error = self.background.failed() => ("node", error.to_string()),
            never = reporting => never,
        };
        tracing::error!(reason, "the {part} failed");
        Error::failed(format!("{part} {} stopped: {reason}", self.name))
    }

    fn health(&self) -> Health {
        if self.security.tls().is_some_and(|tls| tls.membership().borrow().removed) {
            let status = "removed from the cluster; run quorate cluster leave, or join again with --force";
            return Health { ready: false, status: status.to_owned() };
        }
        let manager = self.manager.as_ref().map(|manager| {
            let now = manager.node().leadership().borrow().clone();
            match now.leader {
                Some(leader) => (true, format!("manager: leader {}, term {}", leader.name, now.term.0)),
                None => (false, "manager: no leader".to_owned()),
            }
        });
        let manager = manager.or_else(|| Some((false, format!("manager: {}", self.manager_waits.as_ref()?))));
        let agent = self.agent.as_ref().map(|agent| match agent.status().session {
            SessionState::Connected { leader, .. } => (true, format!("agent: connected to {leader}")),
            SessionState::Connecting => (false, "agent: connecting".to_owned()),
            SessionState::Lost { reason } => (false, format!("agent: {reason}")),
        });
        let (ready, parts): (Vec<bool>, Vec<String>) = manager.into_iter().chain(agent).unzip();
        let status = if parts.is_empty() { "idle until promoted".to_owned() } else { parts.join("; ") };
        Health { ready: !ready.contains(&false), status }
    }

    /// Stops the agent last, so that its lease does not lapse while the manager drains. Tasks keep running, unless the
    /// machine is shutting down.
    pub(crate) async fn stop(self, signal: Option<&'static str>) {
        notify::send(sd_notify::NotifyState::Stopping);
        let is_machine_stopping = shutdown::is_announced_by(signal).await;
        if let Some(agent) = self.agent.as_ref().filter(|_| is_machine_stopping) {
            Box::pin(shutdown::evacuate(agent, self.manager.as_ref())).await;
        } else {
            let tasks = if self.agent.is_some() { "; tasks keep running" } else { "" };
            tracing::info!(signal, "shutting down{tasks}");
            // Ctrl-C implies interactive use, with no load balancer to drain.
            let should_drain = is_machine_stopping || signal == Some("SIGTERM");
            if let Some(manager) = self.manager.as_ref().filter(|_| should_drain) {
                manager.drain().await;
            }
        }
        let mut reports = Vec::new();
        if let Some(manager) = self.manager {
            reports.push(manager.shutdown().await);
        }
        if let Some(agent) = self.agent {
            reports.push(agent.shutdown().await);
        }
        // Last, because stopping tasks need its DNS server, and the agent would start it again.
        if let Some(dir) = self.network_dir.filter(|_| is_machine_stopping) {
            quorate_network::daemon::drain(&dir, shutdown::CONNECTION_GRACE).await;
        }
        self.background.cancel();
        for report in reports.iter().filter(|report| !report.is_clean()) {
            tracing::warn!(aborted = ?report.aborted, stuck = ?report.stuck, "shutdown timed out");
        }
    }
}
