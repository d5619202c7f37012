//! Making files and directories durable.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use quorate_base::durable::sync_directory;

/// Makes every file below `dir`, the directories, and the name of `dir` durable.
pub(crate) fn tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            tree(&path)?;
        } else {
            File::open(&path)?.sync_all()?;
        }
    }
    sync_directory(dir)?;
    match dir.parent() {
        Some(parent) if !parent.is_empty() => sync_directory(parent),
        _ => Ok(()),
    }
}
