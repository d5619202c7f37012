//! The interface between the log and its storage backends.

use std::io;
use std::time::Duration;

use crate::StorageError;

/// A change to one key: a new value, or none to remove it.
pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

/// Changes that are applied together.
#[derive(Debug, Clone, Default)]
pub(crate) struct Batch {
    pub(crate) meta: Vec<Change>,
    pub(crate) log: Vec<Change>,
}

impl Batch {
    pub(crate) fn is_empty(&self) -> bool {
        self.meta.is_empty() && self.log.is_empty()
    }
}

/// A lower bound of the durable data, kept outside sled, which opens a truncated file without an error.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Watermark {
    /// One past the last acknowledged index of the log.
    pub(crate) end: u64,
    /// Number of votes saved.
    pub(crate) votes: u64,
}

/// A store of ordered keys with two trees. All calls block; one thread owns it.
///
/// Batches become durable in the order in which they were applied: after a
/// power cut a prefix of them is left. Within a batch the changes to the meta
/// tree come first (a vote or a purge marker may survive without the records
/// that were written beside it, never the other way round).
pub(crate) trait Backend: Send + 'static {
    /// Applies a batch: visible to readers at once, durable after [`Backend::sync`].
    fn apply(&mut self, batch: Batch) -> io::Result<()>;

    /// Returns once everything applied before is on the device.
    fn sync(&mut self) -> io::Result<()>;

    /// Whether there are changes that no checkpoint has picked up.
    fn needs_checkpoint(&self) -> bool {
        false
    }

    /// Starts a background checkpoint unless one is running. Does no IO and never blocks.
    ///
    /// All applied changes must be synced, except deletions of records below a durable purge marker.
    fn try_checkpoint(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Checkpoints everything before closing. The next open completes anything left.
    fn checkpoint_all(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// The remaining sync time of a simulated device. A real one blocks in [`Backend::sync`] instead.
    fn busy_for(&mut self, _waited: Duration) -> Option<Duration> {
        None
    }

    /// A handle for reads from another thread.
    fn reader(&self) -> Box<dyn Reader>;

    /// The last stored watermark.
    fn watermark(&self) -> io::Result<Watermark>;

    /// Sets the watermark. `durable` also syncs it, which is required before a change that invalidates the
    /// old one.
    fn set_watermark(&mut self, watermark: Watermark, durable: bool) -> io::Result<()>;

    /// Bytes that the store takes on disk.
    fn size(&self) -> u64;
}

/// Reads of a [`Backend`].
pub(crate) trait Reader: Send + 'static {
    /// The value of one key of the meta tree.
    fn meta(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// The greatest key of the log tree that is `<= key`.
    fn floor(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>>;

    /// Keys and values of the log tree in key order from `from` on; stops after
    /// the value that reaches `limit` bytes in all.
    fn scan(&self, from: &[u8], limit: usize) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>>;
}

/// Adds the failed operation to a backend error.
pub(crate) fn named(what: &'static str) -> impl Fn(io::Error) -> StorageError {
    move |e| match e.kind() {
        io::ErrorKind::InvalidData => StorageError::damaged("the log store", e.to_string()),
        _ => StorageError::io(what, e),
    }
}
