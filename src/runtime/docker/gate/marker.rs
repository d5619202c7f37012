//! Records that the gate of a container's latest run has not been opened. Its exit alone does not show that.
//!
//! The marker is an empty file. It is created before the container starts, and removed before its gate is opened.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub(super) const DIRECTORY: &str = "gates";

/// With `flush`, the marker survives a power cut.
pub(super) async fn set(path: PathBuf, flush: bool) -> io::Result<()> {
    let create = move || {
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        File::create(&path)?;
        if flush { sync_parent(&path) } else { Ok(()) }
    };
    tokio::task::spawn_blocking(create).await.map_err(io::Error::other)?
}

/// With `flush`, a power cut cannot bring the marker back, even if an earlier agent removed it.
pub(super) async fn clear(path: PathBuf, flush: bool) -> io::Result<()> {
    let remove = move || {
        // On a read-only file system, even removing a missing file fails.
        if path.try_exists()? {
            fs::remove_file(&path)?;
        }
        if flush { sync_parent(&path) } else { Ok(()) }
    };
    tokio::task::spawn_blocking(remove).await.map_err(io::Error::other)?
}

fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent().map(File::open) {
        Some(Ok(directory)) => directory.sync_all(),
        Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_marker_can_be_cleared_whether_or_not_it_was_set() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(DIRECTORY).join("container");
        for flush in [true, false] {
            clear(path.clone(), flush).await.unwrap();
            set(path.clone(), flush).await.unwrap();
            assert!(path.exists());
            clear(path.clone(), flush).await.unwrap();
            assert!(!path.exists());
        }
    }
}
