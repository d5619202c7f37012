//! Runs a node, starting and stopping its manager as its role changes.
//!
//! A manager whose address, file system or disk space is missing waits for it, and the agent runs meanwhile.

use std::future::pending;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use quorate_agent::volumes::require_mounted;
use quorate_manager::ManagerConfig;
use quorate_pki::{Membership, Role};
use quorate_telemetry::logging::LogHandle;
use tokio::sync::watch;

use super::address;
use super::dir::{NodeConfig, NodeDir};
use crate::error::Error;
use crate::files;
use crate::process::{Signals, init_logging, runtime, traced};
use crate::services::Services;
use crate::services::notify::{Health, Notifier};

/// Delay before a promoted node tries again to start its manager.
const RETRY: Duration = Duration::from_secs(5);
/// Delay before a waiting manager tries again to start.
const WAITING_RETRY: Duration = Duration::from_secs(1);
/// The same while its disk is full. Each attempt interrupts the report of that on its API port.
const FULL_DISK_RETRY: Duration = Duration::from_secs(3);
/// How long a node whose manager failed waits to learn that it is no longer one, as after a recovery without it.
const DEMOTION_GRACE: Duration = Duration::from_secs(2);

/// How long a manager must be refused before it is stopped. A restored manager is refused until it registers its key.
const REMOVAL_GRACE: Duration = Duration::from_secs(10);

/// Work that runs alongside a starting node. `Break` stops the node.
pub type Startup<'a> = LocalBoxFuture<'a, ControlFlow<()>>;

/// Runs the node until a signal or a fatal error, or until `startup` stops it. The caller must have locked `dir`.
pub fn run(dir: &NodeDir, config: NodeConfig, startup: Startup<'_>) -> Result<(), Error> {
    let NodeConfig { mut manager, mut agent } = config;
    let name = manager.config.name.clone();
    let security = manager.tls.open(&name)?;
    let Some(membership) = security.tls().map(|tls| tls.membership()) else {
        return Err(Error::invalid("a node needs tls.mode mtls"));
    };
    let log = init_logging(agent.log.clone(), &security)?;
    super::systemd::update_own_unit(dir);
    manager.config.security = security.clone();
    agent.config.security = security.clone();
    manager.config.log = Some(log.clone());

    let initial = membership.borrow().clone();
    let own = &manager.config.agents;
    let own = (initial.role == Role::Manager).then(|| own.advertised(own.listen));
    for address in own.into_iter().chain(initial.managers.into_iter().map(|one| one.agents)) {
        if !agent.config.managers.contains(&address) {
            agent.config.managers.push(address);
        }
    }
    // An agent's too, because it may be promoted.
    let ManagerConfig { api, agents, raft, admin, .. } = &manager.config;
    agent.config.network.node.control.extend([api, agents, raft, admin].map(|address| address.listen));
    let serve = async {
        let signals = Signals::new()?;
        let network_dir = dir.agent().join(quorate_network::daemon::DIRECTORY);
        quorate_network::daemon::free_control_ports(&network_dir, &agent.config.network.node.control).await;
        let services = Services::new(name.clone(), security, agent.config.managers.clone());
        let admin = agent.admin.filter(|admin| address::is_local(admin.ip()));
        let late_admin = agent.admin.filter(|_| admin.is_none() && !manager.dedicated).map(|late| {
            tracing::warn!("the agent's admin port is closed: {}", address::advice(dir, late.ip()));
            (late, log.clone())
        });
        let mut node = Node {
            dir,
            services,
            membership,
            manager: manager.config,
            suspended: false,
            late_admin,
            is_disk_full: false,
        };
        if initial.role == Role::Manager {
            node.start_manager().await?;
        }
        if !manager.dedicated
            && let Err(error) = node.services.start_agent(agent.config, admin, log).await
        {
            node.services.stop(None).await;
            return Err(error);
        }
        node.serve(signals, startup).await
    };
    runtime()?.block_on(traced("quorate-node", name.as_str(), Box::pin(serve)))
}

struct Node<'a> {
    dir: &'a NodeDir,
    services: Services,
    membership: watch::Receiver<Membership>,
    manager: ManagerConfig,
    /// Whether the manager was stopped, with its data kept, because the cluster refuses this node.
    suspended: bool,
    /// The agent's admin port, while the machine lacks its address.
    late_admin: Option<(SocketAddr, LogHandle)>,
    /// Whether the last attempt to start the manager found its disk full.
    is_disk_full: bool,
}

/// A change that a running node reacts to.
enum Event {
    RoleChanged,
    ManagerRemoved,
    AddressLost,
    RolledBack,
    /// A waiting manager should try again.
    RetryDue,
    AdminAddressAppeared,
}

impl Node<'_> {
    async fn serve(mut self, mut signals: Signals, startup: Startup<'_>) -> Result<(), Error> {
        let mut notifier = Notifier::start(&self.services.background);
        // Resolves to the signal that stops the node, if it is one.
        let mut end = Box::pin(async {
            tokio::select! {
                signal = signals.next() => Some(signal),
                ControlFlow::Break(()) = startup => None,
            }
        });
        let mut delay = Duration::ZERO;
        let signal = loop {
            let is_manager = self.services.manager.is_some();
            let report = |health: &Health| {
                let health = self.with_address_advice(health);
                if notifier.report(&health) {
                    self.dir.save_health(&health);
                }
            };
            let event = tokio::select! {
                signal = &mut end => break signal,
                event = self.next_event(delay) => event,
                error = self.services.supervise(report) => if self.services.manager_must_rejoin() {
                    Event::RolledBack
                } else {
                    let demoted = tokio::time::timeout(DEMOTION_GRACE, self.role_changed(Duration::ZERO));
                    if !is_manager || demoted.await.is_err() {
                        return Err(error);
                    }
                    Event::RoleChanged
                }
            };
            // A failure here must not stop the agent.
            delay = match self.handle(event).await {
                Ok(()) => Duration::ZERO,
                Err(error) => {
                    tracing::error!("cannot complete the role change: {error}");
                    RETRY
                }
            };
        };
        drop(end);
        signals.unless_interrupted(self.services.stop(signal)).await;
        Ok(())
    }

    async fn next_event(&self, role_delay: Duration) -> Event {
        let address_lost = async {
            match &self.services.manager {
                Some(manager) => address::lost_while_leading(manager, &self.manager).await,
                None => pending().await,
            }
        };
        let admin_address = async {
            match &self.late_admin {
                Some((admin, _)) => address::appeared(admin.ip()).await,
                None => pending().await,
            }
        };
        let retry_due = async {
            let report = async {
                if self.is_disk_full {
                    Box::pin(quorate_manager::report_full_disk(&self.manager)).await;
                }
                pending::<()>().await;
            };
            let delay = if self.is_disk_full { FULL_DISK_RETRY } else { WAITING_RETRY };
            let _due = tokio::time::timeout(delay, report).await;
        };
        tokio::select! {
            () = self.role_changed(role_delay) => Event::RoleChanged,
            () = self.manager_removed() => Event::ManagerRemoved,
            () = address_lost => Event::AddressLost,
            () = retry_due, if self.services.manager_waits.is_some() => Event::RetryDue,
            () = admin_address => Event::AdminAddressAppeared,
        }
    }

    async fn handle(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::RoleChanged => return self.change_role().await,
            Event::ManagerRemoved => {
                self.suspended = true;
                return self.change_role().await;
            }
            Event::AddressLost | Event::RolledBack => {
                if let Some(manager) = self.services.manager.take() {
                    manager.shutdown().await;
                }
                self.wait(self.obstacle().unwrap_or_else(|| "restarting".to_owned()));
            }
            Event::RetryDue => {
                if let Err(error) = self.start_manager().await {
                    self.wait(error.message);
                }
            }
            Event::AdminAddressAppeared => {
                if let Some((admin, log)) = self.late_admin.take()
                    && let Err(error) = self.services.open_agent_admin(admin, log).await
                {
                    tracing::error!(error, "cannot open the agent's admin port");
                }
            }
        }
        Ok(())
    }

    /// Adds that a running manager has lost an address. A waiting one says so itself.
    fn with_address_advice(&self, health: &Health) -> Health {
        match self.services.manager.as_ref().and_then(|_| address::missing(&self.manager)) {
            Some(ip) => Health {
                ready: health.ready,
                status: format!("{}; {}", address::advice(self.dir, ip), health.status),
            },
            None => health.clone(),
        }
    }

    /// What the machine lacks for the manager to start.
    fn obstacle(&self) -> Option<String> {
        let missing_address = address::missing(&self.manager).map(|ip| address::advice(self.dir, ip));
        missing_address.or_else(|| require_mounted(&self.manager.data_dir).err())
    }

    fn wait(&mut self, reason: String) {
        if self.services.manager_waits.as_ref() != Some(&reason) {
            tracing::error!("the manager cannot run, and keeps trying: {reason}");
            self.services.manager_waits = Some(reason);
        }
    }

    /// Waits until the node's role differs from what it runs.
    async fn role_changed(&self, delay: Duration) {
        tokio::time::sleep(delay).await;
        let has_manager = self.services.manager.is_some() || self.services.manager_waits.is_some();
        let differs = |now: &Membership| !now.removed && (now.role == Role::Manager) != has_manager;
        if self.membership.clone().wait_for(differs).await.is_err() {
            pending::<()>().await;
        }
    }

    /// Waits until the cluster refuses a running manager, which was removed before it learned of its demotion.
    async fn manager_removed(&self) {
        let mut membership = self.membership.clone();
        while let Some(manager) = &self.services.manager {
            if membership.wait_for(|now| now.removed).await.is_err() {
                break;
            }
            let lasts =
                tokio::time::timeout(REMOVAL_GRACE, membership.wait_for(|now| !now.removed)).await.is_err();
            if lasts && !manager.node().leadership().borrow().me {
                return;
            }
        }
        pending::<()>().await;
    }

    /// Promotion and demotion delete the manager's directory: an agent must not keep the cluster's state and keys, and
    /// a new manager must not reuse a Raft ID.
    async fn change_role(&mut self) -> Result<(), Error> {
        let discard = || if self.suspended { Ok(()) } else { files::remove(&self.dir.manager()) };
        if let Some(manager) = self.services.manager.take() {
            tracing::info!(keeps_data = self.suspended, "this node is no longer a manager");
            manager.shutdown().await;
            return discard();
        }
        if self.services.manager_waits.take().is_some() {
            tracing::info!("this node is no longer a manager");
            return discard();
        }
        tracing::info!("this node is now a manager");
        discard()?;
        self.start_manager().await?;
        self.suspended = false;
        Ok(())
    }

    /// Starts the manager, or lets it wait for what the machine lacks.
    async fn start_manager(&mut self) -> Result<(), Error> {
        self.is_disk_full = false;
        if let Some(obstacle) = self.obstacle() {
            self.wait(obstacle);
            return Ok(());
        }
        let mut config = self.manager.clone();
        let known = self.membership.borrow().managers.clone();
        let others = known.iter().filter(|one| one.name != config.name.as_str());
        config.join.extend(others.map(|one| one.raft.clone()).filter(|address| !address.is_empty()));
        if !config.join.is_empty() {
            // A node that knows other managers never bootstraps a cluster.
            config.managers.clear();
        } else if !known.is_empty() && !config.data_dir.exists() {
            let message = format!("{} is missing, and this is the only manager", config.data_dir.display());
            return Err(Error::failed(message).hint("quorate snapshot restore    restore a backup"));
        }
        match self.services.try_start_manager(config).await {
            Err(error) if error.is_disk_full() => {
                self.is_disk_full = true;
                self.wait(format!(
                    "the file system of {} is full: free some space",
                    self.manager.data_dir.display()
                ));
                Ok(())
            }
            started => started.map_err(|error| self.services.start_error("manager", &error)),
        }
    }
}
