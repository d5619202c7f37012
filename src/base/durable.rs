//! Atomic, durable file replacement.
//!
//! Every function writes a temporary file, syncs it, renames it and syncs the directory. After a crash or a power
//! cut, the path has either its old content or all of the new. The directory must exist.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use crate::Rng;

/// Replaces a file that has one writer at a time.
///
/// The temporary file is `path` with the extension `tmp`, so the next call reuses what a crash left behind.
///
/// # Errors
/// Any I/O error. The temporary file is removed.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let file = File::create(&temporary);
    commit(path, &temporary, file, |file| file.write_all(bytes))
}

/// Replaces a file with one that only its owner can read.
///
/// The temporary file has a random name, so several processes may write at once. The last one wins.
///
/// # Errors
/// Any I/O error. The temporary file is removed.
pub fn replace_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(format!(".{:x}", Rng::from_entropy().next_u64()));
    replace_private_via(path, &path.with_file_name(name), |file| file.write_all(bytes))
}

/// Like [`replace_private`], for a caller that names the temporary file or changes its owner or mode in `write`.
///
/// # Errors
/// Any I/O error, or that of `write`. The temporary file is removed.
pub fn replace_private_via(
    path: &Path,
    temporary: &Path,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    // A leftover would keep its mode and its readers, so the file is always a new one.
    match fs::remove_file(temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = File::options().write(true).create_new(true).mode(0o600).open(temporary);
    commit(path, temporary, file, write)
}

fn commit(
    path: &Path,
    temporary: &Path,
    file: io::Result<File>,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let renamed = file.and_then(|mut file| {
        write(&mut file)?;
        file.sync_all()?;
        // Linux refuses to execute a file that is open for writing.
        drop(file);
        fs::rename(temporary, path)
    });
    if let Err(error) = renamed {
        // The partial file may be what filled the disk.
        let _best_effort = fs::remove_file(temporary);
        return Err(error);
    }
    sync_parent(path)
}

/// Makes the creations, renames and deletions in `directory` survive a power cut.
///
/// # Errors
/// Any I/O error.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Calls [`sync_directory`] on the directory that holds `path`.
///
/// # Errors
/// Any I/O error.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    // The parent of a bare file name is the empty path, which cannot be opened.
    let parent = path.parent().filter(|parent| !parent.is_empty());
    sync_directory(parent.unwrap_or(Path::new(".")))
}

/// Formats an I/O error without its number, as in "No such file or directory".
pub fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests;
