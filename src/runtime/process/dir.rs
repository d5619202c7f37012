//! The state directory of a process task.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::fcntl::OFlag;
use quorate_model::{Epoch, Invalid, JobVersion, Name, Slot, StopPolicy, TaskId};
use serde::{Deserialize, Serialize};

use super::cannot;
use crate::fault::Fault;
use crate::shim::{ALIVE, RUN, Run, State};
use crate::unit::{Owner, Unit};

/// The identity file.
const UNIT: &str = "unit.json";

/// The root of all task directories.
#[derive(Debug)]
pub(super) struct TaskDirs {
    root: PathBuf,
}

/// The directory of one process.
#[derive(Debug)]
pub(super) struct TaskDir {
    path: PathBuf,
}

/// The contents of [`UNIT`].
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    cluster: String,
    node: String,
    epoch: u64,
    task: u64,
    container: String,
    namespace: String,
    job: String,
    version: u32,
    slot: u32,
    stop_signal: String,
    stop_grace_ms: u64,
}

impl Stored {
    fn new(unit: &Unit, stop: &StopPolicy) -> Self {
        Self {
            cluster: unit.owner.cluster.to_string(),
            node: unit.owner.node.to_string(),
            epoch: unit.epoch.0,
            task: unit.task.0,
            container: unit.container.to_string(),
            namespace: unit.namespace.to_string(),
            job: unit.job.to_string(),
            version: unit.version.0,
            slot: unit.slot.0,
            stop_signal: stop.signal.clone(),
            stop_grace_ms: u64::try_from(stop.grace.as_millis()).unwrap_or(u64::MAX),
        }
    }

    fn unit(&self) -> Result<Unit, Invalid> {
        let owner = Owner { cluster: Arc::from(&*self.cluster), node: Name::parse("node", &self.node)? };
        Ok(Unit {
            owner,
            epoch: Epoch(self.epoch),
            task: TaskId(self.task),
            container: Name::parse("container", &self.container)?,
            namespace: Name::parse("namespace", &self.namespace)?,
            job: Name::parse("job", &self.job)?,
            version: JobVersion(self.version),
            slot: Slot(self.slot),
        })
    }
}

impl TaskDirs {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root: std::path::absolute(&root).unwrap_or(root) }
    }

    pub(super) fn of(&self, unit: &Unit) -> TaskDir {
        TaskDir { path: self.root.join(unit.task.to_string()).join(unit.container.as_str()) }
    }

    /// Lists the units that have a directory.
    pub(super) fn all(&self) -> Result<Vec<Unit>, Fault> {
        let mut all = Vec::new();
        for task in subdirs(&self.root)? {
            for path in subdirs(&task)? {
                all.extend(TaskDir { path }.unit()?);
            }
        }
        all.sort();
        Ok(all)
    }
}

fn subdirs(path: &Path) -> Result<Vec<PathBuf>, Fault> {
    let read = || -> io::Result<Vec<PathBuf>> {
        let mut dirs = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                dirs.push(entry.path());
            }
        }
        Ok(dirs)
    };
    match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other.map_err(|error| cannot("read", path, &error)),
    }
}

impl TaskDir {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The only part of the directory that belongs to the task itself.
    pub(super) fn home(&self) -> PathBuf {
        self.path.join("work")
    }

    fn stored(&self) -> Result<Option<Stored>, Fault> {
        let path = self.path.join(UNIT);
        match fs::read(&path) {
            // An unparsable file was torn during creation, before anything ran. Treat it as missing.
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(cannot("read", &path, &error)),
        }
    }

    /// The unit that owns the directory, if it exists.
    pub(super) fn unit(&self) -> Result<Option<Unit>, Fault> {
        Ok(self.stored()?.and_then(|stored| stored.unit().ok()))
    }

    /// The stop signal and grace period recorded at creation.
    pub(super) fn stop(&self) -> Result<(String, Duration), Fault> {
        let default = StopPolicy::default();
        Ok(self.stored()?.map_or((default.signal, default.grace), |stored| {
            (stored.stop_signal, Duration::from_millis(stored.stop_grace_ms))
        }))
    }

    pub(super) fn create(&self, unit: &Unit, stop: &StopPolicy, run: &Run) -> Result<(), Fault> {
        let write = || -> io::Result<()> {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(self.home())?;
            if let Some((uid, gid)) = run.user {
                chown(self.home(), Some(uid), Some(gid))?;
            }
            fs::write(self.path.join(RUN), serde_json::to_vec(run)?)?;
            // Write this last: it marks the directory as complete.
            fs::write(self.path.join(UNIT), serde_json::to_vec(&Stored::new(unit, stop))?)
        };
        write().map_err(|error| cannot("create", &self.path, &error))
    }

    /// The state that the shim last recorded.
    pub(super) fn state(&self) -> Result<Option<State>, Fault> {
        State::read(&self.path).map_err(|error| cannot("read", &self.path, &error))
    }

    /// The recorded command, if any.
    pub(super) fn run(&self) -> Result<Option<Run>, Fault> {
        let path = self.path.join(RUN);
        match fs::read(&path) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(cannot("read", &path, &error)),
        }
    }

    /// Whether a shim holds it.
    pub(super) fn shim_is_alive(&self) -> Result<bool, Fault> {
        let path = self.path.join(ALIVE);
        let open = fs::OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path);
        // End of file means that the pipe has no writer.
        match open.and_then(|mut pipe| pipe.read(&mut [0])) {
            Ok(_) => Ok(false),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(cannot("read", &path, &error)),
        }
    }

    /// Removes the directory, including the logs.
    pub(super) fn remove(&self) -> Result<(), Fault> {
        // The task's files go first: without the identity file, nobody would retry.
        match remove_tree(&self.home()).and_then(|()| remove_tree(&self.path)) {
            Err(error) => Err(cannot("remove", &self.path, &error)),
            Ok(()) => {
                if let Some(task) = self.path.parent() {
                    // Fails while the task has another container.
                    let _ = fs::remove_dir(task);
                }
                Ok(())
            }
        }
    }
}

/// Also removes the read-only directories that build tools create.
fn remove_tree(root: &Path) -> io::Result<()> {
    match fs::remove_dir_all(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error)
            if error.kind() == io::ErrorKind::PermissionDenied && !nix::unistd::geteuid().is_root() =>
        {
            let mut pending = vec![root.to_owned()];
            while let Some(dir) = pending.pop() {
                fs::set_permissions(&dir, fs::Permissions::from_mode(0o700))?;
                pending.extend(subdirs(&dir).unwrap_or_default());
            }
            fs::remove_dir_all(root)
        }
        other => other,
    }
}
