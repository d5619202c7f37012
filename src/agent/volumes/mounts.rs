//! Finds file systems that should be mounted and are not. What is written below such a mount point lands on the wrong
//! disk, and disappears when the file system arrives.

use std::fs;
use std::path::{Path, PathBuf};

const UNIT_DIR: &str = "/etc/systemd/system";
/// The types of network and cluster file systems, and of the directories that a hypervisor shares.
const REMOTE_TYPES: [&str; 14] = [
    "9p", "afs", "beegfs", "ceph", "cifs", "gfs2", "gpfs", "lustre", "nfs", "nfs4", "ocfs2", "smb3",
    "vboxsf", "virtiofs",
];
/// Most FUSE file systems reach a server. These do not.
const LOCAL_FUSE_TYPES: [&str; 4] = ["bindfs", "fuse-overlayfs", "gocryptfs", "mergerfs"];

/// The mount points of this machine.
#[derive(Debug, Default)]
pub(super) struct Mounts {
    mounted: Vec<PathBuf>,
    /// Those whose data is on other machines, as far as their type shows.
    remote: Vec<PathBuf>,
    /// Those of `/etc/fstab`, of mount units and of automounts.
    expected: Vec<PathBuf>,
}

impl Mounts {
    /// Reads the kernel's table and the machine's configuration. Touches none of the file systems, which may hang.
    pub(super) fn read() -> Self {
        let text = |path: &Path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        let files = fs::read_dir(UNIT_DIR).into_iter().flatten().flatten().map(|entry| entry.path());
        let units = files.filter(|file| file.extension().is_some_and(|extension| extension == "mount"));
        let units: Vec<String> = units.map(|unit| text(&unit)).collect();
        Self::parse(&text("/proc/self/mounts".as_ref()), &text("/etc/fstab".as_ref()), &units.join("\n"))
    }

    pub(super) fn parse(table: &str, fstab: &str, units: &str) -> Self {
        let mut mounts = Self::default();
        for (point, kind) in entries(table) {
            let is_remote_fuse =
                kind.strip_prefix("fuse.").is_some_and(|name| !LOCAL_FUSE_TYPES.contains(&name));
            if is_remote_fuse || REMOTE_TYPES.contains(&kind) {
                mounts.remote.push(point.clone());
            }
            if kind == "autofs" { &mut mounts.expected } else { &mut mounts.mounted }.push(point);
        }
        // Without the kernel's table, everything would seem to be missing.
        if !mounts.mounted.is_empty() {
            mounts.expected.extend(entries(fstab).map(|(point, _)| point));
            let settings = units.lines().filter_map(|line| line.split_once('='));
            let points = settings.filter(|(key, _)| key.trim() == "Where");
            mounts.expected.extend(points.map(|(_, point)| PathBuf::from(point.trim())));
        }
        mounts
    }

    /// The mount point of the file system that holds a resolved path.
    pub(super) fn point_of<'a>(&self, path: &'a Path) -> &'a Path {
        let is_mounted = |dir: &&Path| self.mounted.iter().any(|point| point == dir);
        path.ancestors().find(is_mounted).unwrap_or(Path::new("/"))
    }

    /// A mount point inside a resolved path.
    pub(super) fn below(&self, path: &Path) -> Option<PathBuf> {
        self.mounted.iter().find(|point| point.starts_with(path) && *point != path).cloned()
    }

    fn is_remote(&self, path: &Path) -> bool {
        self.remote.iter().any(|point| point == self.point_of(path))
    }

    /// Whether a file system at `point` would hold the resolved `path`, but there is none.
    pub(super) fn lacks(&self, point: &Path, path: &Path) -> bool {
        path.starts_with(point) && !self.point_of(path).starts_with(point)
    }

    /// Fails if the machine is configured to have a resolved path on a file system that is not mounted.
    pub(super) fn require(&self, path: &Path) -> Result<(), String> {
        match self.expected.iter().find(|point| self.lacks(point, path)) {
            Some(point) => Err(format!("{} is not mounted: mount it", point.display())),
            None => Ok(()),
        }
    }
}

/// The mount point and the type of each line in the format of `/etc/fstab`.
fn entries(text: &str) -> impl Iterator<Item = (PathBuf, &str)> {
    text.lines().filter(|line| !line.trim_start().starts_with('#')).filter_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let point = fields.next()?.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\");
        Some((PathBuf::from(point), fields.next()?))
    })
}

/// Resolves the symbolic links of a path whose end may not exist, and triggers its automount.
pub(super) fn resolve(path: &Path) -> PathBuf {
    let _triggered = fs::read_dir(path);
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = |dir: &Path| Some(fs::canonicalize(dir).ok()?.join(path.strip_prefix(dir).ok()?));
    // Collecting drops the trailing slash, which a file must not have.
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.clone()).components().collect()
}

/// Whether a path, which need not exist, is on one of this machine's own disks. Blocks.
pub(crate) fn is_on_this_machine(path: &Path) -> bool {
    let resolved = resolve(path);
    !Mounts::read().is_remote(&resolved)
}

pub(super) fn has_entries(dir: &Path) -> bool {
    fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
}

/// Checks a data directory before it is used. One that has content is taken as it is.
///
/// # Errors
/// The directory is empty or missing, and belongs on a file system that is not mounted.
pub fn require_mounted(dir: &Path) -> Result<(), String> {
    if has_entries(dir) {
        return Ok(());
    }
    let resolved = resolve(dir);
    Mounts::read().require(&resolved).map_err(|why| format!("cannot use {}, because {why}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_type_of_its_own_file_system_makes_a_path_remote() {
        let table = "a / ext4\nh:/ /nas nfs4\nb /nas/disk xfs\nr /cloud fuse.rclone\nm /pool fuse.mergerfs\n";
        let mounts = Mounts::parse(table, "", "");
        for (path, is_remote) in
            [("/srv", false), ("/nas/b", true), ("/nas/disk/b", false), ("/cloud", true), ("/pool/b", false)]
        {
            assert_eq!(mounts.is_remote(path.as_ref()), is_remote, "{path}");
        }
    }

    #[test]
    fn a_path_needs_the_file_systems_that_the_machine_declares_above_it() {
        let table = "/dev/a / ext4 rw 0 0\n/dev/b /srv ext4 rw 0 0\nsystemd-1 /auto autofs rw 0 0\n\
            systemd-1 /used autofs rw 0 0\nh:/ /used nfs4 rw 0 0\n/dev/e /gone/inner ext4 rw 0 0\n";
        let fstab = "# /dev/x /old ext4\n/dev/a / ext4 defaults\n/dev/b /srv/ ext4 defaults\n/dev/s none swap sw\n\
            h:/ /srv/my\\040nfs nfs nofail\n/dev/d /gone ext4 nofail\n";
        let mounts = Mounts::parse(table, fstab, "[Mount]\nWhat=/dev/c\nWhere = /unit\n");
        for (path, missing) in [
            ("/var/lib/q", None),
            ("/old/q", None),
            ("/srv/q", None),
            ("/used/q", None),
            ("/units", None),
            ("/gone/inner/q", None),
            ("/srv/my nfs/q", Some("/srv/my nfs")),
            ("/auto/q", Some("/auto")),
            ("/unit", Some("/unit")),
        ] {
            let expected = missing.map(|point| format!("{point} is not mounted: mount it"));
            assert_eq!(mounts.require(path.as_ref()).err(), expected, "{path}");
        }
        assert_eq!(Mounts::parse("", fstab, "").require("/gone/q".as_ref()), Ok(()));
    }
}
