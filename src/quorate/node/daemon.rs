//! Runs a node, starting and stopping its manager as its role changes.

use std::future::pending;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use quorate_manager::ManagerConfig;
use quorate_pki::{Membership, Role};
use tokio::sync::watch;

use super::dir::{NodeConfig, NodeDir};
use crate::daemon::notify::{Health, Notifier};
use crate::daemon::services::Services;
use crate::daemon::{Signals, init_logging, runtime, traced};
use crate::failure::Failure;
use crate::files;

/// Delay before a promoted node tries again to start its manager.
const RETRY: Duration = Duration::from_secs(5);
/// How long a node whose manager failed waits to learn that it is no longer one, as after a recovery without it.
const DEMOTION_GRACE: Duration = Duration::from_secs(2);

/// How long a manager must be refused before it is stopped. A restored manager is refused until it registers its key.
const REMOVAL_GRACE: Duration = Duration::from_secs(10);

/// Work that runs alongside a starting node. An error stops the node.
pub(crate) type Startup<'a> = LocalBoxFuture<'a, Result<(), Failure>>;

/// Runs the node until a signal or a fatal error. The caller must have locked `dir`.
pub(crate) fn run(dir: &NodeDir, config: NodeConfig, startup: Startup<'_>) -> Result<(), Failure> {
    let NodeConfig { mut manager, mut agent } = config;
    let name = manager.config.name.clone();
    let security = manager.tls.open(&name)?;
    let Some(membership) = security.tls().map(|tls| tls.membership()) else {
        return Err(Failure::new(5, "a node needs tls.mode mtls"));
    };
    let log = init_logging(agent.log.clone(), &security)?;
    super::systemd::update_own_unit(dir);
    (manager.config.security, agent.config.security) = (security.clone(), security.clone());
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
        let mut node = Node { dir, services, membership, manager: manager.config, suspended: false };
        if initial.role == Role::Manager {
            node.start_manager().await?;
        }
        if !manager.dedicated
            && let Err(failure) = node.services.start_agent(agent.config, agent.admin, log).await
        {
            node.services.stop(None).await;
            return Err(failure);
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
}

impl Node<'_> {
    async fn serve(mut self, mut signals: Signals, startup: Startup<'_>) -> Result<(), Failure> {
        let mut notifier = Notifier::start(&self.services.background);
        let mut end = Box::pin(async {
            tokio::select! {
                signal = signals.next() => Ok(signal),
                Err(failure) = startup => Err(failure),
            }
        });
        let mut delay = Duration::ZERO;
        let ended = loop {
            let is_manager = self.services.manager.is_some();
            let report = |health: &Health| {
                if notifier.report(health) {
                    self.dir.save_health(health);
                }
            };
            tokio::select! {
                ended = &mut end => break ended,
                () = self.role_changed(delay) => {}
                () = self.manager_removed() => self.suspended = true,
                failure = self.services.supervise(report) => {
                    let demoted = tokio::time::timeout(DEMOTION_GRACE, self.role_changed(Duration::ZERO));
                    if !is_manager || demoted.await.is_err() {
                        return Err(failure);
                    }
                }
            }
            // A failure here must not stop the agent.
            delay = match self.change_role().await {
                Ok(()) => Duration::ZERO,
                Err(failure) => {
                    tracing::error!("cannot complete the role change: {}", failure.message());
                    RETRY
                }
            };
        };
        drop(end);
        signals.unless_interrupted(self.services.stop(ended.as_ref().ok().copied())).await;
        ended.map(drop)
    }

    /// Waits until the node's role differs from what it runs.
    async fn role_changed(&self, delay: Duration) {
        tokio::time::sleep(delay).await;
        let differs =
            |now: &Membership| !now.removed && (now.role == Role::Manager) != self.services.manager.is_some();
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
    async fn change_role(&mut self) -> Result<(), Failure> {
        let discard = || if self.suspended { Ok(()) } else { files::remove(&self.dir.manager()) };
        if let Some(manager) = self.services.manager.take() {
            tracing::info!(keeps_data = self.suspended, "this node is no longer a manager");
            manager.shutdown().await;
            return discard();
        }
        tracing::info!("this node is now a manager");
        discard()?;
        self.start_manager().await?;
        self.suspended = false;
        Ok(())
    }

    async fn start_manager(&mut self) -> Result<(), Failure> {
        let mut config = self.manager.clone();
        let known = self.membership.borrow().managers.clone();
        let others = known.iter().filter(|one| one.name != config.name.as_str());
        config.join.extend(others.map(|one| one.raft.clone()).filter(|address| !address.is_empty()));
        if !config.join.is_empty() {
            // A node that knows other managers never bootstraps a cluster.
            config.managers.clear();
        } else if !known.is_empty() && !config.data_dir.exists() {
            let message = format!("{} is missing, and this is the only manager", config.data_dir.display());
            return Err(Failure::new(1, message).hint("quorate snapshot restore    restore a backup"));
        }
        self.services.start_manager(config).await
    }
}
