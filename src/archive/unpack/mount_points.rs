//! Finds the files on which something is mounted, in any mount namespace.
//!
//! Linux refuses to replace a mount point only in the caller's own namespace. In any other it detaches the mount, so a
//! container would silently lose a secret or a bind mount.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use crate::node::InodeId;

/// The field of a line of `mountinfo` that has the mount point.
const MOUNT_POINT_FIELD: usize = 4;

/// By file name, the directories that have a mount point of that name. They are read at the first use.
#[derive(Default)]
pub(super) struct MountPoints(OnceCell<BTreeMap<OsString, Vec<PathBuf>>>);

impl MountPoints {
    pub(super) fn contains(&self, directory: InodeId, name: &[u8]) -> bool {
        let is_it =
            |path: &PathBuf| fs::metadata(path).is_ok_and(|found| (found.dev(), found.ino()) == directory);
        self.0.get_or_init(read).get(OsStr::from_bytes(name)).is_some_and(|paths| paths.iter().any(is_it))
    }
}

/// Covers the processes that this one may inspect.
fn read() -> BTreeMap<OsString, Vec<PathBuf>> {
    let mut directories = BTreeMap::<OsString, Vec<PathBuf>>::new();
    let mut views = BTreeSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path()) {
        let root = process.join("root");
        let Ok(namespace) = fs::read_link(process.join("ns/mnt")) else { continue };
        // A process lists only the mounts below its own root.
        if !views.insert((namespace, fs::read_link(&root).ok())) {
            continue;
        }
        let table = fs::read(process.join("mountinfo")).unwrap_or_default();
        for point in table.split(|byte| *byte == b'\n').filter_map(relative_mount_point) {
            if let (Some(parent), Some(name)) = (point.parent(), point.file_name()) {
                directories.entry(name.to_owned()).or_default().push(root.join(parent));
            }
        }
    }
    directories
}

/// The kernel writes white space and backslashes as a backslash and three octal digits.
fn relative_mount_point(line: &[u8]) -> Option<PathBuf> {
    let field = line.split(|byte| *byte == b' ').nth(MOUNT_POINT_FIELD)?.strip_prefix(b"/")?;
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next()?.to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(3)?;
        path.push(u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok()?);
        path.extend(rest);
    }
    Some(OsString::from_vec(path).into())
}
