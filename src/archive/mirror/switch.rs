//! Renames a copy to the path that it stands for, and what is at such a path to a copy.
//!
//! Both must be on one file system. Nothing is overwritten, and repeating an interrupted call completes it.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;

use super::{FILE_SUFFIX, metadata, stored_name};
use crate::node::Node;
use crate::{BUFFER_SIZE, RESERVED_NAME};

const LOST_AND_FOUND: &str = "lost+found";

/// Whether a path is absent, or a directory with no more than a new file system has.
pub fn is_vacant(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Ok(found) if found.is_dir() => Ok(content(path)?.next().transpose()?.is_none()),
        found => found.map(|_| false),
    }
}

/// Makes the tree `copy` appear at the vacant `path`, and removes `copy`. A mount point gets the entries one by one.
pub fn install(copy: &Path, path: &Path, is_mount_point: bool) -> io::Result<()> {
    if !copy.try_exists()? {
        return Ok(());
    }
    fs::create_dir_all(parent(path))?;
    let has_entries = fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some());
    if let Some(file) = single_file(copy)? {
        if path.is_dir() {
            fs::remove_dir(path)?;
        }
        rename_new(&file, path)?;
    } else if is_mount_point || has_entries {
        move_entries(copy, path)?;
    } else if !is_installed_file(copy, path)? {
        // The kernel replaces only an empty directory.
        fs::rename(copy, path)?;
    }
    sync_parents(path)?;
    if copy.try_exists()? {
        // It is empty, except for a `lost+found` that is.
        fs::remove_dir_all(copy)?;
    }
    sync_parents(copy)
}

/// Makes what is at `path` the tree `copy`, which is absent or empty. Leaves `path` vacant.
pub fn withdraw(path: &Path, copy: &Path, is_mount_point: bool) -> io::Result<()> {
    fs::create_dir_all(copy)?;
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
        Ok(_) if is_mount_point => move_entries(path, copy)?,
        Ok(found) if found.is_dir() => fs::rename(path, copy)?,
        Ok(_) => {
            let name = stored_name(path.file_name().unwrap_or_default().as_bytes());
            rename_new(path, &copy.join(OsStr::from_bytes(&name)))?;
        }
    }
    File::open(copy)?.sync_all()?;
    sync_parents(copy)?;
    sync_parents(path)
}

/// Deletes what [`withdraw`] would take from `path`, which needs no space. A directory itself stays.
pub fn clear(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(found) if found.is_dir() => {
            let directory = Node::open_root(path)?;
            content(path)?.try_for_each(|name| directory.remove(name?.as_bytes()))
        }
        Ok(_) => fs::remove_file(path),
    }
}

/// The file in the copy of a single file.
pub fn single_file(copy: &Path) -> io::Result<Option<PathBuf>> {
    let entries = fs::read_dir(copy)?.take(2).collect::<io::Result<Vec<_>>>()?;
    let [only] = &entries[..] else { return Ok(None) };
    let is_stored_file = only.file_name().as_bytes().ends_with(FILE_SUFFIX) && only.file_type()?.is_file();
    Ok(is_stored_file.then(|| only.path()))
}

/// Whether an interrupted call has renamed a single file, and left its directory.
fn is_installed_file(copy: &Path, path: &Path) -> io::Result<bool> {
    Ok(path.is_file() && fs::read_dir(copy)?.next().is_none())
}

/// The names in a directory that are somebody's data.
fn content(directory: &Path) -> io::Result<impl Iterator<Item = io::Result<OsString>>> {
    let is_data = |entry: &fs::DirEntry| {
        let is_empty = || fs::read_dir(entry.path()).is_ok_and(|mut entries| entries.next().is_none());
        let is_unused = entry.file_name() == LOST_AND_FOUND && is_empty();
        entry.file_name() != RESERVED_NAME && !is_unused
    };
    let entries = fs::read_dir(directory)?.filter(move |entry| entry.as_ref().map_or(true, is_data));
    Ok(entries.map(|entry| entry.map(|entry| entry.file_name())))
}

/// Also gives `to` the owner, the mode and the attributes of `from`.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    for name in content(from)?.collect::<io::Result<Vec<_>>>()? {
        if name == LOST_AND_FOUND {
            let _absent_or_refused_below = fs::remove_dir(to.join(&name));
        }
        rename_new(&from.join(&name), &to.join(&name))?;
    }
    let source = Node::open_root(from)?;
    let mut buffer = vec![0; BUFFER_SIZE];
    let entry = metadata::read(&source, &source.status()?, b".", &mut buffer).map_err(io::Error::other)?;
    metadata::write(&Node::open_root(to)?, &entry, b".", &mut buffer).map_err(io::Error::other)?;
    File::open(to)?.sync_all()?;
    File::open(from)?.sync_all()
}

fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // Network file systems lack the flag.
        Err(Errno::INVAL) if fs::symlink_metadata(to).is_err() => fs::rename(from, to),
        result => Ok(result?),
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

/// Any of them may be new.
fn sync_parents(path: &Path) -> io::Result<()> {
    for directory in path.ancestors().skip(1).filter_map(|directory| File::open(directory).ok()) {
        match directory.sync_all() {
            // A read-only file system above it cannot be synced, and has not changed.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {}
            result => result?,
        }
    }
    Ok(())
}
