//! The files through which the agent, the daemon and the watchdogs share leases.
//!
//! They are in memory, so a slow or full disk ends no lease, and a reboot ends all.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::fencing::InstanceLease;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const ROOT: &str = "/run/quorate-fencing";
/// The agent writes the file of this name, and for each task one with this extension.
const GRANTED: &str = "granted";
/// The same for the daemon.
const CONFIRMED: &str = "confirmed";
/// Until when the agent counts as having a leader.
const LEADER: &str = "leader";
/// The last `Heard.incomplete_sources`.
const INCOMPLETE_SOURCES: &str = "incomplete-sources";
/// The nodes to which a synchronous standby of this one is connected.
const CONNECTED_SOURCES: &str = "connected-sources";

/// A node's fenced tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leases {
    /// The cluster's node lease.
    pub node_lease: Duration,
    /// By task ID, from the assignment until the task has ended and stopped.
    pub tasks: BTreeMap<u64, Instance>,
}

/// A fenced task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// `NAMESPACE/JOB/SLOT`, which it shares with its successors.
    pub slot: String,
    /// Its overlay address.
    pub address: Option<Ipv4Addr>,
    /// The time from a lapse to SIGKILL.
    pub grace: Duration,
    /// The containers that were running when they were last seen.
    pub running: BTreeSet<String>,
    /// Its moments are uptimes.
    #[serde(with = "Grant")]
    pub lease: InstanceLease,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "InstanceLease")]
struct Grant {
    granted: Duration,
    successors: Option<BTreeSet<u32>>,
    #[serde(skip)]
    confirmed: BTreeMap<u32, Duration>,
    #[serde(default)]
    is_brief: bool,
}

type Confirmations = BTreeMap<u64, BTreeMap<u32, Duration>>;

/// The files of one node.
#[derive(Debug, Clone)]
pub struct Store {
    dir: PathBuf,
    pub(super) daemon_dir: PathBuf,
}

impl Store {
    /// That of the node whose daemon has this directory, which need not exist.
    #[must_use]
    pub fn of(daemon_dir: &Path) -> Self {
        Self::below(Path::new(ROOT), daemon_dir)
    }

    /// The same, in another place than `/run`.
    #[must_use]
    pub fn below(root: &Path, daemon_dir: &Path) -> Self {
        let agent_dir = daemon_dir.parent().unwrap_or(daemon_dir);
        let agent_dir = agent_dir.canonicalize().unwrap_or_else(|_| agent_dir.to_owned());
        let identity = [agent_dir.as_os_str().as_bytes(), super::boot_id().as_bytes()].concat();
        let dir = root.join(format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&identity)));
        Self { dir, daemon_dir: daemon_dir.to_owned() }
    }

    /// The published leases, with their confirmations.
    ///
    /// # Errors
    /// They cannot be read, which does not mean that there are none.
    pub fn leases(&self) -> io::Result<Leases> {
        let mut leases = self.read(GRANTED)?;
        self.add_confirmations(&mut leases);
        Ok(leases)
    }

    /// Adds what the daemon has obtained.
    pub fn add_confirmations(&self, leases: &mut Leases) {
        if leases.tasks.is_empty() {
            return;
        }
        for (task, confirmed) in self.read::<Confirmations>(CONFIRMED).unwrap_or_default() {
            if let Some(instance) = leases.tasks.get_mut(&task) {
                instance.lease.confirmed = confirmed;
            }
        }
    }

    /// Publishes the agent's leases.
    ///
    /// # Errors
    /// They were withdrawn instead, because outdated ones would stop tasks that have a lease.
    pub fn publish(&self, leases: &Leases) -> io::Result<()> {
        let write_limits = |(task, instance): (&u64, &Instance)| self.write_limit(*task, GRANTED, instance);
        let written =
            self.write(GRANTED, leases).and_then(|()| leases.tasks.iter().try_for_each(write_limits));
        written.inspect_err(|_| self.remove_where(|name| name.ends_with(GRANTED)))
    }

    /// Publishes the confirmations after that of `task` has changed.
    pub(super) fn publish_confirmed(&self, leases: &Leases, task: u64) -> io::Result<()> {
        let all = leases.tasks.iter().map(|(task, instance)| (*task, instance.lease.confirmed.clone()));
        self.write(CONFIRMED, &all.collect::<Confirmations>())?;
        // This file outlives the task's present successors, so it never says that there is no limit.
        let limited = leases.tasks.get(&task).filter(|instance| instance.lease.deadline().is_some());
        limited.map_or(Ok(()), |instance| self.write_limit(task, CONFIRMED, instance))
    }

    /// Writes the second of uptime at which the task's watchdogs kill it: the first one after its grace period.
    fn write_limit(&self, task: u64, extension: &str, instance: &Instance) -> io::Result<()> {
        let limit = instance.lease.deadline().map(|at| at.saturating_add(instance.grace).as_secs() + 1);
        self.write(&format!("{task}.{extension}"), &limit.unwrap_or(i32::MAX as u64))
    }

    /// The path that a task's files have without their extensions.
    #[must_use]
    pub fn stem(&self, task: u64) -> PathBuf {
        self.dir.join(task.to_string())
    }

    /// Removes a task's files, which ends its watchdogs.
    pub fn forget(&self, task: u64) {
        self.remove_where(|name| name.starts_with(&format!("{task}.")));
    }

    /// Tells the daemon, if there is one, that the agent has just heard a leader.
    pub fn set_leader_until(&self, until: Duration) {
        if self.daemon_dir.exists() && self.write(LEADER, &until).is_err() {
            self.remove_where(|name| name == LEADER);
        }
    }

    /// Publishes the down nodes of whose data this node has only incomplete copies.
    pub fn set_incomplete_sources(&self, nodes: &[u32]) {
        self.set_sources(INCOMPLETE_SOURCES, nodes);
    }

    /// Publishes the nodes whose writes a synchronous standby of this one receives.
    pub fn set_connected_sources(&self, nodes: &[u32]) {
        self.set_sources(CONNECTED_SOURCES, nodes);
    }

    fn set_sources(&self, file: &str, nodes: &[u32]) {
        if self.read::<Vec<u32>>(file).unwrap_or_default() != nodes && self.write(file, &nodes).is_err() {
            // An outdated list would hold up a failover.
            self.remove_where(|name| name == file);
        }
    }

    pub(super) fn incomplete_sources(&self) -> Vec<u32> {
        self.read(INCOMPLETE_SOURCES).unwrap_or_default()
    }

    pub(super) fn connected_sources(&self) -> Vec<u32> {
        self.read(CONNECTED_SOURCES).unwrap_or_default()
    }

    /// Whether the agent has heard a leader lately. `None` if it has not said.
    pub(crate) fn has_leader(&self) -> Option<bool> {
        Some(super::uptime()? < self.read::<Option<Duration>>(LEADER).ok()??)
    }

    pub(super) fn read<T: DeserializeOwned + Default>(&self, name: &str) -> io::Result<T> {
        read_json(&self.dir.join(name))
    }

    pub(super) fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let temporary = self.dir.join(format!("{name}.{}.tmp", std::process::id()));
        fs::write(&temporary, serde_json::to_string(value)? + "\n")?;
        fs::rename(temporary, self.dir.join(name))
    }

    pub(super) fn remove_where(&self, is_unwanted: impl Fn(&str) -> bool) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            if entry.file_name().to_str().is_some_and(&is_unwanted) {
                let _absent = fs::remove_file(entry.path());
            }
        }
    }
}

/// A missing file has the default value.
pub(super) fn read_json<T: DeserializeOwned + Default>(path: &Path) -> io::Result<T> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}
