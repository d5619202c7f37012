//! Chooses the directories in which the agent keeps what belongs to a path. Every function blocks.
//!
//! They are on the path's file system, so that a rename can exchange a copy for the path: among the agent's volumes if those
//! are there, and otherwise in one directory at its top. Nothing is put beside the path.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_archive::mirror::{self, Output, Scan};
use quorate_archive::{RESERVED_NAME, Root};

use crate::volumes::disk::private_dir;
use crate::volumes::mounts::{Mounts, resolve};
use crate::volumes::staging;
use crate::volumes::synchronous::is_bound_at;

/// The highest directory to which a resolved path could be renamed.
pub(super) fn top_of(path: &Path) -> PathBuf {
    let point = Mounts::read().point_of(path).to_owned();
    // A subvolume of Btrfs is no mount point, but has a device of its own.
    let device =
        |directory: &Path| fs::metadata(directory).ok().filter(fs::Metadata::is_dir).map(|it| it.dev());
    let inside = path.ancestors().take_while(|directory| directory.starts_with(&point));
    let mut existing = inside.filter_map(|directory| Some((directory, device(directory)?)));
    let Some((nearest, own_device)) = existing.next() else { return point.clone() };
    let highest = existing.take_while(|(_, device)| *device == own_device).last();
    highest.map_or(nearest, |(directory, _)| directory).to_owned()
}

pub(super) fn is_top(path: &Path) -> bool {
    top_of(path) == path
}

fn home(root: &Path, path: &Path) -> PathBuf {
    let root = resolve(root);
    // A synchronous disk has left the path by the time that a copy takes its place.
    let beneath = path.parent().filter(|_| is_bound_at(path, "")).unwrap_or(path);
    let top = top_of(beneath);
    if top == top_of(&root) { root } else { top.join(RESERVED_NAME) }
}

/// The directory of a copy of `path`. `name` is its name in the engine.
pub(super) fn copy_dir(root: &Path, path: &Path, name: &str) -> PathBuf {
    home(root, path).join(format!("{name}.copy"))
}

/// The data in a [`copy_dir`].
pub(super) fn data_in(copy_dir: &Path) -> PathBuf {
    copy_dir.join("data")
}

/// The directory for the staging copy of `path`, which its containers must not see.
pub(super) fn work_dir(root: &Path, path: &Path, name: &str) -> PathBuf {
    default_work_dir(&if is_top(path) { root.to_owned() } else { home(root, path) }, name)
}

pub(super) fn default_work_dir(root: &Path, name: &str) -> PathBuf {
    root.join(format!("{name}.work"))
}

/// A container that mounts the top of the file system could lead the agent elsewhere.
pub(super) fn refuse_links(directory: &Path) -> io::Result<()> {
    if resolve(directory) == directory {
        return Ok(());
    }
    Err(io::Error::other(format!("{} leads through a symbolic link: remove that", directory.display())))
}

/// Creates a [`copy_dir`] with empty data, unless it exists.
pub(super) fn create(copy_dir: &Path) -> io::Result<()> {
    let data = data_in(copy_dir);
    refuse_links(&data)?;
    private_dir(&data).map_err(|error| {
        io::Error::new(error.kind(), format!("cannot create {}: {error}", data.display()))
    })?;
    data.ancestors().skip(1).take(3).try_for_each(quorate_base::durable::sync_directory)
}

/// Deletes one of these directories.
pub(super) fn remove(directory: &Path) -> io::Result<()> {
    if let Some(home) = directory.parent().filter(|home| home.ends_with(RESERVED_NAME)) {
        refuse_links(home)?;
        staging::remove(directory)?;
        let _has_further_copies = fs::remove_dir(home);
        return Ok(());
    }
    staging::remove(directory)
}

/// Fills a new [`copy_dir`] with a tree from another file system.
pub(super) fn duplicate(data: &Path, copy_dir: &Path) -> io::Result<()> {
    remove(copy_dir)?;
    create(copy_dir)?;
    let target = Root::open(&data_in(copy_dir))?;
    let root = Root::open(data)?;
    let storage = tempfile::tempfile_in(copy_dir)?;
    let scan = Scan { root: &root, previous: None, storage, settled_before: 0, progress: &mut |_| Ok(()) };
    mirror::scan(scan, Output::Tree(&target)).and_then(|_| mirror::sync(&target)).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_on_the_file_system_of_its_path_and_never_beside_that() {
        let node = tempfile::tempdir_in("/dev/shm").unwrap();
        let root = resolve(&node.path().join("volumes"));
        let path = resolve(&node.path().join("not/yet/there"));
        let top = top_of(&path);
        assert_eq!(top, resolve("/dev/shm".as_ref()));
        assert_eq!(copy_dir(&root, &path, "v"), root.join("v.copy"));

        let elsewhere = Path::new("/proc/volumes");
        assert_eq!(copy_dir(elsewhere, &path, "v"), top.join(".quorate-volumes/v.copy"));
        assert_eq!(work_dir(elsewhere, &path, "v"), top.join(".quorate-volumes/v.work"));
        assert_eq!(work_dir(elsewhere, &top, "v"), elsewhere.join("v.work"));
    }
}
