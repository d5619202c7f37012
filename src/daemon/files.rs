//! File operations shared by contexts and node directories.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

#[cfg(feature = "server")]
use crate::failure::Failure;

/// Quorate's directory under an XDG base directory, or `None` if the user has no home directory.
pub(crate) fn user_dir(variable: &str, in_home: &str) -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(set(variable).or_else(|| Some(set("HOME")?.join(in_home)))?.join("quorate"))
}

pub(crate) fn create_private_dir(dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Replaces a file atomically and durably. Only its owner can read it.
pub(crate) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let dir = path.parent().unwrap_or(path);
    create_private_dir(dir)?;
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(dir)?.sync_all()
}

/// Deletes a file or a directory tree, if it exists.
#[cfg(feature = "server")]
pub(crate) fn remove(path: &Path) -> Result<(), Failure> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // A mount point can only be emptied.
        Err(_) if is_empty_dir(path) => Ok(()),
        result => result.map_err(cannot("delete", path)),
    }
}

#[cfg(feature = "server")]
fn is_empty_dir(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(feature = "server")]
pub(crate) fn cannot(action: &str, path: &Path) -> impl Fn(io::Error) -> Failure + use<> {
    let what = format!("cannot {action} {}", path.display());
    move |error| Failure::new(1, format!("{what}: {error}"))
}
