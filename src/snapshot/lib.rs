//! The replicated state in a snapshot file or a backup.
//!
//! [`write_state`] and [`read_state`] handle the body of a snapshot. [`BackupFile`] is a verified backup.

mod backup;
mod body;

pub use backup::BackupFile;
pub use body::{read_state, write_state};
