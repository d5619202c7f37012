//! Disk space that is set aside for the store, so that it keeps working after other programs have filled the disk.
//!
//! A program that is still writing takes freed space within milliseconds. The store therefore allocates its files ahead
//! of their end, and frees the reserve only in small slices, each at the moment that it needs one. Slices are empty
//! files with allocated blocks, so a copy of the data directory does not contain them.
//!
//! All of this is best effort. Where the file system cannot allocate ahead, a write to a full disk fails as it would
//! without a reserve.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The subdirectory of the data directory that holds the slices.
pub(crate) const RESERVE: &str = "reserve";
const SLICE_BYTES: u64 = 4 << 20;
/// What a file takes of a freed slice. The rest is for the file system's metadata.
const CLAIM_BYTES: u64 = 3 << 20;

/// A handle to the reserve of a data directory. The default has none, and allocates nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reserve(Option<Arc<Slices>>);

#[derive(Debug)]
struct Slices {
    dir: PathBuf,
    count: u64,
    on_release: fn(u64),
}

impl Slices {
    fn paths(&self) -> impl DoubleEndedIterator<Item = PathBuf> {
        (0..self.count).map(|number| self.dir.join(number.to_string()))
    }

    /// Creates up to `count` missing slices, as long as more than `spare_bytes` stay free.
    fn create(&self, count: u64, spare_bytes: u64) {
        let has_room = || self.available_bytes().is_some_and(|free| free > spare_bytes + SLICE_BYTES);
        for path in self.paths().filter(|path| !path.exists()).take(count as usize).take_while(|_| has_room())
        {
            let created = fs::create_dir_all(&self.dir).and_then(|()| File::create(&path));
            if created.and_then(|file| allocate(&file, SLICE_BYTES)).is_err() {
                let _ = fs::remove_file(path);
                return;
            }
        }
    }

    fn available_bytes(&self) -> Option<u64> {
        let space = rustix::fs::statvfs(self.dir.parent()?).ok()?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }
}

impl Reserve {
    /// The reserve of `data_dir`. `on_release` is called with the bytes that are left whenever some are used.
    pub(crate) fn new(data_dir: &Path, bytes: u64, on_release: fn(u64)) -> Reserve {
        let count = bytes / SLICE_BYTES;
        Reserve((count > 0).then(|| Arc::new(Slices { dir: data_dir.join(RESERVE), count, on_release })))
    }

    /// Creates the missing slices, as long as the size of the whole reserve stays free.
    pub(crate) fn refill(&self) {
        if let Some(slices) = &self.0 {
            slices.create(slices.count, slices.count * SLICE_BYTES);
        }
    }

    /// Frees up to `count` slices, and returns how many that were.
    fn release(&self, count: u64) -> u64 {
        let Some(slices) = &self.0 else { return 0 };
        let removed = slices.paths().rev().filter(|path| fs::remove_file(path).is_ok());
        let released = removed.take(count as usize).count() as u64;
        if released > 0 {
            let left = slices.paths().filter(|path| path.exists()).count() as u64;
            (slices.on_release)(left * SLICE_BYTES);
        }
        released
    }

    /// Repeats an `operation` that needs space only some time after it starts, and so competes for it with any program
    /// that is still writing. Each attempt gets twice as many slices, and what remains of them is taken back.
    pub(crate) fn lend<T, E>(
        &self,
        mut operation: impl FnMut() -> Result<T, E>,
        is_full: impl Fn(&E) -> bool,
    ) -> Result<T, E> {
        let mut lent = 0;
        let result = loop {
            let result = operation();
            let released = if result.as_ref().is_err_and(&is_full) { self.release(lent + 1) } else { 0 };
            if released == 0 {
                break result;
            }
            lent += released;
        };
        if let Some(slices) = &self.0 {
            slices.create(lent, 0);
        }
        result
    }

    /// Allocates the first `bytes` of `file` from free space, if there is enough.
    pub(crate) fn allocate_if_free(&self, file: &File, bytes: u64) {
        if self.0.is_some() {
            let _ = allocate(file, bytes);
        }
    }

    /// Allocates the first `bytes` of `file`, from the reserve if need be.
    pub(crate) fn allocate(&self, file: &File, bytes: u64) {
        // The write that follows reports a failure.
        let _ = self.require(file, bytes);
    }

    /// Like [`Reserve::allocate`], but fails if the disk is still full when the reserve is used up.
    pub(crate) fn require(&self, file: &File, bytes: u64) -> io::Result<()> {
        if self.0.is_none() {
            return Ok(());
        }
        match self.retry(|| allocate(file, bytes)) {
            Err(error) if is_full(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Repeats `operation`, which must be safe to repeat, with one more slice freed for as long as the disk is full.
    /// A flush is not safe to repeat.
    pub(crate) fn retry<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            match operation() {
                Err(error) if is_full(&error) && self.release(1) > 0 => {}
                result => return result,
            }
        }
    }

    /// Like [`Reserve::retry`] for a write that extends `file`, which keeps the freed space for its next writes.
    pub(crate) fn extend<T>(&self, file: &File, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut is_repeat = false;
        self.retry(|| {
            if std::mem::replace(&mut is_repeat, true) {
                self.allocate_if_free(file, file.metadata()?.len() + CLAIM_BYTES);
            }
            write()
        })
    }
}

/// Whether an error means that the file system, or the user's share of it, is used up.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Allocates the first `bytes` of a file without changing its length.
#[cfg(target_os = "linux")]
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes)?)
}

/// Managers run only on Linux.
#[cfg(not(target_os = "linux"))]
fn allocate(_file: &File, _bytes: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    fn allocated(dir: &Path) -> u64 {
        let slices = fs::read_dir(dir.join(RESERVE)).unwrap().map(|entry| entry.unwrap().metadata().unwrap());
        slices
            .inspect(|slice| assert_eq!(slice.len(), 0))
            .map(|slice| slice.blocks() * 512 / SLICE_BYTES)
            .sum()
    }

    #[test]
    fn a_full_disk_uses_one_slice_for_each_attempt_and_other_errors_none() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(dir.path(), 4 * SLICE_BYTES, |_| {});
        reserve.refill();
        assert_eq!(allocated(dir.path()), 4);

        let mut results = vec![Ok(7), Err(io::ErrorKind::StorageFull.into())];
        assert_eq!(reserve.retry(|| results.pop().unwrap()).unwrap(), 7);
        assert_eq!(allocated(dir.path()), 3);
        reserve.retry::<()>(|| Err(io::ErrorKind::PermissionDenied.into())).unwrap_err();
        assert_eq!(allocated(dir.path()), 3);
        assert!(is_full(&reserve.retry::<()>(|| Err(io::ErrorKind::StorageFull.into())).unwrap_err()));
        assert_eq!(allocated(dir.path()), 0);

        reserve.refill();
        assert_eq!(allocated(dir.path()), 4);
    }

    #[test]
    fn a_slow_operation_gets_ever_more_space_and_returns_the_rest() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = Reserve::new(dir.path(), 8 * SLICE_BYTES, |_| {});
        reserve.refill();
        let mut left = Vec::new();
        let operation = || {
            left.push(allocated(dir.path()));
            Err::<(), _>(io::Error::from(io::ErrorKind::StorageFull))
        };
        reserve.lend(operation, is_full).unwrap_err();
        assert_eq!(left, [8, 7, 5, 1, 0]);
        assert_eq!(allocated(dir.path()), 8);
    }

    #[test]
    fn the_reserve_never_fills_the_disk_itself() {
        let dir = tempfile::tempdir().unwrap();
        Reserve::new(dir.path(), 1 << 60, |_| {}).refill();
        assert!(!dir.path().join(RESERVE).exists());
    }
}
