//! Files that belong to one user: contexts, caches and node directories.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_base::durable;

/// Quorate's directory under an XDG base directory, or `None` if the user has no home directory.
pub fn user_dir(variable: &str, in_home: &str) -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(set(variable).or_else(|| Some(set("HOME")?.join(in_home)))?.join("quorate"))
}

/// Creates a directory and its parents. Only the owner can enter those that are new.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Replaces a file atomically and durably, and creates its directory if necessary. Only its owner can read it.
pub fn write_private(path: &Path, text: &str) -> io::Result<()> {
    create_private_dir(path.parent().unwrap_or(path))?;
    durable::replace_private(path, text.as_bytes())
}
