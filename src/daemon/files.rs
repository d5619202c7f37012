//! File operations whose errors name the path.

use std::path::Path;
use std::{fs, io};

use crate::error::Error;

/// Deletes a file or a directory tree, if it exists.
pub fn remove(path: &Path) -> Result<(), Error> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // A mount point can only be emptied.
        Err(_) if is_empty_dir(path) => Ok(()),
        result => result.map_err(cannot("delete", path)),
    }
}

fn is_empty_dir(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

/// Converts an I/O error into "cannot ACTION PATH: ERROR".
pub fn cannot(action: &str, path: &Path) -> impl Fn(io::Error) -> Error + use<> {
    let what = format!("cannot {action} {}", path.display());
    move |error| Error::failed(format!("{what}: {error}"))
}
