//! Fills an incoming copy from a backup. restic writes beside its directory, which is then replaced.

use std::fs::{self, File};
use std::path::PathBuf;

use quorate_archive::{Root, mirror};
use quorate_model::quantity::memory;
use quorate_wire::status::ApiError;

use super::disk::private_dir;
use super::mirror::{Check, failure};
use super::staging::{lock_out_restic, remove};
use super::{Opened, Volumes, delivery_record, headroom};

/// Every method but `open` blocks.
pub(crate) struct Restore {
    copy: Opened,
    /// On the same file system as the data.
    parent: PathBuf,
    free_at_start: u64,
    lock: File,
}

impl Restore {
    /// `bytes` is the size of what is restored.
    pub(crate) async fn open(volumes: &Volumes, name: &str, bytes: u64) -> Result<Self, ApiError> {
        let copy = Box::pin(volumes.open_as_copy(name)).await?;
        let lock = lock_out_restic(&copy.outer_dir).await?;
        if copy.shares_disk {
            // Small files take up more than their size.
            let bytes = bytes.saturating_add(bytes / 4);
            volumes.make_room(copy.outer_dir.clone(), bytes).await;
            volumes.reserve_on_disk(name, bytes).await;
        }
        Ok(Self { parent: copy.data.with_file_name("quorate-restore"), copy, free_at_start: 0, lock })
    }

    /// Clears what an earlier attempt has left. Returns the directory for restic, and the lock that it must hold.
    ///
    /// `at_once` is the most that restic will allocate in one call, which no check could interrupt.
    pub(crate) fn prepare(&mut self, at_once: u64) -> Result<(PathBuf, File), ApiError> {
        for directory in [&self.parent, &self.copy.data] {
            remove(directory).and_then(|()| private_dir(directory)).map_err(failure)?;
        }
        (self.free_at_start, _) = headroom::space(&self.parent).map_err(failure)?;
        if at_once > self.free_at_start {
            return Err(failure(format_args!(
                "the backup has a file of {}, which does not fit: use a larger volume or another node, or restic 0.15 or \
                 later if the file is sparse",
                memory(at_once.next_multiple_of(1 << 20))
            )));
        }
        Ok((self.parent.clone(), self.lock.try_clone().map_err(failure)?))
    }

    /// An estimate of the progress. Fails if a disk that others need is nearly full.
    pub(crate) fn written_bytes(&mut self, _check: Check<'_>) -> Result<u64, ApiError> {
        if self.copy.shares_disk {
            headroom::check(&self.parent).map_err(failure)?;
        }
        let (free, _) = headroom::space(&self.parent).map_err(failure)?;
        Ok(self.free_at_start.saturating_sub(free))
    }

    /// Makes the restored directory `name` the copy's data, and writes it to disk.
    pub(crate) fn commit(&self, name: &str) -> Result<(), ApiError> {
        let data = &self.copy.data;
        let record = self.parent.join(delivery_record::name_in_backup(name));
        if fs::symlink_metadata(&record).is_ok_and(|found| found.is_dir()) {
            delivery_record::install(&record, data).map_err(failure)?;
        }
        fs::rename(self.parent.join(name), data)
            .and_then(|()| fs::remove_dir(&self.parent))
            .map_err(failure)?;
        mirror::sync(&Root::open(data).map_err(failure)?).map_err(failure)
    }
}
