//! Runs the restic program, version 0.14 or later, on a backup repository.
//!
//! Dropping a future interrupts its process, which then removes its lock from the repository.

mod credentials;
mod error;
mod listing;
mod process;
mod repository;
mod retention;
pub mod tags;

pub use error::{Error, ErrorKind};
pub use listing::Contents;
pub use repository::{Access, Repository, Save, Snapshot};
