//! Remembers which files were copied into each volume, so that one that a container has deleted stays deleted.
//!
//! The records are kept outside the volumes, where no container sees them.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use bollard::Docker;
use quorate_base::durable;
use quorate_model::Volume;
use tokio::sync::{Mutex, MutexGuard};

use super::fault::is_status;
use crate::work::Work;

const EXTENSION: &str = "json";

/// The checksum of each file that was copied, by its path in the volume. `None` if only the path is known.
pub(super) type Record = BTreeMap<PathBuf, Option<u32>>;

/// The paths that were copied into a volume, by the records in `directory`. Blocks.
pub fn copied_paths(directory: &Path, volume: &str) -> Vec<PathBuf> {
    let stored = std::fs::read(directory.join(format!("{volume}.{EXTENSION}"))).unwrap_or_default();
    serde_json::from_slice::<Record>(&stored).unwrap_or_default().into_keys().collect()
}

/// A file in one of the engine's volumes.
#[derive(Debug)]
pub(super) struct Location {
    pub(super) volume: String,
    pub(super) path: PathBuf,
}

impl Location {
    /// Where a path of the container is stored. `None` unless that is in a named volume.
    pub(super) fn of(work: &Work, target: &Path) -> Option<Self> {
        let around = work.spec.mounts.iter().filter(|mount| target.starts_with(&mount.target));
        let mount = around.max_by_key(|mount| mount.target.len())?;
        let Volume::Named { source, .. } = work.volumes.get(&mount.volume)? else { return None };
        let options = work.spec.options.mount_options.iter().find(|one| one.target == mount.target);
        let suffix = options.map_or("", |options| &options.name_suffix);
        let subpath = options.map_or("", |options| &options.subpath);
        let path = Path::new(subpath).join(target.strip_prefix(&mount.target).ok()?);
        Some(Self { volume: format!("{source}{suffix}"), path })
    }
}

/// The directory with one record for each volume. An agent without a data directory has none.
#[derive(Debug, Default)]
pub(super) struct Records(Mutex<Option<PathBuf>>);

/// Exclusive access to the records, because several containers may fill one volume.
#[derive(Debug)]
pub(super) struct Locked<'a>(MutexGuard<'a, Option<PathBuf>>);

impl Records {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self(Mutex::new(Some(directory)))
    }

    pub(super) async fn lock(&self) -> Locked<'_> {
        Locked(self.0.lock().await)
    }
}

impl Locked<'_> {
    fn file(&self, volume: &str) -> Option<PathBuf> {
        // The engine refuses such a name too, but only later.
        let directory = self.0.as_ref().filter(|_| !volume.contains('/'))?;
        Some(directory.join(format!("{volume}.{EXTENSION}")))
    }

    /// The record of a volume; empty if there is none.
    pub(super) async fn read(&self, volume: &str) -> Record {
        let Some(file) = self.file(volume) else { return Record::new() };
        let parsed = tokio::fs::read(&file).await.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        parsed.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(volume, %error, "cannot read the record of copied files");
            }
            Record::new()
        })
    }

    /// A failure is only logged, so that a full disk keeps no task from starting. The next inspection tries again.
    pub(super) async fn write(&self, volume: &str, record: Record) {
        let Some(file) = self.file(volume) else { return };
        let write = move || {
            file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            durable::replace(&file, &serde_json::to_vec(&record)?)
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::warn!(volume, %error, "cannot write the record of copied files");
        }
    }

    /// Deletes the record of a volume that no longer exists, so that a new one with its name is filled.
    pub(super) async fn forget_if_removed(&self, engine: &Docker, volume: &str) {
        let Some(file) = self.file(volume).filter(|file| file.exists()) else { return };
        let is_removed = engine.inspect_volume(volume).await.is_err_and(|error| is_status(&error, 404));
        if is_removed && let Err(error) = tokio::fs::remove_file(file).await {
            tracing::warn!(volume, %error, "cannot delete the record of copied files");
        }
    }

    /// Deletes the records of all volumes that no longer exist.
    pub(super) async fn forget_removed(&self, engine: &Docker) {
        let Some(entries) = self.0.as_ref().and_then(|directory| std::fs::read_dir(directory).ok()) else {
            return;
        };
        for file in entries.flatten().map(|entry| entry.path()) {
            if let Some(volume) = file.file_stem().and_then(|stem| stem.to_str()) {
                self.forget_if_removed(engine, volume).await;
            }
        }
    }
}
