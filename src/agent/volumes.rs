//! The cluster volumes of this node.
//!
//! A volume is created when the leader orders it, and deleted only when the leader orders that. One that the leader does
//! not mention is kept and reported.

mod class_dir;
mod classes;
pub(crate) mod databases;
pub(crate) mod delivery_record;
mod disk;
mod disk_failure;
pub(crate) mod headroom;
mod image;
pub(crate) mod import;
mod inventory;
mod journal;
mod kept;
mod locate;
mod location;
mod loss;
pub(crate) mod mirror;
mod mounts;
mod offers;
mod on_disk;
mod pause;
mod reclaim;
pub(crate) mod restore;
mod runs;
mod shelter;
mod sole_writer;
pub(crate) mod staging;
mod sync;
mod synchronous;
mod takeover;
mod transfers;
mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::Clock;
use quorate_base::sync::lock;
use quorate_model::{RuntimeKind, Volume};
pub use quorate_runtime::config::StorageClass;
use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::set::Availability;
use quorate_runtime::{Fault, Unit, Work};
use quorate_runtime::{FaultCause, FaultClass};
use quorate_wire::agent::{FormerData, NodeVolume};
use quorate_wire::api::IMPORTING;
use quorate_wire::common::CopyRole;
use tokio::sync::{OwnedMutexGuard, watch};

use self::class_dir::ClassDir;
use self::classes::Classes;
use self::disk::Disk;
use self::inventory::Held;
pub use self::kept::{Kept, kept, leave_shared, release};
use self::mirror::Manifests;
pub(crate) use self::mounts::is_on_this_machine;
pub use self::mounts::require_mounted;
use self::offers::Offers;
pub use self::offers::check_classes;
pub(crate) use self::pause::{Paused, Pauses};
pub(crate) use self::runs::Run;
use self::runs::Runs;
use self::synchronous::Disks;
pub use self::synchronous::{sync_hazard, sync_obstacle};
use self::takeover::Takeovers;
pub(crate) use self::transfers::{Opened, is_filled};
use crate::config::{AgentConfig, Storage};

/// How long one attempt to start a task waits for the leader's order.
const ORDER_WAIT: Duration = Duration::from_secs(10);

/// The status of a volume whose role in the state is older than the one that the node has.
const OUTDATED_ROLE: &str = "another copy has replaced this one, or this one the volume, after the backup that the \
    cluster was restored from: choose the right copy with quorate volume promote NAME --copy COPY --force";

/// The exclusive right to work on one volume. Blocking work shares it, and so keeps it if its task is cancelled.
pub(crate) type Turn = Arc<OwnedMutexGuard<()>>;

/// The volumes of a node, by their names in the engine.
#[derive(Debug)]
pub(crate) struct Volumes {
    root: PathBuf,
    /// The directories of the node's own data, which are never copied as part of a path.
    own_dirs: Vec<PathBuf>,
    classes: Classes,
    disks: Disks,
    offers: watch::Sender<Offers>,
    engine: DockerRuntime,
    /// That of the engine. See [`Self::ask`].
    availability: Availability,
    held: watch::Sender<BTreeMap<String, Held>>,
    turns: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// Shared by copies of files, and exclusive for an import. Unlike a turn, a claim may last for hours.
    claims: Mutex<BTreeMap<String, Arc<tokio::sync::RwLock<()>>>>,
    /// Counts the requests to report the volumes that the engine has created for images.
    reports_asked: watch::Sender<u64>,
    /// The last of those requests that the leader has responded to, with its orders carried out.
    reports_done: watch::Sender<u64>,
    manifests: Manifests,
    runs: Runs,
    /// The volumes that could not be sheltered, until the agent restarts.
    failed_shelters: Mutex<BTreeSet<String>>,
    takeovers: Takeovers,
    pub(crate) pauses: Pauses,
    clock: Clock,
}

/// What must follow a volume to another node. Journals number these, so the order is fixed.
fn mirrored_trees(data: &Path) -> [PathBuf; 2] {
    [data.to_owned(), delivery_record::directory(data)]
}

pub(crate) async fn blocking<T: Send + 'static>(
    turn: &Turn,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Fault> {
    let turn = Arc::clone(turn);
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    done.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| Fault {
        cause: journal::is_stuck(&error).then_some(FaultCause::UpdateStuck),
        ..Fault::transient(quorate_base::durable::error_text(&error))
    })
}

/// Creates or mounts a volume's directory, unless that would put it on the wrong file system. Blocks.
fn provide_disk(disk: &Disk, parent: &ClassDir, held: &mut Held) -> io::Result<Result<(), Fault>> {
    // Local data is right wherever it is found. Below an unused mount point, shared data is a stray copy.
    if (parent.shared || !disk.exists())
        && let Err(why) = parent.check()
    {
        held.lost = held.created && !parent.shared;
        // A task with a shared volume can run on another node, and one with a local volume has to wait.
        return Ok(Err(if parent.shared { Fault::permanent(why) } else { Fault::unavailable(why) }));
    }
    if held.created && !disk.exists() {
        return Ok(Err(held.lose(disk.0.display())));
    }
    disk.provide(held.image_bytes).map(Ok)
}

impl Volumes {
    /// `None` for an agent without the Docker runtime or without a data directory.
    pub(crate) fn open(config: &AgentConfig, availability: Availability, clock: &Clock) -> Option<Self> {
        let (docker, Storage::Directory(data_dir)) = (config.runtimes.docker.as_ref()?, &config.storage)
        else {
            return None;
        };
        let docker = docker.in_data_dir(data_dir);
        let root = docker.volumes_dir.clone()?;
        let held = inventory::load(&root).into_iter().map(|held| (held.volume.engine_name(), held));
        // A daemon keeps the manager's data and its keys beside the agent's.
        let mut own_dirs = vec![root.clone(), data_dir.clone()];
        own_dirs.extend(["manager", "tls"].map(|name| data_dir.with_file_name(name)));
        own_dirs.extend(docker.storage.values().filter_map(|class| class.path.clone()));
        let classes = Classes::new(root.clone(), data_dir, docker.storage.clone());
        let volumes = Self {
            disks: classes.disks(clock.clone()),
            classes,
            offers: watch::Sender::default(),
            engine: DockerRuntime::new(docker.clone(), clock.clone()),
            availability,
            held: watch::Sender::new(held.collect()),
            turns: Mutex::default(),
            claims: Mutex::default(),
            reports_asked: watch::Sender::new(0),
            reports_done: watch::Sender::new(0),
            manifests: Manifests::default(),
            runs: Runs::default(),
            failed_shelters: Mutex::default(),
            takeovers: Takeovers::load(&root),
            own_dirs,
            pauses: Pauses::default(),
            clock: clock.clone(),
            root,
        };
        pause::thaw_leftovers(&volumes.paused_record());
        if let Err(error) = journal::discard_uncommitted(&volumes.journals()) {
            tracing::warn!(%error, "cannot remove an unfinished update of standby copies");
        }
        Some(volumes)
    }

    /// Awaits a call to the engine unless that is down. A hung engine must not hold a volume's turn, or the node's reports.
    async fn ask<T>(&self, call: impl Future<Output = Result<T, Fault>>) -> Result<T, Fault> {
        tokio::select! {
            biased;
            fault = self.availability.clone().down() => Err(fault),
            result = call => result,
        }
    }

    fn paused_record(&self) -> PathBuf {
        self.root.join("paused")
    }

    /// Has a file for each task that is owed the `after` hook of a backup.
    pub(crate) fn owed_hooks(&self) -> PathBuf {
        self.root.join("hooks")
    }

    fn journals(&self) -> PathBuf {
        self.root.join("journals")
    }

    /// Where restic keeps what it would otherwise download for each backup.
    pub(crate) fn restic_cache(&self) -> PathBuf {
        self.root.join("restic-cache")
    }

    fn get(&self, name: &str) -> Option<Held> {
        self.held.borrow().get(name).cloned()
    }

    fn all(&self) -> Vec<Held> {
        self.held.borrow().values().cloned().collect()
    }

    /// Whether the node has no volume.
    pub(crate) fn is_empty(&self) -> bool {
        self.held.borrow().is_empty()
    }

    /// Unmounts the synchronous disks, after the tasks have stopped for a shutdown of the machine.
    pub(crate) async fn unmount_disks(&self) {
        self.disks.unmount_all().await;
    }

    pub(crate) async fn turn(&self, name: &str) -> Turn {
        Arc::new(self.turn_lock(name).lock_owned().await)
    }

    fn try_turn(&self, name: &str) -> Option<Turn> {
        self.turn_lock(name).try_lock_owned().ok().map(Arc::new)
    }

    fn turn_lock(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = lock(&self.turns);
        turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        Arc::clone(turns.entry(name.to_owned()).or_default())
    }

    /// Makes a container's cluster volumes mountable. Needs no manager once the node has them.
    pub(crate) async fn prepare(&self, work: &Work) -> Result<(), Fault> {
        for mount in &work.spec.mounts {
            if let Some(Volume::Named { source, options }) = work.volumes.get(&mount.volume)
                && options.is_managed()
                && work.spec.runtime == RuntimeKind::Docker
            {
                let ready = Box::pin(self.attach(source, &work.unit, options.size, options.per_slot)).await;
                ready.map_err(|fault| Fault {
                    message: format!("volume {}: {fault}", mount.volume),
                    ..fault
                })?;
            }
        }
        Ok(())
    }

    /// The directory for mount points that outlive no container's start.
    pub(crate) fn staging_dir(&self) -> PathBuf {
        self.root.join("staging")
    }

    /// The directory with the data of a volume that [`Self::prepare`] has provided. A volume of the engine is created first.
    pub(crate) async fn data_dir(&self, name: &str) -> Result<PathBuf, Fault> {
        let Some(held) = self.get(name) else { return self.create_plain_volume(name).await };
        held.data_dir().ok_or_else(|| Fault::permanent("a volume with a driver cannot hold project files"))
    }

    /// Returns its directory. A volume that exists stays as it is.
    async fn create_plain_volume(&self, name: &str) -> Result<PathBuf, Fault> {
        let path = self
            .ask(Box::pin(self.engine.create_volume(name, ("local", &BTreeMap::new()), BTreeMap::new())))
            .await?;
        Ok(PathBuf::from(path))
    }

    /// Waits briefly until the leader's order for a volume has been carried out, and has made it what `is_ready` expects.
    async fn wait_for_order(&self, name: &str, is_ready: fn(&NodeVolume) -> bool) {
        let mut changes = self.held.subscribe();
        let has_order =
            |all: &BTreeMap<String, Held>| all.get(name).is_some_and(|held| is_ready(&held.volume));
        let ordered = async { changes.wait_for(has_order).await.is_ok() };
        let _checked_by_the_caller = tokio::time::timeout(ORDER_WAIT, ordered).await;
    }

    async fn attach(&self, name: &str, unit: &Unit, size: u64, exclusive: bool) -> Result<(), Fault> {
        self.wait_for_order(name, NodeVolume::is_writable).await;
        let turn = self.turn(name).await;
        let importing = |_| Fault::unavailable("waiting for its import to finish");
        let _no_import = self.claims(name).try_read_owned().map_err(importing)?;
        let held = self.get(name).filter(|held| held.volume.namespace == unit.namespace.as_str());
        let mut held = held.ok_or_else(|| Fault::unavailable("waiting for it to be created"))?;
        if !held.volume.is_writable() {
            return Err(Fault::unavailable("waiting for this copy to become the volume"));
        }
        let size = size.max(held.volume.size_bytes);
        let outgrown = held.disk().filter(|_| held.created && (1..size).contains(&held.image_bytes));
        let users = if exclusive || outgrown.is_some() {
            self.ask(Box::pin(self.engine.volume_users(name))).await?
        } else {
            Vec::new()
        };
        // The managers may have given up on a task that still runs here, or lost it in a restore.
        let rival = users
            .iter()
            .flatten()
            .find(|other| exclusive && other.job == unit.job && other.task != unit.task);
        if let Some(other) = rival {
            return Err(Fault::unavailable(format!("waiting for task {} to release it", other.task)));
        }
        if let Some(disk) = outgrown {
            if users.is_empty() && blocking(&turn, move || Ok(disk.exists() && disk.grow(size)?)).await? {
                held.image_bytes = size;
            } else {
                tracing::warn!(volume = name, "the volume is in use, and will grow at a later start");
            }
        }
        self.settle(&turn, held).await
    }

    /// Creates or updates a volume as ordered. A failure becomes its status.
    async fn accept(&self, volume: &NodeVolume, created: bool) {
        let turn = self.turn(&volume.engine_name()).await;
        let known = self.get(&volume.engine_name());
        let is_accepted = known.as_ref().is_some_and(|held| volume.accepted_ms > held.volume.accepted_ms);
        // After a user has accepted that a location is gone, it is absent until a task creates it.
        let created = created && known.as_ref().is_none_or(|held| !held.is_location());
        let held = known.unwrap_or_default();
        // Following it could start a task on stale data, or overwrite the newest with that.
        let is_outdated =
            volume.role_changed_ms < held.volume.role_changed_ms && volume.role() != held.volume.role();
        let volume = if is_outdated { held.volume.clone() } else { volume.clone() };
        let mut held = Held {
            volume,
            created: created || held.created,
            dormant: false,
            is_disputed: is_outdated,
            ..held
        };
        if is_accepted {
            let mut accepted = held.clone();
            let accept = move || {
                accepted.accept_content();
                Ok(accepted)
            };
            held = blocking(&turn, accept).await.unwrap_or(held);
        }
        let _reported = self.settle(&turn, held).await;
    }

    /// Provides a volume and publishes the outcome.
    async fn settle(&self, turn: &Turn, mut held: Held) -> Result<(), Fault> {
        let result = Box::pin(self.provide(turn, &mut held)).await;
        if let Err(fault) = &result {
            held.error = fault.to_string();
            // A restarted agent must not report it as intact.
            if held.lost {
                let _found_again_at_worst = self.record(turn, &held).await;
            }
        }
        self.announce(held);
        result
    }

    /// Replaces a volume in memory. Only a change that the leader would see causes a report.
    fn announce(&self, held: Held) {
        let shown = |held: &Held| (held.status(), held.dormant);
        let new = shown(&held);
        self.held.send_if_modified(|all| {
            all.insert(held.volume.engine_name(), held).as_ref().map(shown) != Some(new)
        });
    }

    /// Saves and announces a volume, if it has changed.
    async fn record(&self, turn: &Turn, held: &Held) -> Result<(), Fault> {
        if self.get(&held.volume.engine_name()).as_ref() != Some(held) {
            let saved = held.clone();
            let root = self.root.clone();
            blocking(turn, move || saved.save(&root)).await?;
            self.announce(held.clone());
        }
        Ok(())
    }

    async fn provide(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        if held.is_disputed {
            return Err(Fault::unavailable(OUTDATED_ROLE));
        }
        if let Some(part) = held.volume.disk.clone() {
            Box::pin(self.provide_on_disk(turn, held, &part)).await?;
        } else if held.is_location() {
            Box::pin(self.provide_location(turn, held)).await?;
        } else {
            Box::pin(self.provide_storage(turn, held)).await?;
        }
        if held.volume.copy.is_none() {
            held.set_former(FormerData::Unspecified);
        }
        let name = held.volume.engine_name();
        let is_importing = self.is_importing(&name);
        if let Some(data) = held.data_dir().filter(|_| !is_importing && !held.at_location) {
            let journals = self.journals();
            let examine =
                move || journal::complete(&journals, &name, &data).map(|()| import::is_unfinished(&data));
            if blocking(turn, examine).await? {
                return Err(Fault::unavailable(self.takeovers.why_unfinished(&held.volume)));
            }
        }
        Box::pin(self.examine(turn, held)).await?;
        if held.awaits_location() && held.volume.copy.is_none() {
            Box::pin(self.switch(turn, held)).await?;
            Box::pin(self.examine(turn, held)).await?;
        }
        // The leader knows when it fills a copy.
        let is_importing = is_importing && held.volume.is_writable();
        // This is saved too, because a restarted agent provides only the volumes whose record has an error.
        held.error = if is_importing { IMPORTING.to_owned() } else { String::new() };
        self.record(turn, held).await
    }

    /// Creates or mounts a volume's directory, and its volume in the engine.
    async fn provide_storage(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        if held.driver.is_empty() {
            *held =
                Held { created: held.created, ..self.classes.plan(&held.volume).map_err(Fault::permanent)? };
        }
        if let Some((disk, parent)) = self.classes.dirs_of(held) {
            if !held.created && held.image_bytes > 0 && held.volume.role() == Some(CopyRole::Incoming) {
                self.make_room(parent.path.clone(), held.image_bytes).await;
            }
            let mut provided = held.clone();
            let provide =
                move || provide_disk(&disk, &parent, &mut provided).map(|result| (result, provided));
            let (result, provided) = blocking(turn, provide).await?;
            *held = provided;
            result?;
        }
        self.provide_in_engine(turn, held).await
    }

    async fn provide_in_engine(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        let name = held.volume.engine_name();
        let found = match self.ask(Box::pin(self.engine.find_volume(&name))).await {
            // The data can be read and copied without the engine.
            Err(fault)
                if fault.class == FaultClass::Unavailable && held.created && held.data_dir().is_some() =>
            {
                return Ok(());
            }
            found => found?,
        };
        let mount_point = match found {
            Some(found) => found,
            None if held.created && held.driver == "local" && held.options.is_empty() => {
                return Err(held.lose("Docker's data directory"));
            }
            None => {
                let mut labels = held.volume.labels.clone();
                labels.insert(
                    "quorate.volume".to_owned(),
                    format!("{}/{}", held.volume.namespace, held.volume.name),
                );
                let create = self.engine.create_volume(&name, (&held.driver, &held.options), labels);
                let mount_point = self.ask(Box::pin(create)).await?;
                if held.driver == "local" && !held.options.is_empty() {
                    // Docker 20.10 does not sync this file, and refuses to start if a power cut has left it empty.
                    let options_file = Path::new(&mount_point).with_file_name("opts.json");
                    let _best_effort = blocking(turn, move || File::open(options_file)?.sync_all()).await;
                }
                mount_point
            }
        };
        if held.dir.is_empty() {
            let link = PathBuf::from(&mount_point);
            held.sheltered_path = blocking(turn, move || Ok(shelter::data_behind(&link))).await?;
            held.path = mount_point;
        }
        held.created = true;
        Ok(())
    }

    async fn delete(&self, volume: &NodeVolume) -> Result<(), Fault> {
        let name = volume.engine_name();
        let root = self.root.clone();
        let turn = self.turn(&name).await;
        // An export would miss the erased files, and still look complete.
        if self.has_transfer(&name) {
            return Err(Fault::unavailable("waiting for a file transfer to end"));
        }
        let known = self.get(&name);
        match (&volume.disk, &known) {
            (Some(part), _) => Box::pin(self.release_on_disk(&turn, volume, part)).await?,
            _ if volume.location.is_empty() => Box::pin(self.remove_from_engine(&turn, &name)).await?,
            (None, Some(held)) => Box::pin(self.release_location(&turn, held.clone(), volume)).await?,
            (None, None) => {}
        }
        self.manifests.forget(&name);
        let journals = self.journals();
        let journaled = name.clone();
        blocking(&turn, move || journal::discard(&journals, &journaled)).await?;
        if let Some(held) =
            known.or_else(|| self.classes.plan(volume).ok().filter(|planned| !planned.is_location()))
        {
            let dirs = self.classes.dirs_of(&held);
            let erase = move || {
                // Data on a file system that is absent has not been deleted.
                if let Some((_, parent)) = dirs.filter(|(disk, _)| !disk.0.exists()) {
                    parent.check().map_err(io::Error::other)?;
                }
                held.erase(&root)
            };
            blocking(&turn, erase).await?;
        }
        if self.held.send_if_modified(|all| all.remove(&name).is_some()) {
            tracing::info!(volume = name, "deleted a volume");
        }
        Ok(())
    }
}
