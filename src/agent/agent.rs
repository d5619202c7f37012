//! Agent startup, status and shutdown.

mod last_changes;

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::{Clock, Rng, ShutdownReport, TaskGroup, TaskKind};
use quorate_model::{Name, TaskId, TaskStatus};
use quorate_network::fencing::Store;
use quorate_pki::Membership;
use quorate_runtime::Runtime;
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::fake::FakeRuntime;
use quorate_runtime::process::ProcessRuntime;
use quorate_runtime::set::{Offer, Runtimes};
use quorate_wire::agent::Fence;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::config::{AgentConfig, ConfigError, Storage, settings};
use crate::files::Files;
use crate::leader::SessionState;
use crate::leader::storage::StorageClient;
use crate::node::data_dir::{DataDir, DataDirError, Identity};
use crate::node::facts;
use crate::node::machine::Machine;
use crate::relay::{Relays, Sources};
use crate::secrets::Secrets;
use crate::session::Session;
use crate::task::clone_marker::CloneMarker;
use crate::task::console::Consoles;
use crate::task::core::Core;
use crate::task::lease::Lease;
use crate::task::ledger::Ledger;
use crate::task::orphans::Orphans;
use crate::task::prepared::Prepared;
use crate::task::reporter::Reporter;
use crate::task::worker::Worker;
use crate::volumes::Volumes;

/// Shutdown timeout for the agent's own loops. Tasks keep running.
const SHUTDOWN: Duration = Duration::from_secs(5);

/// An error starting an agent.
#[derive(Debug, Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

/// The current status of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentStatus {
    /// The node's name.
    pub node: Name,
    /// Identity of its data directory.
    pub agent_id: String,
    /// Its cluster; empty before the first session.
    pub cluster: Arc<str>,
    /// The newest accepted fence.
    pub fence: Fence,
    /// Its session.
    pub session: SessionState,
    /// The local status of each task.
    pub tasks: Vec<(TaskId, TaskStatus)>,
    /// Statuses that the managers have not committed yet.
    pub unacknowledged: usize,
    /// The available runtimes.
    pub runtimes: Offer,
    /// The last ledger write error, until a write succeeds.
    pub ledger_error: Option<String>,
}

/// A running agent.
#[derive(Debug)]
pub struct Agent {
    node: Name,
    identity: Identity,
    pub(crate) core: Arc<Core>,
    pub(crate) security: quorate_pki::Security,
    worker: Arc<Worker>,
    storage: Arc<StorageClient>,
    session: watch::Receiver<SessionState>,
    tasks: TaskGroup,
    data_dir: Option<DataDir>,
    /// The effective settings, served on the admin port.
    settings: serde_json::Value,
}

impl Agent {
    /// Starts an agent. It resumes the tasks in its ledger immediately and connects in the background.
    ///
    /// # Errors
    /// [`StartError`], with nothing left running.
    pub async fn start(config: AgentConfig, clock: Clock, tasks: TaskGroup) -> Result<Self, StartError> {
        Self::start_seeded(config, clock, tasks, Rng::from_entropy()).await
    }

    /// [`Agent::start`] with the given random number generator.
    ///
    /// # Errors
    /// As [`Agent::start`].
    pub async fn start_seeded(
        config: AgentConfig,
        clock: Clock,
        tasks: TaskGroup,
        rng: Rng,
    ) -> Result<Self, StartError> {
        Self::start_with_session_on(&Handle::current(), config, clock, tasks, rng).await
    }

    /// [`Agent::start_seeded`], with the session and its connections on `session_runtime`.
    pub(crate) async fn start_with_session_on(
        session_runtime: &Handle,
        config: AgentConfig,
        clock: Clock,
        tasks: TaskGroup,
        mut rng: Rng,
    ) -> Result<Self, StartError> {
        let machine = Arc::new(Machine::new(&config));
        let facts = facts::gather(&config, Offer::new(), machine.shape().borrow().clone());
        config.validate(&facts)?;
        let (data_dir, identity, ledger) = open_storage(&config, &clock, &mut rng)?;
        let storage = Arc::new(StorageClient::new(&config, &identity.agent_id));
        let runtimes = Runtimes::new(
            build_runtimes(&config, &storage, data_dir.as_ref(), &ledger, &clock, &tasks),
            clock.clone(),
        );
        let volumes =
            Volumes::open(&config, runtimes.availability(quorate_model::RuntimeKind::Docker), &clock);
        let core = Arc::new(Core {
            ledger,
            reporter: Reporter::default(),
            prepared: Prepared::default(),
            runtimes,
            lease: Lease::open(data_dir.as_ref().map(DataDir::lease), lease_store(&config), clock.clone()),
            orphans: Orphans::new(config.orphan_grace),
            consoles: Consoles::new(clock.clone(), tasks.child("consoles")),
            volumes,
            files: data_dir.as_ref().map(|dir| Files::new(dir.files(), dir.copies(), Arc::clone(&storage))),
            secrets: Secrets::new(&config, &identity.agent_id),
            network: crate::network::Network::default(),
            clone_marker: CloneMarker::open(data_dir.as_ref().map(DataDir::clone_marker)),
            clock,
            facts,
            rng: Mutex::new(rng),
            starts: identity.starts,
            admin: std::sync::OnceLock::new(),
            admin_routes: std::sync::OnceLock::new(),
        });
        let node = config.node.clone();
        let settings = settings::effective(&config);
        let security = config.security.clone();
        let group = tasks.child("tasks");
        let worker = Arc::new(Worker::new(Arc::clone(&core), node.clone(), group));
        let relays = Arc::new(Relays::new(
            Arc::clone(&core),
            Arc::clone(&worker),
            config.security.clone(),
            node.clone(),
            Sources::new(
                data_dir.as_ref().map(DataDir::sources),
                config.runtimes.docker.as_ref(),
                config.sources.clone(),
            ),
            tasks.child("relays"),
        ));
        let session_worker = Arc::clone(&worker);
        let identified = identity.clone();
        let session = Session::new(
            Arc::clone(&core),
            session_worker,
            Arc::clone(&machine),
            Arc::clone(&relays),
            config.clone(),
            identified,
        );
        let state = session.state();
        core.secrets.follow(session.state());
        let kept = core.secrets.kept().clone();
        if core.clone_marker.is_set() {
            core.network.retire();
        }
        core.network.start(&config, &identity.agent_id, kept, session.state(), session.channel(), &tasks);
        spawn_volumes(&tasks, &core, Arc::clone(&storage), &session);
        worker.resume();
        relays.resume_hooks();
        spawn_loops(&tasks, &core, Arc::clone(&worker), machine);
        if data_dir.is_some() {
            let membership = security.tls().map(quorate_pki::Tls::membership);
            spawn_kept(&tasks, Arc::clone(&worker), membership);
        }
        spawn_session(&tasks, &core, session, session_runtime);
        tracing::info!(%node, agent = identity.agent_id, incarnation = identity.incarnation, "agent started");
        Ok(Self {
            node,
            identity,
            core,
            security,
            worker,
            storage,
            session: state,
            tasks,
            data_dir,
            settings,
        })
    }

    /// Waits until a session is established and the complete assignment set is applied.
    pub async fn wait_ready(&self) {
        let mut session = self.session.clone();
        let connected = |state: &SessionState| matches!(state, SessionState::Connected { .. });
        // An error means that the agent was shut down: it will never be ready.
        if session.wait_for(connected).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// The settings in effect, without secrets.
    pub(crate) fn settings(&self) -> &serde_json::Value {
        &self.settings
    }

    /// Includes the admin address in future heartbeats.
    pub(crate) fn set_admin_address(&self, address: String) {
        let _second = self.core.admin.set(address);
    }

    /// The session state and the agent's task group.
    pub(crate) fn watched(&self) -> (watch::Receiver<SessionState>, &TaskGroup) {
        (self.session.clone(), &self.tasks)
    }

    /// Returns the current status.
    #[must_use]
    pub fn status(&self) -> AgentStatus {
        let contents = self.core.ledger.read();
        let tasks = contents.tasks.iter().map(|(id, entry)| (*id, entry.record.status.clone())).collect();
        AgentStatus {
            node: self.node.clone(),
            agent_id: self.identity.agent_id.clone(),
            cluster: Arc::clone(&contents.cluster),
            fence: contents.fence,
            session: self.session.borrow().clone(),
            tasks,
            unacknowledged: self.core.reporter.unacknowledged(),
            runtimes: self.core.runtimes.offer().borrow().clone(),
            ledger_error: self.core.ledger.write_error(),
        }
    }

    /// Begins a shutdown of the machine: hands over its floating addresses, starts no more tasks, and waits until other
    /// nodes send no traffic to the running ones. Takes seconds at most, also without a leader.
    pub async fn withdraw(&self) {
        self.core.network.hand_over_addresses().await;
        self.worker.withdraw_all().await;
    }

    /// The longest that [`Agent::stop_tasks`] and [`Agent::send_last_changes`] take together.
    #[must_use]
    pub fn stop_limit(&self) -> Duration {
        self.worker.stop_limit().saturating_add(last_changes::LIMIT)
    }

    /// Stops the tasks after [`Agent::withdraw`]. They resume when an agent starts again. Returns false if time ran out.
    pub async fn stop_tasks(&self) -> bool {
        self.worker.stop_all().await
    }

    /// Stops the agent. Its tasks keep running and are adopted at the next start.
    pub async fn shutdown(self) -> ShutdownReport {
        let report = self.tasks.shutdown(SHUTDOWN).await;
        // As after the boot, a single instance must not start without the leader, which may have promoted its copy.
        if self.worker.halting().borrow().is_some() {
            self.core.lease.end();
        }
        self.core.ledger.flush().await;
        // Release the directory lock last.
        drop(self.data_dir);
        report
    }
}

/// Where the leases are published. That needs root, and an agent that may leave processes behind.
fn lease_store(config: &AgentConfig) -> Option<Store> {
    let Storage::Directory(dir) = &config.storage else { return None };
    let is_possible = config.network.daemon.is_some() && nix::unistd::geteuid().is_root();
    is_possible.then(|| Store::of(&dir.join(quorate_network::daemon::DIRECTORY)))
}

fn open_storage(
    config: &AgentConfig,
    clock: &Clock,
    rng: &mut Rng,
) -> Result<(Option<DataDir>, Identity, Ledger), StartError> {
    let Storage::Directory(path) = &config.storage else {
        return Ok((None, Identity::in_memory(&config.node, clock, rng), Ledger::in_memory()));
    };
    let (data_dir, identity) = DataDir::open(path, &config.node, clock, rng)?;
    let (ledger, damaged) = Ledger::open(data_dir.ledger());
    if let Some(damaged) = damaged {
        tracing::warn!(
            %damaged,
            "starting with an empty ledger; running tasks will be adopted once the leader sends \
             assignments"
        );
    }
    crate::node::boot::distrust_earlier_runs(data_dir.path(), &ledger);
    Ok((Some(data_dir), identity, ledger))
}

fn build_runtimes(
    config: &AgentConfig,
    storage: &Arc<StorageClient>,
    data_dir: Option<&DataDir>,
    ledger: &Ledger,
    clock: &Clock,
    tasks: &TaskGroup,
) -> Vec<Arc<dyn Runtime>> {
    let mut all: Vec<Arc<dyn Runtime>> = Vec::new();
    if let Some(docker) = &config.runtimes.docker {
        let docker = data_dir.map_or_else(|| docker.clone(), |data_dir| docker.in_data_dir(data_dir.path()));
        let runtime =
            DockerRuntime::new(docker, clock.clone()).with_image_source(Arc::<StorageClient>::clone(storage));
        let contents = ledger.read();
        let containers = contents.tasks.values().flat_map(|entry| {
            let specs = entry.assigned.workload.iter().flat_map(|workload| workload.spec.containers.values());
            specs.map(|spec| (&entry.assigned.namespace, &**spec))
        });
        all.push(Arc::new(match data_dir {
            Some(data_dir) => runtime
                .with_image_list(data_dir.images())
                .with_image_access(data_dir.image_access(), containers)
                .with_gate(data_dir.path())
                .with_copy_records(data_dir.copies()),
            None => runtime,
        }));
    }
    if let (Some(process), Some(data_dir)) = (&config.runtimes.process, data_dir) {
        let group = tasks.child("shims");
        let shim = process.shim.clone();
        let logs = process.logs;
        all.push(Arc::new(ProcessRuntime::new(data_dir.tasks(), shim, logs, clock.clone(), group)));
    }
    if let Some(store) = &config.runtimes.fake {
        all.push(Arc::new(FakeRuntime::new(store.clone(), clock.clone())));
    }
    all
}

fn spawn_volumes(tasks: &TaskGroup, core: &Arc<Core>, storage: Arc<StorageClient>, session: &Session) {
    storage.follow(session.state());
    let core = Arc::clone(core);
    if core.volumes.is_some() {
        tasks.spawn(TaskKind::critical("volumes"), async move {
            if let Some(volumes) = &core.volumes {
                let cluster = || Arc::clone(&core.ledger.read().cluster);
                let sync = Box::pin(volumes.sync(
                    &storage,
                    &cluster,
                    core.lease.store(),
                    &core.clock,
                    core.fork("volumes"),
                ));
                tokio::join!(sync, volumes.follow_held_jobs(|jobs| core.network.withhold(jobs)));
            }
            Ok::<_, Infallible>(())
        });
    }
}

fn spawn_loops(tasks: &TaskGroup, core: &Arc<Core>, worker: Arc<Worker>, machine: Arc<Machine>) {
    let owned = Arc::clone(core);
    let rng = core.fork("ledger");
    tasks.spawn(TaskKind::critical("ledger"), async move {
        owned.ledger.write(&owned.clock, rng).await;
        Ok::<_, Infallible>(())
    });
    let owned = Arc::clone(core);
    tasks.spawn(TaskKind::critical("leases"), async move {
        Box::pin(owned.lease.maintain(&owned.ledger)).await;
        Ok::<_, Infallible>(())
    });
    let measuring = Arc::clone(&worker);
    tasks.spawn(TaskKind::critical("measure"), async move {
        machine.measure(&measuring).await;
        Ok::<_, Infallible>(())
    });
    tasks.spawn(TaskKind::critical("sweep"), async move {
        worker.sweep_when_needed().await;
        Ok::<_, Infallible>(())
    });
}

fn spawn_kept(tasks: &TaskGroup, worker: Arc<Worker>, membership: Option<watch::Receiver<Membership>>) {
    tasks.spawn(TaskKind::critical("kept copies"), async move {
        worker.maintain_kept(membership).await;
        Ok::<_, Infallible>(())
    });
}

fn spawn_session(tasks: &TaskGroup, core: &Arc<Core>, session: Session, session_runtime: &Handle) {
    let core = Arc::clone(core);
    let group = tasks.clone();
    let session_runtime = session_runtime.clone();
    let session = Arc::new(session);
    tasks.spawn(TaskKind::critical("assignments"), async move {
        // Probe first, so that the first session reports every available runtime.
        core.runtimes.probe_once().await;
        {
            let session = Arc::clone(&session);
            let _entered = session_runtime.enter();
            group.spawn(TaskKind::critical("session"), async move {
                session.maintain().await;
                Ok::<_, Infallible>(())
            });
        }
        let monitor = core.runtimes.monitor(core.fork("runtimes"));
        tokio::join!(monitor, session.apply_assignments());
        Ok::<_, Infallible>(())
    });
}
