//! The local copy from which a backup is made.
//!
//! restic reads only this copy. A task is therefore never paused while the target is slow, and cannot lead restic to the
//! node's own files by swapping a directory for a link.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_archive::mirror::{LargeFile, Manifest, OpenFiles, Output};
use quorate_base::durable::error_text;
use quorate_model::volume::{MAX_ID, check_name};
use quorate_wire::agent::BackupSave;
use quorate_wire::status::{ApiError, Reason};

use super::disk::private_dir;
use super::headroom::{self, Headroom};
use super::mirror::{Check, Purpose, Trees, failure, require_room};
use super::pause::Source;
use super::{Opened, Volumes, delivery_record};

const DIRECTORY: &str = "quorate-backup";
const LOCK: &str = "quorate-restic.lock";
/// How long the restic of an interrupted order may take to exit.
const LOCK_WAIT: Duration = Duration::from_secs(15);
const LOCK_POLL: Duration = Duration::from_millis(100);

/// Waits until no restic works on a volume, not even one that an earlier agent has started.
pub(super) async fn lock_out_restic(outer_dir: &Path) -> Result<File, ApiError> {
    private_dir(outer_dir).map_err(failure)?;
    let file = File::create(outer_dir.join(LOCK)).map_err(failure)?;
    let locked = async {
        loop {
            match file.try_lock() {
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_POLL).await,
                result => return result.map_err(failure),
            }
        }
    };
    let busy = |_| {
        ApiError::new(Reason::WrongState, "an earlier backup or restore of this volume has not ended yet")
    };
    tokio::time::timeout(LOCK_WAIT, locked).await.map_err(busy)??;
    Ok(file)
}

/// The volumes of a backup, and their copies. Every method but `open` and `discard` blocks.
pub(crate) struct Staging {
    directory: PathBuf,
    /// The entries of `directory` with the volumes, in their order.
    names: Vec<String>,
    /// Its entries with delivery records.
    records: Vec<String>,
    sources: Trees,
    copies: Trees,
    /// What the first pass has to copy. `None` before that.
    expected_bytes: Option<u64>,
    /// Whether the copy is worth keeping for the next backup.
    is_kept: bool,
    keeps_when_sealed: bool,
    progress: Box<dyn Fn(u64, u64) + Send>,
    lock: File,
    volumes: Vec<Opened>,
}

/// A staging copy that is ready for restic.
pub(crate) struct Sealed {
    pub(crate) directory: PathBuf,
    /// The entries of `directory` that make the snapshot.
    pub(crate) names: Vec<String>,
    /// Keeps the next backup from changing them.
    pub(crate) lock: File,
}

impl Staging {
    /// `progress` gets the bytes that a pass has read, and an estimate of their total.
    pub(crate) async fn open(
        volumes: &Volumes,
        save: &BackupSave,
        progress: impl Fn(u64, u64) + Send + 'static,
    ) -> Result<Self, ApiError> {
        let mut opened = Vec::new();
        for volume in &save.volumes {
            check_name("directory", &volume.directory, MAX_ID).map_err(failure)?;
            opened.push(Box::pin(volumes.open_as_source(&volume.engine_name)).await?);
        }
        let (first, outer_dir) =
            save.volumes.first().zip(opened.first()).ok_or_else(|| failure("no volume"))?;
        let outer_dir = outer_dir.outer_dir.clone();
        let lock = lock_out_restic(&outer_dir).await?;
        let directory = outer_dir.join(DIRECTORY);
        let sources = opened.iter().map(|volume| volume.data.clone()).collect();
        let copies = save.volumes.iter().map(|volume| directory.join(&volume.directory)).collect();
        Ok(Self {
            sources: Trees::new(volumes, &first.engine_name, Purpose::Backup, sources),
            copies: Trees::new(volumes, &first.engine_name, Purpose::Staging, copies),
            is_kept: save.keep_staging && directory.exists(),
            directory,
            names: save.volumes.iter().map(|volume| volume.directory.clone()).collect(),
            records: Vec::new(),
            expected_bytes: None,
            keeps_when_sealed: save.keep_staging,
            progress: Box::new(progress),
            lock,
            volumes: opened,
        })
    }

    /// Deletes the staging copy that lies beside a volume.
    pub(crate) async fn discard(volumes: &Volumes, name: &str) -> Result<(), ApiError> {
        let volume = Box::pin(volumes.open_for_copy(name)).await?;
        let lock = lock_out_restic(&volume.outer_dir).await?;
        let removal = tokio::task::spawn_blocking(move || {
            let _lock = lock;
            remove(&volume.outer_dir.join(DIRECTORY))
        });
        removal.await.map_err(failure)?.map_err(failure)
    }

    /// Compares what is left of the last backup with the volumes, and returns the bytes that it lacks.
    fn prepare(&mut self, check: Check<'_>) -> Result<u64, ApiError> {
        private_dir(&self.directory).map_err(failure)?;
        for entry in fs::read_dir(&self.directory).map_err(failure)? {
            let path = entry.map_err(failure)?.path();
            if self.copies.indices().all(|index| self.copies.path(index) != path) {
                remove(&path).map_err(failure)?;
            }
        }
        self.copies.indices().try_for_each(|index| private_dir(self.copies.path(index))).map_err(failure)?;
        self.copies.describe(check)?;
        let mut missing_bytes = 0;
        for index in self.sources.indices() {
            let Some(copy) = self.copies.manifest(index) else { continue };
            if self.sources.digest(index) != Some(copy.digest()) {
                missing_bytes += self.sources.disk_usage(index)?.saturating_sub(copy.data_bytes());
                let theirs = copy.copy_to(self.sources.scratch_file()?).map_err(failure)?;
                self.sources.start_from(index, theirs);
            }
        }
        require_room(&self.directory, missing_bytes, "the staging copy of the backup")?;
        Ok(missing_bytes)
    }

    /// Copies while containers may write.
    pub(crate) fn copy_live(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        let total = match self.expected_bytes {
            Some(_) => 0,
            None => self.prepare(check)?,
        };
        self.expected_bytes = Some(total);
        self.sources.sync()?;
        self.copy(check, total)
    }

    /// The copy that [`Self::copy_live`] has made, which shows no single moment, and the bytes of its data.
    pub(crate) fn preview(&mut self, _check: Check<'_>) -> Result<(Sealed, u64), ApiError> {
        let manifests = self.sources.indices().filter_map(|index| self.sources.manifest(index));
        Ok((self.contents()?, manifests.map(Manifest::data_bytes).sum()))
    }

    fn contents(&self) -> Result<Sealed, ApiError> {
        Ok(Sealed {
            directory: self.directory.clone(),
            names: self.names.iter().chain(&self.records).cloned().collect(),
            lock: self.lock.try_clone().map_err(failure)?,
        })
    }

    fn copy(&mut self, check: Check<'_>, total: u64) -> Result<(), ApiError> {
        let mut headroom = Headroom::new(Some(self.directory.clone()));
        let mut read = 0;
        let mut is_full = false;
        let mut progress = |bytes: u64| {
            if bytes > 0 {
                read += bytes;
                (self.progress)(read, total);
            }
            check()?;
            headroom.take(bytes as usize).inspect_err(|_| is_full = true)
        };
        let copied = self.sources.indices().try_for_each(|index| {
            self.sources.pass(index, Output::Tree(&self.copies.root(index)?), &mut progress)
        });
        // The node needs the space more.
        self.is_kept &= !is_full;
        copied
    }

    /// Reads the copy back.
    pub(crate) fn seal(&mut self, check: Check<'_>) -> Result<Sealed, ApiError> {
        self.copies.describe(check)?;
        if self.sources.indices().any(|index| self.sources.digest(index) != self.copies.digest(index)) {
            let directory = self.directory.display();
            return Err(failure(format_args!(
                "the staging copy in {directory} differs from what was written there"
            )));
        }
        self.is_kept = self.keeps_when_sealed;
        if self.is_kept {
            self.sources.keep();
            self.copies.keep();
        }
        self.contents()
    }
}

impl Source for Staging {
    fn volumes(&self) -> &[Opened] {
        &self.volumes
    }

    fn capture(
        &mut self,
        check: Check<'_>,
        open_files: OpenFiles<'_>,
        largest_read: &mut Option<LargeFile>,
    ) -> Result<(), ApiError> {
        self.sources.capture(check, open_files, largest_read)?;
        // Nothing is delivered during the pause, so the records match the data.
        for (volume, name) in self.volumes.iter().zip(&self.names) {
            let name = delivery_record::name_in_backup(name);
            let may_have_record = volume.delivery_records().is_some();
            if may_have_record
                && delivery_record::stage(&volume.data, &self.directory.join(&name)).map_err(failure)?
            {
                self.records.push(name);
            }
        }
        Ok(())
    }

    fn copy_captured(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.copy(check, 0)
    }
}

impl Volumes {
    /// Deletes idle staging copies until `directory` has room for `bytes`. They only make the next backup faster.
    pub(super) async fn make_room(&self, directory: PathBuf, bytes: u64) {
        let outer_dirs: Vec<PathBuf> =
            self.all().iter().filter_map(|held| held.outer_dir(&self.root)).collect();
        let _the_caller_checks_the_room =
            tokio::task::spawn_blocking(move || give_way(&outer_dirs, &directory, bytes)).await;
    }
}

fn give_way(outer_dirs: &[PathBuf], directory: &Path, bytes: u64) {
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    for outer_dir in outer_dirs {
        if headroom::fits(directory, bytes).unwrap_or(true) {
            return;
        }
        let staging = outer_dir.join(DIRECTORY);
        if device(&staging) != device(directory) {
            continue;
        }
        let Some(_idle) = File::create(outer_dir.join(LOCK)).ok().filter(|lock| lock.try_lock().is_ok())
        else {
            continue;
        };
        match remove(&staging) {
            Ok(()) => tracing::info!(path = %staging.display(), "deleted a staging copy to make room"),
            Err(error) => warn_of_leftover(&staging, &error),
        }
    }
}

fn warn_of_leftover(directory: &Path, error: &io::Error) {
    tracing::warn!(path = %directory.display(), error = error_text(error), "cannot remove a staging copy");
}

impl Drop for Staging {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }
        let directory = self.directory.clone();
        let lock = self.lock.try_clone();
        // This may run on an async thread, and the copy may have a million files.
        let _detached = tokio::task::spawn_blocking(move || {
            let _lock = lock;
            if let Err(error) = remove(&directory) {
                warn_of_leftover(&directory, &error);
            }
        });
    }
}

pub(super) fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_staging_copy_gives_way_only_if_room_is_short() {
        let node = tempfile::tempdir().unwrap();
        let outer_dirs = ["busy", "idle"].map(|name| node.path().join(name));
        outer_dirs.iter().for_each(|outer_dir| private_dir(&outer_dir.join(DIRECTORY)).unwrap());
        let restic = File::create(outer_dirs[0].join(LOCK)).unwrap();
        restic.lock().unwrap();
        let staged = || outer_dirs.each_ref().map(|outer_dir| outer_dir.join(DIRECTORY).exists());

        give_way(&outer_dirs, node.path(), 0);
        assert_eq!(staged(), [true, true]);
        give_way(&outer_dirs, node.path(), u64::MAX);
        assert_eq!(staged(), [true, false]);
    }
}
