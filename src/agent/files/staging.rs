//! Lets the engine mount a path inside a volume.
//!
//! The engine would follow a symbolic link that a container has put in that path's place, to anywhere on the node. The agent
//! therefore mounts the file that it has checked at a path of its own, until the container has started.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use quorate_runtime::Unit;

use super::tree::Handle;

/// A mount that ends when this is dropped. Its mount point stays, because the engine checks that it exists.
#[derive(Debug)]
pub(crate) struct Staged(PathBuf);

impl Staged {
    /// Mounts `source` for the container's mount number `index`.
    pub(super) fn new(root: &Path, unit: &Unit, index: usize, source: &Handle) -> io::Result<Self> {
        let directory = root.join(unit.to_string());
        let path = directory.join(index.to_string());
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        remove_mount_point(&path);
        if source.is_directory()? { fs::create_dir(&path) } else { File::create_new(&path).map(drop) }?;
        mount(Some(&source.path()), &path, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        Ok(Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if let Err(error) = umount2(&self.0, MntFlags::MNT_DETACH) {
            tracing::warn!(path = %self.0.display(), %error, "cannot unmount project files");
        }
    }
}

/// Never removes anything inside it, because a mount that is left from a crash would lead to a volume's data.
fn remove_mount_point(path: &Path) {
    while umount2(path, MntFlags::MNT_DETACH).is_ok() {}
    let _missing = fs::remove_dir(path).or_else(|_| fs::remove_file(path));
}

/// Removes the mount points of the containers that are not `assigned`.
pub(crate) fn remove_unused_mount_points(root: &Path, assigned: &BTreeSet<Unit>) {
    let list =
        |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let used: BTreeSet<PathBuf> = assigned.iter().map(|unit| root.join(unit.to_string())).collect();
    for directory in list(root).filter(|directory| !used.contains(directory)) {
        list(&directory).for_each(|path| remove_mount_point(&path));
        let _swept_later = fs::remove_dir(directory);
    }
}
