//! The Docker runtime. Only this module and its submodules use bollard.
//!
//! Containers are identified by name and labels. They are kept after they exit, so a restarted agent can still
//! read the exit code. Exits are detected with the engine's wait call, without polling.

mod access;
mod attach;
mod auth;
mod bridge;
mod check;
mod collect;
mod compose;
mod connect;
mod contents;
mod copy;
mod create;
mod details;
mod dial;
mod events;
mod exec;
mod fault;
mod gate;
mod holder;
mod host;
mod id_set;
mod image;
mod incomplete;
mod inspect;
mod kernel;
mod layer;
mod login_check;
mod logs;
mod lookup;
mod manifest_head;
mod mount_options;
mod mounters;
mod names;
mod options;
mod pause;
mod platform;
mod pull;
pub(crate) mod reference;
mod repack;
mod root;
mod seed;
mod seed_owner;
mod seed_record;
mod slice;
mod source;
mod stats;
mod stops;
mod tty;
mod tuning;
mod unused;
mod uploaded;
mod user;
mod volumes;
mod writers;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use bollard::Docker;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, EventsOptionsBuilder, KillContainerOptionsBuilder,
    ListContainersOptionsBuilder, WaitContainerOptionsBuilder,
};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use nix::sys::signal::Signal;
use quorate_base::{Clock, Timestamp};
use quorate_model::{ContainerSpec, Name, RuntimeKind, StopPolicy, TaskId};
use quorate_wire::agent::{HeldImage, ResolveOrder};
use quorate_wire::common::{ContainerImage, ContainerStats, ProcessList};
use quorate_wire::status::ApiError;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};

use crate::config::{DockerConfig, OUTAGE_GRACE};
use crate::fault::Fault;
use crate::interface::{Chunks, Runtime};
use crate::observed::{Counters, Details, Observed, PullProgress, Resolved};
use crate::sandbox::HolderState;
use crate::streams::{Attach, Exec, LogItem, LogRead, failed};
use crate::unit::{Owner, Unit};
use crate::work::Work;
pub use connect::local_socket;
use fault::{Operation, is_status};
use host::Host;
pub use inspect::parse_timestamp;
pub use kernel::ContainerProcess;
pub use mounters::{Mounter, WritableMount};
pub use seed::{SQLITE_SUFFIXES, copy_time};
pub use seed_record::copied_paths;
pub use source::{ImageCopy, ImageRequest, ImageSource};
pub use volumes::{EngineVolume, VOLUME_RECORD_EXTENSION, volume_record};
pub use writers::{Writer, Written};

/// How long a container may survive SIGKILL before the stop fails.
const KILL_DEADLINE: Duration = Duration::from_secs(30);
/// How long to wait for an OOM event after an exit. On a busy machine it can be over a second late.
const OOM_EVENT_DELAY: Duration = Duration::from_secs(3);
/// Delay before retrying a stream that the engine closed early.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Runs containers in the Docker engine.
#[derive(Debug)]
pub struct DockerRuntime {
    config: DockerConfig,
    clock: Clock,
    /// The client, once connected.
    engine: RwLock<Option<Docker>>,
    attempt: tokio::sync::Mutex<connect::Attempt>,
    /// Cached from the last connection.
    host: RwLock<Host>,
    images: image::Images,
    configurations: copy::Configurations,
    access: access::Access,
    references: reference::Parser,
    known_tags: lookup::KnownTags,
    /// The containers with an OOM event. If the engine records the exit first, its `OOMKilled` flag stays false.
    ooms: id_set::IdSet,
    stops: stops::Stops,
    names: names::Names,
    pulled: collect::PulledImages,
    copies: seed_record::Records,
    watchers: events::Watchers,
    gates: gate::Gates,
    /// `None` if the runtime has no cluster to ask.
    image_source: Option<Arc<dyn ImageSource>>,
    /// Held while a network, the holder's image or the gate's file is created, so that concurrent tasks create it once.
    setup: tokio::sync::Mutex<()>,
    /// Read-locked until a new network or tmpfs volume has a container, and write-locked to remove unused ones.
    shared: tokio::sync::RwLock<()>,
}

impl DockerRuntime {
    /// Creates the runtime without connecting to the engine.
    #[must_use]
    pub fn new(config: DockerConfig, clock: Clock) -> Self {
        Self {
            references: reference::Parser::new(config.shim.clone()),
            config,
            clock,
            engine: RwLock::new(None),
            attempt: tokio::sync::Mutex::default(),
            host: RwLock::default(),
            images: image::Images::default(),
            configurations: copy::Configurations::default(),
            access: access::Access::default(),
            known_tags: lookup::KnownTags::default(),
            ooms: id_set::IdSet::default(),
            stops: stops::Stops::default(),
            names: names::Names::default(),
            pulled: collect::PulledImages::default(),
            copies: seed_record::Records::default(),
            watchers: events::Watchers::default(),
            gates: gate::Gates::default(),
            image_source: None,
            setup: tokio::sync::Mutex::default(),
            shared: tokio::sync::RwLock::default(),
        }
    }

    /// Keeps the list of pulled images in `file`, so that they can be collected after a restart.
    #[must_use]
    pub fn with_image_list(self, file: PathBuf) -> Self {
        Self { pulled: collect::PulledImages::open(file), ..self }
    }

    /// Records in `file` which images are private. If it is missing, that is derived from the containers that the agent
    /// has, each with its namespace.
    #[must_use]
    pub fn with_image_access<'a>(
        self,
        file: PathBuf,
        containers: impl IntoIterator<Item = (&'a Name, &'a ContainerSpec)>,
    ) -> Self {
        let pulling = containers.into_iter().filter(|(_, spec)| spec.runtime == RuntimeKind::Docker);
        let uses: BTreeSet<_> = pulling
            .map(|(namespace, spec)| access::ImageUse {
                namespace: namespace.clone(),
                reference: spec.pinned_image(),
                has_secret: spec.registry_secret().is_some(),
            })
            .collect();
        Self { access: access::Access::open(file, uses), ..self }
    }

    /// Records in `directory` which files were copied into each volume, so that deleted ones are not copied again.
    #[must_use]
    pub fn with_copy_records(self, directory: PathBuf) -> Self {
        Self { copies: seed_record::Records::new(directory), ..self }
    }

    /// Keeps the gate's executable and markers in `directory`, which the engine must be able to mount from. Without it, every overlay
    /// task gets a holder.
    #[must_use]
    pub fn with_gate(self, directory: &Path) -> Self {
        Self { gates: gate::Gates::new(directory), ..self }
    }

    /// Connects anew, and returns the client and the engine's version.
    async fn connect(&self, attempt: &mut connect::Attempt) -> Result<(Docker, String), Fault> {
        let connect::Connected { client, host, version } =
            attempt.finish(self.config.socket.as_deref()).await?;
        *self.host.write().unwrap_or_else(std::sync::PoisonError::into_inner) = host;
        *self.engine.write().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(client.clone());
        self.gates.try_again();
        Ok((client, version))
    }

    /// Returns the client, connecting first if needed.
    async fn engine(&self) -> Result<Docker, Fault> {
        let known = || self.engine.read().unwrap_or_else(std::sync::PoisonError::into_inner).clone();
        if let Some(client) = known() {
            return Ok(client);
        }
        let mut attempt = self.attempt.lock().await;
        match known() {
            // Another caller has connected meanwhile.
            Some(client) => Ok(client),
            None => Ok(self.connect(&mut attempt).await?.0),
        }
    }

    fn host(&self) -> Host {
        self.host.read().unwrap_or_else(std::sync::PoisonError::into_inner).clone()
    }

    async fn inspect_container(&self, unit: &Unit) -> Result<Option<ContainerInspectResponse>, Fault> {
        let engine = self.engine().await?;
        let mut inspected = engine.inspect_container(&self.names.of(unit), None).await;
        if inspected.as_ref().is_err_and(|error| is_status(error, 404))
            && self.names.recover(&engine, unit).await?
        {
            inspected = engine.inspect_container(&self.names.of(unit), None).await;
        }
        match inspected {
            Ok(container) => {
                self.names.learn(container.id.as_deref(), names::labels_of(&container));
                self.watchers.identify(unit, container.id.as_deref().unwrap_or_default());
                Ok(Some(container))
            }
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(Operation::Inspect.fault(&error)),
        }
    }

    async fn observe(&self, unit: &Unit) -> Result<Observed, Fault> {
        let Some(container) = self.inspect_container(unit).await? else { return Ok(Observed::Absent) };
        let was_oom_killed = self.ooms.has(container.id.as_deref().unwrap_or_default());
        self.seen(unit, &container, was_oom_killed).await
    }

    /// Inspects a container that has just exited, checking for an OOM kill.
    async fn observe_exit(&self, unit: &Unit) -> Result<Observed, Fault> {
        let Some(container) = self.inspect_container(unit).await? else { return Ok(Observed::Absent) };
        let id = container.id.as_deref().unwrap_or_default();
        let was_oom_killed =
            inspect::may_be_oom_kill(&container) && self.was_oom_killed(&container, id).await;
        self.seen(unit, &container, was_oom_killed).await
    }

    /// Looks for an OOM event of the container's last run. The query includes past events, because
    /// [`Self::follow`] may have been disconnected when the event was sent.
    async fn was_oom_killed(&self, container: &ContainerInspectResponse, id: &str) -> bool {
        if self.ooms.has(id) {
            return true;
        }
        let Ok(engine) = self.engine().await else { return false };
        let started = inspect::started_at(container).unwrap_or_default();
        let filters = HashMap::from([("container", vec![id]), ("event", vec!["oom"])]);
        let end = self.clock.now().saturating_add(OOM_EVENT_DELAY);
        let options = EventsOptionsBuilder::new()
            .since(&unix_time(started))
            .until(&unix_time(end))
            .filters(&filters)
            .build();
        let found = async {
            while self.clock.now() < end {
                if let Some(Ok(_)) = engine.events(Some(options.clone())).next().await {
                    return true;
                }
                // The stream closed early.
                self.clock.sleep(RETRY_DELAY).await;
            }
            false
        };
        let killed = tokio::time::timeout(OOM_EVENT_DELAY * 3, found).await.unwrap_or(false);
        if killed {
            self.ooms.record(id.to_owned());
        }
        killed
    }

    async fn create_container(&self, work: &Work) -> Result<Observed, Fault> {
        let engine = self.engine().await?;
        // The engine would not refuse a second container once the first has its chosen name.
        if work.spec.engine_name().is_some() && self.inspect_container(&work.unit).await?.is_some() {
            return self.observe(&work.unit).await;
        }
        mount_options::check_engine(&work.spec, &engine.client_version())?;
        Box::pin(seed::forget_removed_volumes(&engine, &self.copies, work)).await;
        let options = CreateContainerOptionsBuilder::new().name(&work.unit.to_string());
        let options = options.platform(work.spec.platform()).build();
        let mut body = create::body(work, self.config.logs)?;
        let (image_name, image) = Box::pin(self.image_for(&engine, work)).await?;
        let image_id = access::id_of(&image).to_owned();
        body.image = Some(image_name);
        let limits = body.host_config.get_or_insert_default();
        create::fit_cpu_limit(limits, self.host().cpus);
        let reserved = create::cpu_shares(work.spec.reserve.cpu_millis, self.host().has_cgroup_v2);
        limits.cpu_shares = limits.cpu_shares.or(reserved);
        if limits.cgroup_parent.is_none() && self.is_local() {
            limits.cgroup_parent = self.host().cgroup_parent.map(str::to_owned);
        }
        let gate = Box::pin(self.gate_or_holder(work, &image)).await?;
        let _in_use = match work.sandbox.holder(&work.unit) {
            Some(main) => {
                match gate {
                    Some(file) => {
                        gate::request::apply(&mut body, work, image.config.unwrap_or_default(), file)?;
                        self.provide_names(&mut body, work).await;
                    }
                    None => drop(holder::join(&mut body, &main)),
                }
                None
            }
            None if work.sandbox.bridges().is_empty() => None,
            None => {
                let in_use = self.shared.read().await;
                self.create_networks(&engine, work).await?;
                bridge::apply(&mut body, work);
                Some(in_use)
            }
        };
        match engine.create_container(Some(options), body).await {
            Ok(_) => self.confirm_image(&work.unit, &image_id).await,
            Err(error) if is_status(&error, 409) => self.observe(&work.unit).await,
            Err(error) if gate.is_some() && gate::request::is_about_gate(&error) => {
                self.gates.suspend();
                self.gates.record_failure(&work.unit, &error.to_string());
                self.create(work).await
            }
            Err(error) => {
                // After any other error the container may exist, and need its files.
                if matches!(error, bollard::errors::Error::DockerResponseServerError { .. }) {
                    self.gates.forget_container(&work.unit).await;
                }
                Err(Operation::Create(&work.spec.pinned_image()).fault(&error))
            }
        }
    }

    /// Removes a new container unless it has the image that was authorized. Another pull may have moved the tag meanwhile.
    async fn confirm_image(&self, unit: &Unit, image_id: &str) -> Result<Observed, Fault> {
        let created = self.inspect_container(unit).await?;
        if created.is_some_and(|created| created.image.as_deref() != Some(image_id)) {
            self.delete(unit).await?;
            return Err(Fault::transient("the image changed while the container was created"));
        }
        Ok(Observed::Created)
    }

    async fn launch(&self, work: &Work) -> Result<Observed, Fault> {
        if let Some(arrival) = self.gates.take_arrival(&work.unit) {
            return self.open_gate(work, Some(arrival)).await;
        }
        let engine = self.engine().await?;
        let Some(container) = self.inspect_container(&work.unit).await? else { return Ok(Observed::Absent) };
        if gate::request::has_gate(&container) {
            return self.open_gate(work, gate::Arrival::of(&container)).await;
        }
        // A container whose holder or network was removed can never start again.
        let discard = async { self.delete(&work.unit).await.map(|()| Observed::Absent) };
        if let Some(main) = work.sandbox.holder(&work.unit) {
            if !self.inspect_holder(&main).await?.is_some_and(|found| holder::is_joined(&container, &found)) {
                return discard.await;
            }
        } else if !work.sandbox.bridges().is_empty() {
            self.connect_networks(&engine, work, &container).await?;
        }
        self.prepare_run(&engine, work, &container).await?;
        match engine.start_container(&self.names.of(&work.unit), None).await {
            Ok(_) => self.observe(&work.unit).await,
            Err(error) if is_status(&error, 404) => discard.await,
            Err(error) => Err(Operation::Start.fault(&error)),
        }
    }

    /// What precedes every start of a container in the engine.
    async fn prepare_run(
        &self,
        engine: &Docker,
        work: &Work,
        container: &ContainerInspectResponse,
    ) -> Result<(), Fault> {
        let id = container.id.as_deref().unwrap_or_default();
        self.ooms.forget(id);
        self.stops.forget(id);
        Box::pin(self.names.claim(engine, work)).await?;
        let name = self.names.of(&work.unit);
        Box::pin(seed_owner::adopt_volumes(engine, &name, work)).await?;
        Box::pin(seed::copy(engine, &self.copies, name, work)).await
    }

    /// Waits for the container to exit. The OOM check is skipped if the agent `killed` it.
    async fn wait_for_end(&self, unit: &Unit, killed: bool) -> Result<Observed, Fault> {
        loop {
            let engine = self.engine().await?;
            let options = WaitContainerOptionsBuilder::new().condition("not-running").build();
            // bollard reports a non-zero exit code as an error, so rely on inspecting the container instead.
            let response = engine.wait_container(&self.names.of(unit), Some(options)).next().await;
            match if killed { self.observe(unit).await? } else { self.observe_exit(unit).await? } {
                Observed::Running { .. } => {
                    tracing::debug!(%unit, ?response, "the engine's wait call returned while the container is running");
                    self.clock.sleep(RETRY_DELAY).await;
                }
                ended => return Ok(ended),
            }
        }
    }

    async fn end(&self, unit: &Unit, policy: Option<&StopPolicy>) -> Result<Observed, Fault> {
        let engine = self.engine().await?;
        let Some(container) = self.inspect_container(unit).await? else { return Ok(Observed::Absent) };
        let seen = inspect::seen(&container, false)?;
        let Observed::Running { .. } = seen else { return Ok(seen) };
        self.stops.record_own(&container);
        let created = inspect::stop_policy(&container);
        let StopPolicy { signal, grace } = policy.unwrap_or(&created).clone();
        let signal = if signal.is_empty() { created.signal } else { signal };
        for (signal, timeout) in [(signal.as_str(), grace), ("SIGKILL", KILL_DEADLINE)] {
            let options = KillContainerOptionsBuilder::new().signal(signal).build();
            match engine.kill_container(&self.names.of(unit), Some(options)).await {
                Ok(()) => {}
                // Already stopped or removed.
                Err(error) if is_status(&error, 409) || is_status(&error, 404) => {}
                Err(error) => return Err(Operation::Stop.fault(&error)),
            }
            if pause::is_paused(&container) {
                // The engine resumes it by itself only for its own stop signal and SIGKILL, and this then fails.
                let _resumed = self.change_pause(unit, false).await;
            }
            tokio::select! {
                ended = self.wait_for_end(unit, signal == "SIGKILL") => return ended,
                () = self.clock.sleep(timeout) => {}
            }
        }
        Err(Fault::transient(format!("container {unit} is still running after SIGKILL")))
    }

    async fn delete(&self, unit: &Unit) -> Result<(), Fault> {
        match self.remove_container(&self.engine().await?, &self.names.of(unit)).await {
            Err(error) if !is_status(&error, 404) => return Err(Operation::Remove.fault(&error)),
            _ => {}
        }
        self.gates.forget_container(unit).await;
        self.names.forget(unit);
        Ok(())
    }

    async fn all(&self, owner: &Owner) -> Result<Vec<Unit>, Fault> {
        let engine = self.engine().await?;
        let filters = HashMap::from([("label", create::owner_labels(owner))]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let listed =
            engine.list_containers(Some(options)).await.map_err(|error| Operation::List.fault(&error))?;
        // An agent lists its containers when it starts, before it addresses any of them.
        let named = listed
            .iter()
            .filter_map(|one| one.labels.as_ref())
            .filter(|labels| labels.contains_key(names::LABEL));
        for unit in named.filter_map(create::read_labels).collect::<Vec<_>>() {
            if !self.names.has_id(&unit) {
                self.inspect_container(&unit).await?;
            }
        }
        let labels = listed.iter().filter_map(|container| container.labels.as_ref());
        let mut all: Vec<Unit> = labels
            .filter_map(|labels| create::read_labels(labels).or_else(|| holder::read_labels(labels)))
            .collect();
        all.sort();
        all.dedup();
        Ok(all)
    }
}

/// Seconds since the epoch, the only form of a time that the engine's queries accept.
fn unix_time(at: Timestamp) -> String {
    format!("{}.{:03}000000", at.as_millis() / 1_000, at.as_millis() % 1_000)
}

impl Runtime for DockerRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Docker
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, Fault>> {
        Box::pin(async { Ok(self.connect(&mut *self.attempt.lock().await).await?.1) })
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.follow())
    }

    fn list<'a>(&'a self, owner: &'a Owner) -> BoxFuture<'a, Result<Vec<Unit>, Fault>> {
        Box::pin(self.all(owner))
    }

    fn pull<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(self.provide(work))
    }

    fn check<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(self.check_needs(work))
    }

    fn create<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.create_container(work))
    }

    fn start<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.launch(work))
    }

    fn inspect<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move {
            let Some(container) = self.inspect_container(unit).await? else { return Ok(Observed::Absent) };
            // An event can prompt an inspection that sees the exit before the wait call does.
            if inspect::may_be_oom_kill(&container)
                && inspect::finished_at(&container)
                    .is_some_and(|at| self.clock.now().since(at) < OOM_EVENT_DELAY)
            {
                return self.observe_exit(unit).await;
            }
            self.seen(unit, &container, self.ooms.has(container.id.as_deref().unwrap_or_default())).await
        })
    }

    fn inspect_new<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move {
            // The search for a renamed container takes time in proportion to all of the engine's containers.
            let engine = self.engine().await?;
            let is_absent = engine
                .inspect_container(&self.names.of(unit), None)
                .await
                .is_err_and(|error| is_status(&error, 404));
            if is_absent { Ok(Observed::Absent) } else { self.inspect(unit).await }
        })
    }

    fn wait<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.wait_for_end(unit, false))
    }

    fn stop<'a>(
        &'a self,
        unit: &'a Unit,
        policy: Option<&'a StopPolicy>,
    ) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.end(unit, policy))
    }

    fn set_paused<'a>(&'a self, unit: &'a Unit, paused: bool) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.change_pause(unit, paused))
    }

    fn remove<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(self.delete(unit))
    }

    fn create_holder<'a>(&'a self, main: &'a Work) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            if self.gate_for(main).await.is_some() { Ok(()) } else { self.make_holder(main).await }
        })
    }

    fn start_holder<'a>(&'a self, main: &'a Work) -> BoxFuture<'a, Result<HolderState, Fault>> {
        Box::pin(self.start_owner(main))
    }

    fn remove_holder<'a>(&'a self, main: &'a Unit) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let has_gate = Box::pin(self.release_gate(main)).await?;
            if has_gate { Ok(()) } else { self.delete_holder(main).await }
        })
    }

    fn remove_unused<'a>(&'a self, owner: &'a Owner) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let engine = self.engine().await?;
            self.copies.lock().await.forget_removed(&engine).await;
            self.sweep_names(owner).await?;
            let _exclusive = self.shared.write().await;
            unused::remove(&engine, owner).await.map_err(|error| Operation::RemoveUnused.fault(&error))
        })
    }

    fn details<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Details, Fault>> {
        Box::pin(self.describe(work))
    }

    fn changes(&self, unit: &Unit) -> Option<watch::Receiver<()>> {
        Some(self.watchers.subscribe(unit))
    }

    fn outage_grace(&self) -> Duration {
        self.config.outage_grace.unwrap_or(OUTAGE_GRACE)
    }

    fn collect_images<'a>(&'a self, needed: &'a [ContainerSpec]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Ok(engine) = self.engine().await {
                self.collect_build_caches(&engine).await;
                self.pulled.collect(&engine, needed, None).await;
            }
        })
    }

    fn collect_container<'a>(&'a self, unit: &'a Unit, needed: &'a [ContainerSpec]) -> BoxFuture<'a, ()> {
        Box::pin(self.remove_for_space(unit, needed))
    }

    fn image_configuration<'a>(
        &'a self,
        image: &'a HeldImage,
    ) -> BoxFuture<'a, Result<Option<String>, Fault>> {
        Box::pin(self.configuration_of(image))
    }

    fn export_image<'a>(&'a self, image: &'a HeldImage) -> BoxFuture<'a, Result<Chunks, Fault>> {
        Box::pin(self.export(image))
    }

    fn release_image<'a>(&'a self, image: &'a HeldImage, needed: &'a [ContainerSpec]) -> BoxFuture<'a, ()> {
        Box::pin(self.release(image, needed))
    }

    fn pulling(&self, spec: &ContainerSpec) -> Option<PullProgress> {
        self.images.progress(&spec.pinned_image(), spec.pull)
    }

    fn usage<'a>(&'a self, units: &'a [Unit]) -> BoxFuture<'a, BTreeMap<TaskId, Counters>> {
        Box::pin(async move {
            match self.engine().await {
                Ok(engine) => stats::all(&engine, &self.names, units).await,
                Err(_) => BTreeMap::new(),
            }
        })
    }

    fn logs<'a>(
        &'a self,
        unit: &'a Unit,
        read: &'a LogRead,
        sink: &'a mpsc::Sender<LogItem>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(self.read_logs(unit, read, sink))
    }

    fn exec<'a>(&'a self, exec: Exec<'a>) -> BoxFuture<'a, Result<i32, ApiError>> {
        Box::pin(self.run_exec(exec))
    }

    fn attach<'a>(&'a self, attach: Attach<'a>) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(self.attach_main(attach))
    }

    fn dial<'a>(&'a self, unit: &'a Unit, port: u16) -> BoxFuture<'a, Result<TcpStream, ApiError>> {
        Box::pin(self.dial_port(unit, port))
    }

    fn signal<'a>(&'a self, unit: &'a Unit, signal: Signal) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(self.signal_main(unit, signal))
    }

    fn processes<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<ProcessList, ApiError>> {
        Box::pin(self.list_processes(unit))
    }

    fn container_stats<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<ContainerStats, ApiError>> {
        Box::pin(self.measure(unit))
    }

    fn container_image<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<ContainerImage, ApiError>> {
        Box::pin(self.describe_image(unit))
    }

    fn root_directory<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<PathBuf, ApiError>> {
        Box::pin(self.container_root(unit))
    }

    fn resolve<'a>(&'a self, image: &'a str, fresh: bool) -> BoxFuture<'a, Result<String, ApiError>> {
        Box::pin(async move {
            let order = ResolveOrder { image: image.to_owned(), fresh, ..ResolveOrder::default() };
            Ok(self.look_up(&order).await?.digest)
        })
    }

    fn look_up<'a>(&'a self, order: &'a ResolveOrder) -> BoxFuture<'a, Result<Resolved, ApiError>> {
        Box::pin(async move { self.resolve_reference(order).await.map_err(|fault| failed(&fault)) })
    }

    fn try_login<'a>(&'a self, host: &'a str, secret: &'a [u8]) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            self.log_in_at(host, secret).await.map_err(|fault| {
                let is_refused = fault::needs_login(&fault);
                if is_refused {
                    ApiError::new(quorate_wire::status::Reason::PermissionDenied, fault.message)
                } else {
                    failed(&fault)
                }
            })
        })
    }

    fn discards_memory_limits(&self) -> bool {
        self.host().discards_memory_limits
    }

    fn data_roots(&self) -> Vec<PathBuf> {
        self.host().roots
    }
}
