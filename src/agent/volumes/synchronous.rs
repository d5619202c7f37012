//! The synchronous disks of this node: DRBD devices on sparse files (ADR 0079).
//!
//! `quorate_model::disk` decides what happens to each. A process that writes a suspended device cannot even be killed, and
//! would keep the next agent from starting. So only child processes touch the devices here, and no lock is shared with the
//! rest of the volumes.

mod catch_up;
mod config;
mod device;
mod extents;
mod files;
mod firewall;
mod images;
mod kernel;
mod metadata;
mod room;
mod sentry;
mod support;
mod tools;
mod users;
mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_base::{Backoff, Clock, Rng};
use quorate_model::volume::{MAX_ID, check_name};
use quorate_network::fencing::Store;
use quorate_runtime::{Fault, within};
use quorate_wire::agent::{DiskOrder, DiskRole, DiskStatus, SyncDisksRequest, SyncDisksResponse};
use tokio::sync::{Semaphore, watch};

pub(super) use self::device::shut_down;
use self::files::Files;
use self::sentry::Sentry;
pub use self::support::{sync_hazard, sync_obstacle};
pub(super) use self::tools::run;
pub(super) use self::users::is_bound_at;
use self::worker::Worker;
use super::class_dir::ClassDir;
use super::headroom;
use crate::leader::storage::StorageClient;

/// The delays after failed calls. Suspended writes wait for the next one.
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_millis(400));
/// The same for a node without disks.
const IDLE_RETRY: Duration = Duration::from_secs(3);
/// How often the node looks whether it could take a disk.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// A node with less free space takes no new disk.
const MIN_FREE_BYTES: u64 = 1 << 30;
/// How long a volume waits for its disk in one attempt.
const WAIT: Duration = Duration::from_secs(10);
/// How long a disk may take to grow for a restore.
const GROWTH_WAIT: Duration = Duration::from_secs(60);
/// How long each attempt to unmount may delay the shutdown of the machine.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(10);

/// What the node is to do with its disks.
#[derive(Debug, Clone, Default, PartialEq)]
struct Wishes {
    orders: BTreeMap<String, DiskOrder>,
    delete: BTreeSet<String>,
    /// The free bytes that a restore needs on a disk.
    reserved_bytes: BTreeMap<String, u64>,
    shutdown: Option<Shutdown>,
}

/// How far the shutdown of the machine has come. A disk that is mounted when the network stops would hang it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    Unmount,
    /// Unmounting has failed, probably because writes are suspended.
    Abort,
}

/// What the volumes on a disk need to know of it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Condition {
    /// The directory with its files.
    pub(super) directory: PathBuf,
    /// Unspecified until the leader has said.
    pub(super) role: DiskRole,
    pub(super) exists: bool,
    /// Whether it is mounted, and writes do not wait.
    pub(super) is_serving: bool,
    /// Whether the file system below it has refused a write, and has not been found usable since.
    pub(super) has_failed: bool,
    /// Whether it is a primary whose files are gone.
    pub(super) is_lost: bool,
    pub(super) is_being_deleted: bool,
    is_attached: bool,
    /// The room that its files have reserved, and do not take on this machine yet.
    promised_bytes: u64,
    /// The node whose writes it receives.
    source: Option<u32>,
    /// `None` without an order.
    status: Option<DiskStatus>,
}

impl Condition {
    /// Why it has not followed its order for a while.
    pub(super) fn error(&self) -> Option<&str> {
        self.status.as_ref().map(|status| status.error.as_str()).filter(|error| !error.is_empty())
    }

    pub(super) fn mount_point(&self) -> PathBuf {
        Files::mount_point_in(&self.directory)
    }
}

/// The disks of a node.
#[derive(Debug)]
pub(super) struct Disks {
    /// The directories of the storage classes, by name.
    classes: BTreeMap<String, ClassDir>,
    /// That of the default class.
    root: ClassDir,
    wishes: watch::Sender<Wishes>,
    conditions: watch::Sender<BTreeMap<String, Condition>>,
    /// The deletions that are complete.
    deleted: watch::Sender<BTreeSet<String>>,
    sentry: Sentry,
    /// Routine comparisons take turns.
    comparing: Semaphore,
    clock: Clock,
}

impl Disks {
    pub(super) fn new(root: ClassDir, classes: BTreeMap<String, ClassDir>, clock: Clock) -> Self {
        Self {
            classes,
            root,
            wishes: watch::Sender::default(),
            conditions: watch::Sender::default(),
            deleted: watch::Sender::default(),
            sentry: Sentry::default(),
            comparing: Semaphore::new(1),
            clock,
        }
    }

    pub(super) fn condition(&self, id: &str) -> Option<Condition> {
        self.conditions.borrow().get(id).cloned()
    }

    /// Waits briefly for a condition that `is_ready` accepts.
    pub(super) async fn wait_for(
        &self,
        id: &str,
        is_ready: fn(&Condition) -> bool,
    ) -> Result<Condition, Fault> {
        let mut changes = self.conditions.subscribe();
        let has_outcome = |one: &Condition| is_ready(one) || one.is_lost;
        let decided = async { changes.wait_for(|all| all.get(id).is_some_and(has_outcome)).await.is_ok() };
        within(&self.clock, WAIT, decided).await;
        let condition = self.condition(id).unwrap_or_default();
        if is_ready(&condition) {
            return Ok(condition);
        }
        let why = condition.error().map(|error| format!(": {error}")).unwrap_or_default();
        Err(Fault::unavailable(format!("waiting for its synchronous disk to be mounted{why}")))
    }

    /// Has a disk grow until `bytes` are free, if it can. Whoever writes them reports that they do not fit.
    pub(super) async fn reserve(&self, id: &str, bytes: u64) {
        let Some(mount_point) = self.condition(id).map(|condition| condition.mount_point()) else { return };
        self.wishes.send_modify(|wishes| wishes.reserved_bytes.extend([(id.to_owned(), bytes)]));
        let grown = async {
            while headroom::space(&mount_point).is_ok_and(|(free_bytes, _)| free_bytes < bytes) {
                self.clock.sleep(sentry::POLL).await;
            }
        };
        within(&self.clock, GROWTH_WAIT, grown).await;
        self.wishes.send_if_modified(|wishes| wishes.reserved_bytes.remove(id).is_some());
    }

    /// Takes all disks from the kernel, after the tasks have stopped for a shutdown of the machine. Those that are stopped
    /// cleanly need no comparison afterwards.
    pub(super) async fn unmount_all(&self) {
        let mut changes = self.conditions.subscribe();
        for stage in [Shutdown::Unmount, Shutdown::Abort] {
            self.wishes.send_modify(|wishes| wishes.shutdown = Some(stage));
            let unmounted =
                async { changes.wait_for(|all| all.values().all(|one| !one.is_attached)).await.is_ok() };
            if within(&self.clock, SHUTDOWN_WAIT, unmounted).await.is_some() {
                return;
            }
        }
        tracing::warn!("a synchronous disk is still in use, and may delay the shutdown");
    }

    /// Runs until cancelled. The node's fences are published in `store`.
    pub(super) async fn run(&self, client: &StorageClient, store: Option<Store>, rng: Rng) {
        tokio::join!(
            Box::pin(self.work()),
            Box::pin(self.sentry.run(&self.clock)),
            Box::pin(self.report(client, store.is_some(), rng)),
            Box::pin(self.publish_sources(store))
        );
    }

    fn class_dirs(&self) -> impl Iterator<Item = &ClassDir> {
        self.classes.values().chain([&self.root])
    }

    /// A disk stays where it was made, even if its class has moved or gone since.
    fn locate(&self, id: &str, class: &str) -> (Files, ClassDir) {
        let files_in = |parent: &ClassDir| Files::new(&parent.path, id);
        let found = self.class_dirs().find(|parent| files_in(parent).directory().exists());
        let parent = found.or(self.classes.get(class)).unwrap_or(&self.root);
        (files_in(parent), parent.clone())
    }

    /// Keeps a worker for each disk that is ordered, or that an earlier agent has left running.
    async fn work(&self) {
        let is_own = |id: &String| self.locate(id, "").0.directory().exists();
        let mut wanted: BTreeSet<String> = config::running_disks().into_iter().filter(is_own).collect();
        let mut wishes = self.wishes.subscribe();
        let mut running = BTreeSet::new();
        let mut workers = FuturesUnordered::new();
        loop {
            {
                let wishes = wishes.borrow_and_update();
                wanted.extend(wishes.orders.keys().cloned());
                wanted.extend(wishes.delete.difference(&self.deleted.borrow()).cloned());
            }
            for id in std::mem::take(&mut wanted).into_iter().filter(|id| running.insert(id.clone())) {
                workers.push(Box::pin(Worker::new(self, id).run()));
            }
            tokio::select! {
                _ = wishes.changed() => {}
                Some(id) = workers.next() => running.retain(|other| *other != id),
            }
        }
    }

    async fn publish_sources(&self, store: Option<Store>) {
        let Some(store) = store else { return };
        let mut changes = self.conditions.subscribe();
        loop {
            let sources: BTreeSet<u32> =
                changes.borrow_and_update().values().filter_map(|one| one.source).collect();
            store.set_connected_sources(&Vec::from_iter(sources));
            let _never_closed = changes.changed().await;
        }
    }

    /// Why the node can take no new disk. Empty if it can.
    async fn obstacle(&self, has_daemon: bool) -> String {
        let lacks_daemon =
            || (!has_daemon).then(|| "its agent runs no network daemon: run it as a service".to_owned());
        let why = sync_obstacle().await.or_else(lacks_daemon).or_else(|| lack_of_space(&self.root.path));
        why.unwrap_or_default()
    }

    async fn report(&self, client: &StorageClient, has_daemon: bool, rng: Rng) {
        let obstacle = watch::Sender::new(self.obstacle(has_daemon).await);
        let probe = async {
            loop {
                self.clock.sleep(PROBE_INTERVAL).await;
                let found = self.obstacle(has_daemon).await;
                obstacle.send_if_modified(|known| std::mem::replace(known, found.clone()) != found);
            }
        };
        tokio::join!(probe, self.exchange(client, obstacle.subscribe(), rng));
    }

    async fn exchange(&self, client: &StorageClient, mut obstacle: watch::Receiver<String>, rng: Rng) {
        let mut conditions = self.conditions.subscribe();
        let mut deleted = self.deleted.subscribe();
        let mut delays = RETRY.delays(rng);
        let mut known_hash = 0;
        loop {
            let request = SyncDisksRequest {
                node: client.node.clone(),
                agent_id: client.agent_id.clone(),
                obstacle: obstacle.borrow_and_update().clone(),
                disks: conditions.borrow_and_update().values().filter_map(|one| one.status.clone()).collect(),
                deleted: deleted.borrow_and_update().iter().cloned().collect(),
                known_hash,
            };
            let call = client.call(|mut rpc| Box::pin(async move { rpc.sync_disks(request).await }));
            let response = tokio::select! {
                response = call => response,
                _ = conditions.changed() => continue,
                _ = deleted.changed() => continue,
                _ = obstacle.changed() => continue,
            };
            match response {
                Ok(response) => {
                    known_hash = response.orders_hash;
                    self.follow(response);
                    delays.reset();
                }
                Err(status) => {
                    tracing::debug!(error = status.message(), "cannot report the node's synchronous disks");
                    let is_idle = self.conditions.borrow().is_empty();
                    self.clock.sleep(if is_idle { IDLE_RETRY } else { delays.next_delay() }).await;
                }
            }
        }
    }

    fn follow(&self, response: SyncDisksResponse) {
        let orders = response.keep.into_iter().map(|order| (order.id.clone(), order));
        let orders: BTreeMap<_, _> = orders.filter(|(id, _)| is_file_name(id)).collect();
        let delete: BTreeSet<_> = response.delete.into_iter().filter(|id| is_file_name(id)).collect();
        self.deleted.send_if_modified(|done| done.extract_if(.., |id| !delete.contains(id)).count() > 0);
        self.wishes.send_if_modified(|wishes| {
            let is_changed = wishes.orders != orders || wishes.delete != delete;
            wishes.orders = orders;
            wishes.delete = delete;
            is_changed
        });
    }

    /// What the other disks in the same directory have promised to their files.
    fn promised_beside(&self, files: &Files) -> u64 {
        let own = files.directory();
        let is_neighbour =
            |other: &&Condition| other.directory != own && other.directory.parent() == own.parent();
        self.conditions.borrow().values().filter(is_neighbour).map(|other| other.promised_bytes).sum()
    }

    fn announce(&self, id: &str, condition: Condition) {
        self.conditions
            .send_if_modified(|all| all.insert(id.to_owned(), condition.clone()) != Some(condition));
    }
}

/// Whether a name from the cluster's state can be part of a path and of a configuration file.
pub(super) fn is_file_name(name: &str) -> bool {
    check_name("name", name, MAX_ID).is_ok()
}

fn lack_of_space(directory: &Path) -> Option<String> {
    let (free_bytes, _) = directory.ancestors().find_map(|existing| headroom::space(existing).ok())?;
    (free_bytes < MIN_FREE_BYTES)
        .then(|| format!("less than 1GiB is free in {}: free some space", directory.display()))
}
