//! Durable storage for the Raft log, vote and snapshots.
//!
//! The data is opaque to this crate. A future or callback succeeds only after the data is on the device,
//! which the [`Durable`] token proves.
//!
//! - [`Storage`] opens a data directory: lock, header, log, snapshots and quarantine.
//! - [`LogStore`] is the log and vote, with one writer thread, group commit and an in-memory tail.
//! - [`SnapshotStore`] keeps the two newest snapshots.
//! - [`ReadOnlyStore`] inspects a data directory, and [`StagedStore`] replaces its contents.
//! - [`MemoryDisk`] is a test backend with fault injection.
//!
//! A failed write or flush is fatal: nothing more is acknowledged and the process must stop
//! ([`LogStore::failed`]).

mod backend;
mod checkpoint;
mod error;
mod files;
mod fsync;
mod header;
mod journal;
mod journaled;
mod log;
mod memory;
mod open;
mod overlay;
mod read_only;
mod record;
mod recover;
mod reserve;
mod rollback;
mod sled_store;
mod snapshot;
mod snapshot_file;
mod staged;
mod tail;
mod watermark;
mod writer;

pub use error::StorageError;
pub use header::{DATA_VERSION, Header, HeaderStore};
pub use log::{Bounds, Durable, LogOptions, LogStats, LogStore, OnDurable};
pub use memory::{DiskCopy, MemoryDisk};
pub use open::{OpenError, Opened, Quarantined, Storage};
pub use read_only::{ReadOnlyLog, ReadOnlyStore};
pub use record::MAX_ENTRY_BYTES;
pub use recover::{Recovered, TornTail};
pub use rollback::{Rollback, RollbackStore};
pub use snapshot::{
    DamagedSnapshot, OnSnapshot, SnapshotFile, SnapshotHeader, SnapshotId, SnapshotReceiver, SnapshotStore,
    blocking, write_snapshot,
};
pub use staged::StagedStore;
