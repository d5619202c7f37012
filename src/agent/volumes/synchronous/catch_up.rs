//! What protects a disk while it catches up, and so mixes old and new blocks.
//!
//! The kernel begins a catch-up by itself whenever it connects. Its handler refuses until the agent has kept the disk's whole
//! state, or has found that impossible.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use quorate_base::durable;

use super::files::{DATA, Files, blocking, unless_absent};
use super::tools::{Failure, run_while_wanted};
use crate::volumes::headroom;

/// Exists while the data file may have blocks from a catch-up that are not flushed. DRBD ticks those off without a flush, so
/// after a power cut nothing else shows that the disk lacks them.
const UNFLUSHED: &str = "unflushed";
/// Its name while the agent flushes, so that the agent never removes the marker of a catch-up that begins meanwhile.
const FLUSHING: &str = "flushing";
/// Exists while a catch-up may begin.
const PERMIT: &str = "may-catch-up";
/// The data file as it was before.
const OLDER: &str = "older.img";
/// The same until it is complete.
const NEW_OLDER: &str = "older.new";
/// What a copy must leave free beyond a quarter of its size, for the catch-up and for other volumes.
const SPARE_BYTES: u64 = 1 << 30;

/// What the kernel runs in a disk's directory before it catches up. Without `-d`, some `sync` flushes every file system.
pub(super) fn handler_before() -> String {
    format!("test -e {PERMIT} && touch {UNFLUSHED} && sync -d {UNFLUSHED} .")
}

/// The same afterwards. It does what [`Files::flush_catch_up`] does, and needs no agent.
pub(super) fn handler_after() -> String {
    format!("sync -d {DATA} && rm -f {UNFLUSHED} {FLUSHING} && sync -d .")
}

impl Files {
    fn markers(&self) -> [PathBuf; 2] {
        [UNFLUSHED, FLUSHING].map(|name| self.path(name))
    }

    pub(super) fn has_unflushed_catch_up(&self) -> bool {
        self.markers().iter().any(|marker| marker.exists())
    }

    /// Marks the disk as one that lacks blocks. Blocks.
    pub(super) fn mark_unflushed(&self) -> io::Result<()> {
        durable::replace(&self.path(UNFLUSHED), &[])
    }

    /// Blocks.
    pub(super) fn remove_markers(&self) -> io::Result<()> {
        self.markers().iter().try_for_each(|marker| unless_absent(fs::remove_file(marker)))
    }

    /// Removes the marker that a failed handler has left, or a catch-up that never began. It stays unless the disk `is_whole`.
    pub(super) async fn flush_catch_up(
        &self,
        is_whole: impl Fn() -> bool + Send + 'static,
    ) -> Result<(), Failure> {
        if !self.has_unflushed_catch_up() || !is_whole() {
            return Ok(());
        }
        let data = self.data();
        let [unflushed, flushing] = self.markers();
        blocking(move || {
            unless_absent(fs::rename(unflushed, &flushing))?;
            // A catch-up may have begun before the marker was renamed.
            if !is_whole() {
                return Ok(());
            }
            File::open(data)?.sync_all()?;
            unless_absent(fs::remove_file(&flushing))?;
            durable::sync_parent(&flushing)
        })
        .await
    }

    pub(super) fn may_catch_up(&self) -> bool {
        self.path(PERMIT).exists()
    }

    /// Whether [`Self::end_catch_up`] has anything to delete.
    pub(super) fn is_prepared(&self) -> bool {
        [PERMIT, OLDER, NEW_OLDER].iter().any(|name| self.path(name).exists())
    }

    pub(super) fn has_older(&self) -> bool {
        self.path(OLDER).exists()
    }

    /// Lets a disk without a connection catch up. If it `is_worth_keeping`, it is copied first where that is possible.
    pub(super) async fn prepare_catch_up(self, is_worth_keeping: bool) -> Result<(), Failure> {
        if is_worth_keeping
            && !self.has_older()
            && let Err(failure) = self.copy_to_older().await
        {
            let directory = self.directory().display();
            tracing::warn!(%directory, error = failure.message, "a disk catches up without keeping its earlier state");
        }
        blocking(move || {
            unless_absent(fs::remove_file(self.path(NEW_OLDER)))?;
            File::create(self.path(PERMIT)).map(drop)
        })
        .await
    }

    async fn copy_to_older(&self) -> Result<(), Failure> {
        let (data, new, older) = (self.data(), self.path(NEW_OLDER), self.path(OLDER));
        // An attempt that was given up may still be writing the old file.
        unless_absent(fs::remove_file(&new))?;
        let copy = File::options().write(true).create_new(true).mode(0o600).open(&new)?;
        if run_while_wanted("cp --reflink=always", &[&data, &new]).await.is_err() {
            if !self.has_room_for_older(self.allocated_bytes())? {
                return Err("the file system has neither reflinks nor room for a copy".to_owned().into());
            }
            run_while_wanted("cp --sparse=always", &[&data, &new]).await?;
        }
        blocking(move || {
            copy.sync_all()?;
            fs::rename(new, &older)?;
            durable::sync_parent(&older)
        })
        .await
    }

    fn has_room_for_older(&self, bytes: u64) -> io::Result<bool> {
        headroom::fits(self.directory(), bytes.saturating_add(bytes / 4).saturating_add(SPARE_BYTES))
    }

    /// Keeps the data file of a disk that is built anew, if there is room for the `new_bytes` of that too. Blocks.
    pub(super) fn move_to_older(&self, new_bytes: u64) -> io::Result<()> {
        if self.has_older() || !self.has_room_for_older(new_bytes)? {
            return Ok(());
        }
        unless_absent(fs::rename(self.data(), self.path(OLDER)))
    }

    /// Makes the earlier state the data file. It keeps its own name too, so that this can be repeated. Blocks.
    pub(super) fn link_older(&self) -> io::Result<()> {
        unless_absent(fs::remove_file(self.data()))?;
        fs::hard_link(self.path(OLDER), self.data())?;
        durable::sync_directory(self.directory())
    }

    /// Deletes the earlier state of a disk that has proved itself. The next catch-up needs a new one.
    pub(super) async fn end_catch_up(self) -> Result<(), Failure> {
        blocking(move || {
            [PERMIT, OLDER, NEW_OLDER]
                .iter()
                .try_for_each(|name| unless_absent(fs::remove_file(self.path(name))))?;
            durable::sync_directory(self.directory())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn disk() -> (tempfile::TempDir, Files) {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::at(directory.path().to_owned());
        fs::write(files.data(), "whole").unwrap();
        (directory, files)
    }

    fn run_handler(files: &Files, script: &str) -> bool {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", script]).current_dir(files.directory()).status().unwrap().success()
    }

    #[tokio::test]
    async fn no_catch_up_begins_before_the_whole_state_is_kept() {
        let (_directory, files) = disk();
        assert!(!run_handler(&files, &handler_before()));
        files.clone().prepare_catch_up(true).await.unwrap();
        assert!(run_handler(&files, &handler_before()));

        fs::write(files.data(), "mixed").unwrap();
        files.clone().prepare_catch_up(true).await.unwrap();
        files.link_older().unwrap();
        files.clone().end_catch_up().await.unwrap();
        assert_eq!(fs::read_to_string(files.data()).unwrap(), "whole");
        assert!(!files.has_older() && !run_handler(&files, &handler_before()));
    }

    #[tokio::test]
    async fn a_catch_up_counts_as_unflushed_until_the_whole_disk_is_flushed() {
        let (_directory, files) = disk();
        files.clone().prepare_catch_up(false).await.unwrap();
        assert!(run_handler(&files, &handler_before()));
        files.flush_catch_up(|| false).await.unwrap();
        assert!(files.has_unflushed_catch_up());

        let was_whole = AtomicBool::new(true);
        files.flush_catch_up(move || was_whole.swap(false, Ordering::Relaxed)).await.unwrap();
        assert!(files.has_unflushed_catch_up());
        assert!(run_handler(&files, &handler_after()));
        assert!(!files.has_unflushed_catch_up());

        assert!(run_handler(&files, &handler_before()));
        files.flush_catch_up(|| true).await.unwrap();
        assert!(!files.has_unflushed_catch_up());
    }
}
