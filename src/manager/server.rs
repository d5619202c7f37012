//! Manager startup and shutdown. Startup binds the ports, builds the services, then spawns tasks.

mod floating_names;
mod full_disk;
mod observer;
mod ports;
mod threads;

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_base::{
    Rng,
    tasks::{ShutdownReport, TaskGroup},
    time::{Clock, format_duration},
};
use quorate_pki::{Connections, ListenError, Listener, PkiError, Profile};
use quorate_raft::{Advertised, FatalError, Node, Setup, StartError as ConsensusError};
use quorate_storage::{LogOptions, OpenError, Opened, Storage};
use quorate_telemetry::{metrics, recorder};
use tokio::sync::watch;
use tracing::{info, warn};

pub use self::full_disk::report_full_disk;
use self::threads::Threads;
use crate::{
    agents::{dispatcher::Dispatcher, leading::Leading},
    config::ManagerConfig,
    core::{Core, key_store::KeyStore},
    leader::{Duties, DutiesConfig},
    transport::admin,
    watch::hub::Hub,
};

/// Time limit for a graceful shutdown.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Grace period for in-flight requests at shutdown, after leadership has been transferred.
const REQUEST_GRACE: Duration = Duration::from_secs(2);

/// How long to wait for the root cause after a task fails.
const CAUSE_DEADLINE: Duration = Duration::from_millis(500);

/// A startup failure.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A port cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Its data directory cannot be used.
    #[error(transparent)]
    Store(#[from] OpenError),
    /// The cluster's only manager has lost its data.
    #[error(
        "the data of this cluster's only manager is damaged and there is no other copy; the damaged files \
         are in {}. Empty the data directory {} and restore a backup (quorate snapshot restore) or create a \
         new cluster. If the cluster has gained other managers, pass one with --join",
        .path.join("quarantine").display(), .path.display()
    )]
    OnlyCopyLost {
        /// Its data directory.
        path: PathBuf,
    },
    /// The Raft node failed to start.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// The certificate does not fit the configuration.
    #[error(transparent)]
    Tls(#[from] PkiError),
    /// Metrics cannot be exported.
    #[error(transparent)]
    Metrics(#[from] recorder::InstallError),
    /// The gRPC reflection service failed to start.
    #[error("cannot start the reflection service: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
}

impl StartError {
    /// Whether the disk is full. The same start can succeed later.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_disk_full())
    }
}

/// A running manager.
pub struct Manager {
    core: Core,
    group: TaskGroup,
    /// In-flight API requests.
    calls: TaskGroup,
    consensus: TaskGroup,
    threads: Threads,
    /// Connections outlive their servers, and the process outlives a demoted manager.
    connections: [Connections; 2],
    addresses: Addresses,
    data_dir: PathBuf,
    drain: Duration,
}

/// The addresses that were actually bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// For clients.
    pub api: SocketAddr,
    /// For agents.
    pub agents: SocketAddr,
    /// For managers.
    pub raft: SocketAddr,
    /// For probes and metrics.
    pub admin: SocketAddr,
}

/// The open ports of a manager; connections queue until it serves.
pub struct Listeners {
    api: Listener,
    agents: Listener,
    raft: Listener,
    admin: Listener,
}

impl Listeners {
    /// Binds all four ports.
    ///
    /// # Errors
    /// [`ListenError`] for the first port that cannot be bound.
    pub async fn bind(config: &ManagerConfig) -> Result<Self, ListenError> {
        let security = &config.security;
        Ok(Self {
            api: security.listen(Profile::Api, config.api.listen).await?,
            agents: security.listen(Profile::Agent, config.agents.listen).await?,
            raft: security.listen(Profile::Peer, config.raft.listen).await?,
            admin: security.listen(Profile::Admin, config.admin.listen).await?,
        })
    }

    /// The bound addresses, with port 0 resolved.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        Addresses {
            api: self.api.local_addr(),
            agents: self.agents.local_addr(),
            raft: self.raft.local_addr(),
            admin: self.admin.local_addr(),
        }
    }
}

impl Manager {
    /// Binds every port, opens the store, starts to serve. The cluster forms, or is joined, afterwards.
    ///
    /// # Errors
    /// [`StartError`] for the first failure. No tasks are left running.
    pub async fn start(config: ManagerConfig, clock: Clock, group: TaskGroup) -> Result<Self, StartError> {
        let listeners = Listeners::bind(&config).await?;
        Self::start_on(config, listeners, clock, group).await
    }

    /// Like [`Manager::start`], with ports that are already bound.
    ///
    /// # Errors
    /// As [`Manager::start`].
    pub async fn start_on(
        config: ManagerConfig,
        listeners: Listeners,
        clock: Clock,
        group: TaskGroup,
    ) -> Result<Self, StartError> {
        let metrics = recorder::install()?;
        metrics::record_build_info(&config.version, option_env!("QUORATE_COMMIT"));
        let addresses = listeners.addresses();
        prepare_tls(&config, addresses)?;
        let mut rng = Rng::from_entropy();
        let opened = open_store(&config, rng.fork("raft id")).await?;
        let snapshots = opened.storage.snapshots.clone();
        snapshots.set_observer(observer::snapshot);
        let setup = Setup {
            opened,
            addr: config.raft.advertised(addresses.raft),
            advertised: Advertised {
                api_addr: config.api.advertised(addresses.api),
                agent_addr: config.agents.advertised(addresses.agents),
                version: config.version.clone(),
                zone: config.zone.clone(),
            },
            managers: config.managers.iter().map(|(name, addr)| (name.to_string(), addr.clone())).collect(),
            join: config.join.clone(),
            config: config.consensus.clone(),
            security: config.security.clone(),
            rng,
        };
        // A separate group, because other tasks still need consensus while they shut down.
        let consensus = TaskGroup::new("consensus", quorate_telemetry::logging::log_task_failure);
        let no_threads = |e: io::Error| ConsensusError::Core { reason: e.to_string() };
        let threads = Threads::start().map_err(no_threads)?;
        let tasks = consensus.clone();
        // The hub also sees entries replayed at startup, so that watches from other managers can resume here.
        let api = threads.api.handle().clone();
        let watches = config.watches;
        let watching = group.clone();
        let watch = move |baseline| {
            let _api = api.enter();
            Hub::start(baseline, &watches, &watching)
        };
        let starting = threads.consensus.run(async move { Node::start_watched(setup, &tasks, watch).await });
        let (node, hub) = starting.await.map_err(no_threads)??;
        let keys = KeyStore::open(&config.data_dir);
        let core = Core::start(config.name.clone(), node, config.security.clone(), keys, clock, &group);
        let core = Core { suspect_for: config.suspect_for, ..core };
        let (leading, duties_on) = watch::channel::<Option<Leading>>(None);
        let dispatcher = Dispatcher::new(core.clone(), duties_on, config.resync);
        let process = threads.process();
        let settings = admin::settings(&config);
        let sources = admin::Sources { metrics, process, snapshots, hub, log: config.log.clone(), settings };
        let calls = group.child("calls");
        let connections = [&listeners.api, &listeners.agents].map(Listener::connections);
        ports::serve(&config, &core, &dispatcher, listeners, sources, &threads, (&group, &calls)).await?;
        group.spawn(
            quorate_base::TaskKind::best_effort("quorum watch"),
            crate::webhook::quorum::run(core.clone()),
        );
        let duties = DutiesConfig { initial: config.settings.clone(), compare: config.compare };
        Duties::start(core.clone(), dispatcher, duties, leading, &group);
        info!(manager = %core.name, api = %addresses.api, agents = %addresses.agents, raft = %addresses.raft,
              admin = %addresses.admin, "manager started");
        let data_dir = config.data_dir;
        let drain = config.drain;
        Ok(Self { core, group, calls, consensus, threads, connections, addresses, data_dir, drain })
    }

    /// Where it listens.
    #[must_use]
    pub fn addresses(&self) -> Addresses {
        self.addresses
    }

    /// Consensus, for tests and tools in the same process.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.core.node
    }

    /// Waits for a storage fault or the failure of a critical task. The process must then exit.
    pub async fn failed(&self) -> String {
        let node = &self.core.node;
        let task = tokio::select! {
            biased;
            fatal = node.fatal() => return fatal_message(&fatal, &self.data_dir),
            failure = self.consensus.failed() => failure,
            failure = self.group.failed() => failure,
            failure = self.calls.failed() => failure,
        };
        // Report the fatal error behind the task's failure if it arrives promptly.
        match tokio::time::timeout(CAUSE_DEADLINE, node.fatal()).await {
            Ok(fatal) => fatal_message(&fatal, &self.data_dir),
            Err(_) => task.to_string(),
        }
    }

    /// Fails readiness checks, transfers leadership, then keeps serving for the drain delay while load balancers
    /// react. Transferring first means that balancers that route only to the leader always have a target.
    pub async fn drain(&self) {
        self.core.leaving.cancel();
        self.core.node.hand_over().await;
        info!(manager = %self.core.name, during = %format_duration(self.drain), "draining before shutdown");
        self.core.clock.sleep(self.drain).await;
    }

    /// Shuts down gracefully, in this order: readiness, leadership, in-flight requests, duties, servers, consensus.
    pub async fn shutdown(self) -> ShutdownReport {
        self.core.leaving.cancel();
        info!(manager = %self.core.name, "stopping");
        // Transfer while the servers are running: the next leader needs this manager's responses.
        self.core.node.hand_over().await;
        // Stop accepting requests, and finish those in flight while their dependencies still run.
        let last = self.calls.shutdown(REQUEST_GRACE).await;
        let mut report = self.group.shutdown(STOP_DEADLINE).await;
        report.aborted.extend(last.aborted);
        self.core.node.shutdown().await;
        self.consensus.shutdown(STOP_DEADLINE).await;
        self.connections.iter().flat_map(Connections::list).for_each(|connection| connection.close());
        drop(self.threads);
        report
    }
}

/// Describes a fatal error, with a remedy if one is known.
fn fatal_message(fatal: &FatalError, data_dir: &Path) -> String {
    match fatal {
        FatalError::Storage(error) if error.is_disk_full() => format!(
            "the file system of {} is full: free some space and start this manager again; no acknowledged \
             write is lost ({error})",
            data_dir.display()
        ),
        other => other.to_string(),
    }
}

/// Checks the certificate's name, requests the manager's host names for its next renewal, and lets this process reach
/// the manager locally.
fn prepare_tls(config: &ManagerConfig, bound: Addresses) -> Result<(), PkiError> {
    let Some(tls) = config.security.tls() else { return Ok(()) };
    let holder = tls.identity().map(|identity| identity.name).unwrap_or_default();
    if holder != config.name.as_str() {
        return Err(PkiError::Invalid(format!(
            "this manager is named {}, but its certificate is for {holder}; correct its name or tls.dir",
            config.name
        )));
    }
    let api = config.api.advertised(bound.api);
    let agents = config.agents.advertised(bound.agents);
    let hosts =
        [&api, &agents].into_iter().filter_map(|address| address.rsplit_once(':')?.0.rsplit('/').next());
    tls.add_names(&hosts.chain(["localhost", "127.0.0.1", "::1"]).map(str::to_owned).collect::<Vec<_>>())?;
    let listeners = [(&config.api, bound.api), (&config.agents, bound.agents), (&config.raft, bound.raft)];
    tls.set_local_routes(
        listeners.into_iter().filter_map(|(address, bound)| address.local_route(bound)).collect(),
    );
    tls.set_local_manager(agents);
    Ok(())
}

/// Opens the data directory on a blocking thread and logs any damage.
async fn open_store(config: &ManagerConfig, mut rng: Rng) -> Result<Opened, StartError> {
    let path = config.data_dir.clone();
    let name = config.name.to_string();
    let options = LogOptions {
        on_flush: |took| metrics::store_fsync_duration("log", took),
        reserve_bytes: config.disk_reserve,
        on_reserve_used: |left| {
            let left = quorate_model::quantity::memory(left);
            warn!(left, "the disk is full, and the manager is using its reserve: free some space");
        },
        ..LogOptions::default()
    };
    let opened = tokio::task::spawn_blocking(move || Storage::open(&path, &name, options, &mut rng));
    let opened = opened.await.map_err(|e| ConsensusError::Core { reason: e.to_string() })??;
    if let Some(quarantined) = &opened.quarantined {
        let is_rolled_back =
            opened.rolled_back.as_ref().is_some_and(|found| found.raft_id == quarantined.raft_id);
        let what = if is_rolled_back { "rolled-back" } else { "damaged" };
        warn!(moved_to = %quarantined.path.display(), reason = quarantined.reason,
              "quarantined a {what} store; this manager will rejoin with a new Raft ID");
    }
    let header = opened.storage.header.get();
    let formed = header.cluster.is_some() && header.epoch > 0;
    let empty = opened.recovered.end == 0 && opened.storage.snapshots.newest().is_none();
    // Only another manager can have found a rollback, and that one keeps calling.
    let is_alone = config.join.is_empty() && config.managers.len() == 1 && opened.rolled_back.is_none();
    if is_alone && formed && empty {
        return Err(StartError::OnlyCopyLost { path: config.data_dir.clone() });
    }
    for snapshot in &opened.damaged_snapshots {
        warn!(?snapshot, "skipped a damaged snapshot");
    }
    Ok(opened)
}

#[cfg(test)]
mod tests {
    use std::{io, sync::Arc};

    use quorate_storage::StorageError;

    use super::*;

    #[test]
    fn a_manager_whose_disk_is_full_says_what_to_do() {
        let dir = Path::new("/data/m1");
        let failed = |kind| StorageError::io("writing the log", io::Error::from(kind));
        let later = |cause| StorageError::Failed { cause: Arc::new(cause) };
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
            for error in [failed(kind), later(failed(kind))] {
                let message = fatal_message(&FatalError::Storage(error.clone()), dir);
                let advice =
                    "the file system of /data/m1 is full: free some space and start this manager again";
                assert!(message.starts_with(advice) && message.ends_with(&format!("({error})")), "{message}");
            }
        }
        let other = FatalError::Storage(failed(io::ErrorKind::PermissionDenied));
        assert_eq!(fatal_message(&other, dir), other.to_string());
    }
}
