//! Resolves the ref of a source, or fetches a commit and has `quorate source-worker` deploy it.
//!
//! Neither the forge nor the repository is trusted, so every program runs in a sandbox. Git has the forge's credentials,
//! the worker has the cluster's, and neither sees the other's.

mod address;
mod cache;
mod checkout;
mod diagnosis;
mod failure;
mod git;
mod placeholders;
mod process;
mod refs;
mod report;
mod repository;
mod run_dir;
mod sandbox;
mod switch;
#[cfg(test)]
mod tests;
mod tree;
mod worker;

use std::convert::Infallible;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Clock, TaskGroup, TaskKind};
use quorate_wire::agent::relay_request::Body;
use quorate_wire::agent::{FoundCommit, SourceDeployment, SourceFault, SourceOrder};
use tokio::time::timeout_at;

use super::{Ended, Outbound};
use crate::config::{DockerConfig, SourcesConfig};
use cache::Cache;
use checkout::Checkout;
use failure::Failure;
use git::Git;
use report::Report;
use run_dir::{RunDir, sandbox_user};
use switch::Switch;
use tree::Limits;
use worker::Worker;

const REPORT_INTERVAL: Duration = Duration::from_millis(250);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_TIMEOUT: Duration = Duration::from_secs(600);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

/// Carries out the orders of sources.
#[derive(Debug)]
pub(crate) struct Sources {
    /// Holds a directory for each order in progress, and for each cached repository.
    dir: PathBuf,
    cache: Arc<Cache>,
    config: SourcesConfig,
    executable: PathBuf,
    docker_socket: Option<PathBuf>,
    limits: Limits,
    poll_timeout: Duration,
    /// The way that has worked last. Only a root agent changes it.
    switch: Mutex<Switch>,
}

impl Sources {
    /// Removes what an earlier agent has left in `dir`. An agent without a data directory uses the temporary one.
    pub(crate) fn new(dir: Option<PathBuf>, docker: Option<&DockerConfig>, config: SourcesConfig) -> Self {
        if let Some(dir) = &dir {
            run_dir::remove_leftovers(dir);
        }
        let dir = dir.unwrap_or_else(std::env::temp_dir);
        Self {
            cache: Arc::new(Cache::new(dir.clone())),
            config,
            dir,
            // Unlike its path, this is still the running program after an upgrade.
            executable: format!("/proc/{}/exe", std::process::id()).into(),
            docker_socket: docker.and_then(quorate_runtime::docker::local_socket),
            limits: Limits::STATED,
            poll_timeout: POLL_TIMEOUT,
            switch: Mutex::default(),
        }
    }

    /// Dropping the future kills the order's processes and removes its files.
    pub(super) async fn serve(&self, order: &SourceOrder, outbound: &Outbound) -> Result<(), Ended> {
        let report = Report::new(order);
        let result = tokio::select! {
            result = Box::pin(self.carry_out(order, &report)) => result,
            () = send_progress(&report, outbound) => return Err(Ended::Gone),
        };
        Ok(outbound.send(Body::Source(report.finish(result))).await?)
    }

    /// A security profile can be loaded at any time, so the node is probed after a failure rather than at the start.
    async fn carry_out(&self, order: &SourceOrder, report: &Report) -> Result<(), Failure> {
        let switch = *lock(&self.switch);
        let result = Box::pin(self.attempt(order, report, switch)).await;
        let is_node_at_fault = result.as_ref().is_err_and(|failure| failure.fault == SourceFault::Node);
        let needs_other_way = is_node_at_fault
            && sandbox_user().is_some()
            && !sandbox::starts(&self.dir, switch).await
            && sandbox::starts(&self.dir, switch.other()).await;
        if !needs_other_way {
            return result;
        }
        *lock(&self.switch) = switch.other();
        Box::pin(self.attempt(order, report, switch.other())).await
    }

    async fn attempt(&self, order: &SourceOrder, report: &Report, switch: Switch) -> Result<(), Failure> {
        let remote = order.remote.as_ref().ok_or_else(|| Failure::forge("the source has no repository"))?;
        let dir = RunDir::create(&self.dir, switch)?;
        let Some(deployment) = &order.deployment else {
            let git = Git::new(&dir, remote.clone(), &self.config).await?;
            let resolved = tokio::time::timeout(self.poll_timeout, Box::pin(repository::resolve(&git))).await;
            let id = resolved.map_err(|_| Failure::forge(diagnosis::SILENT))??;
            report.found(FoundCommit { id, ..FoundCommit::default() });
            return Ok(());
        };
        let docker_socket = self.docker_socket.as_deref().filter(|_| deployment.allow_build);
        let worker =
            Worker { dir: &dir, executable: &self.executable, docker_socket, order, deployment, report };
        let SourceDeployment { commit, previous_commit, .. } = deployment;
        let limit = FETCH_TIMEOUT.min(Duration::from_millis(deployment.timeout_ms));
        let deadline = Clock::system().monotonic().saturating_add(limit).instant();
        let slow = |_| diagnosis::slow_fetch(limit);
        let mut checkout = Box::new(Checkout::new(self, &dir, &order.namespace, remote));
        report.log(&format!("Fetching commit {commit}"));
        let fetching = Box::pin(checkout.add_commit(commit, previous_commit, report));
        match timeout_at(deadline, fetching).await.map_err(slow)? {
            Err(refusal) if refusal.fault == SourceFault::Commit && deployment.is_unsettled => {
                return Box::pin(worker.restore(refusal.message)).await;
            }
            fetched => fetched?,
        }
        // Only the worker may read the Compose files, so it says which submodules they use.
        while let Some(wanted) = Box::pin(worker.deploy(&checkout)).await? {
            let fetching = Box::pin(checkout.add_submodules(&wanted, report));
            if !timeout_at(deadline, fetching).await.map_err(slow)? {
                return Err(Failure::node(
                    "the deployment asked for an unknown submodule: see the run's log",
                ));
            }
        }
        Ok(())
    }

    /// Drops cached repositories when they expire, even if no further order comes.
    pub(super) fn expire_cache(&self, tasks: &TaskGroup) {
        let cache = Arc::downgrade(&self.cache);
        tasks.spawn(TaskKind::best_effort("source cache"), async move {
            while cache.upgrade().map(|cache| cache.trim()).is_some() {
                tokio::time::sleep(EXPIRY_INTERVAL).await;
            }
            Ok::<(), Infallible>(())
        });
    }
}

/// Has the worker reach this machine's manager without its advertised address, which a NAT may not route back. Of the
/// local addresses, a manager's certificate names only `127.0.0.1` and `::1`.
pub(super) fn use_loopback(managers: &mut [String], local_address: impl Fn(&str) -> Option<SocketAddr>) {
    let is_named =
        |local: &SocketAddr| local.ip() == Ipv4Addr::LOCALHOST || local.ip() == Ipv6Addr::LOCALHOST;
    for address in managers {
        if let Some(local) = local_address(address).filter(is_named) {
            *address = local.to_string();
        }
    }
}

/// Runs until the leader has disconnected.
async fn send_progress(report: &Report, outbound: &Outbound) {
    let mut silence = Duration::ZERO;
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        silence += REPORT_INTERVAL;
        if report.has_news() || silence >= KEEPALIVE_INTERVAL {
            // Wait for room first, so that no news is lost if the order ends meanwhile.
            let Ok(room) = outbound.0.reserve().await else { return };
            room.send(quorate_wire::agent::RelayRequest { body: Some(Body::Source(report.take())) });
            silence = Duration::ZERO;
        }
    }
}
