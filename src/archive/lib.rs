//! Packs, unpacks and mirrors a directory that an untrusted process may be changing.
//!
//! All calls block, and callers buffer the stream. The README lists the guarantees and the limits.

#![cfg_attr(not(feature = "mirror"), allow(dead_code, reason = "only mirrors use some helpers"))]

mod entry;
mod error;
mod format;
#[cfg(all(target_os = "linux", feature = "mirror"))]
pub mod mirror;
mod node;
mod pack;
mod root;
mod summary;
mod unpack;

pub use error::{Error, ErrorKind};
pub use pack::pack;
pub use root::Root;
pub use summary::Summary;
pub use unpack::{restore, unpack};

/// The name of a directory that holds copies, at the top of a file system. Mirrors and archives leave it out.
pub const RESERVED_NAME: &str = ".quorate-volumes";

/// The most components in a name. Each level holds a descriptor open.
const MAX_DEPTH: usize = 256;

/// How much of a file is copied at a time.
const BUFFER_SIZE: usize = 128 << 10;
