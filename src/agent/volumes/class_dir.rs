//! Decides whether the directory of a storage class is on the file system that it should be on.
//!
//! A directory on the root file system is valid, even for a shared class: its node may be the file server. So a class
//! is withheld only on evidence, which is the machine's configuration, a mount that this agent has seen there before, or
//! a shared directory that does not exist.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_base::durable;

use super::disk::private_dir;
use super::mounts::{self, Mounts, has_entries};

/// A directory that holds volumes.
#[derive(Debug, Clone)]
pub(super) struct ClassDir {
    pub(super) path: PathBuf,
    pub(super) shared: bool,
    /// The file that records the mount point on which it was last seen.
    record: PathBuf,
}

/// Where a class's directory was found.
#[derive(Debug)]
pub(super) struct Location {
    resolved: PathBuf,
    mount_point: PathBuf,
}

impl Location {
    /// Whether the same mount point still holds the directory. This never hangs.
    pub(super) fn is_current(&self) -> bool {
        Mounts::read().point_of(&self.resolved) == self.mount_point
    }
}

impl ClassDir {
    pub(super) fn new(path: &Path, shared: bool, records: &Path) -> Self {
        let name = path.components().collect::<PathBuf>().to_string_lossy().replace('/', "_");
        Self { path: path.to_owned(), shared, record: records.join(format!("{name}.mount")) }
    }

    /// Fails if the directory must not be used now. Blocks, on a network file system perhaps forever.
    pub(super) fn check(&self) -> Result<(), String> {
        let resolved = mounts::resolve(&self.path);
        self.check_in(&Mounts::read(), &resolved)
    }

    /// Like [`Self::check`], and records the mount point.
    pub(super) fn locate(&self) -> Result<Location, String> {
        let resolved = mounts::resolve(&self.path);
        self.locate_in(&Mounts::read(), resolved)
    }

    fn last_mount_point(&self) -> Option<PathBuf> {
        fs::read_to_string(&self.record).ok().filter(|text| !text.is_empty()).map(PathBuf::from)
    }

    fn check_in(&self, mounts: &Mounts, resolved: &Path) -> Result<(), String> {
        mounts.require(resolved)?;
        if let Some(point) = self.last_mount_point().filter(|point| mounts.lacks(point, resolved)) {
            return Err(format!(
                "{} is not mounted: mount it (if it is no longer a mount point, remove the note {})",
                point.display(),
                self.record.display()
            ));
        }
        if self.shared && !may_hold_shared(resolved, mounts.point_of(resolved)) {
            return Err(format!(
                "{} does not exist: mount the shared file system, or create the directory on it",
                self.path.display()
            ));
        }
        Ok(())
    }

    fn locate_in(&self, mounts: &Mounts, resolved: PathBuf) -> Result<Location, String> {
        self.check_in(mounts, &resolved)?;
        let mount_point = mounts.point_of(&resolved).to_owned();
        // The file system of the agent's own directory cannot be the missing one.
        let is_separate = mounts.point_of(&mounts::resolve(&self.record)) != mount_point;
        if is_separate && self.last_mount_point().as_ref() != Some(&mount_point) {
            self.remember(&mount_point);
        }
        Ok(Location { resolved, mount_point })
    }

    fn remember(&self, mount_point: &Path) {
        let saved = self.record.parent().map_or(Ok(()), private_dir);
        let saved =
            saved.and_then(|()| durable::replace(&self.record, mount_point.to_string_lossy().as_bytes()));
        if let Err(error) = saved {
            tracing::warn!(file = %self.record.display(), %error, "cannot record the mount point of a storage class");
        }
    }
}

/// Whether a shared directory exists, or may be created. An empty directory above it looks like an unused mount point.
fn may_hold_shared(dir: &Path, mount_point: &Path) -> bool {
    let Some(existing) = dir.ancestors().find(|dir| dir.exists()) else { return false };
    let is_on_root = mount_point == Path::new("/");
    existing == dir || (!is_on_root && (existing == mount_point || has_entries(existing)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_is_withheld_while_its_file_system_is_away() {
        let machine = tempfile::tempdir().unwrap();
        let root = machine.path().canonicalize().unwrap();
        let point = root.join("nfs");
        fs::create_dir(&point).unwrap();
        let unmounted = Mounts::parse("a / ext4", "", "");
        let mounted = Mounts::parse(&format!("a / ext4\nb {} nfs", point.display()), "", "");
        let why = |name: &str, shared, mounts| {
            let dir = ClassDir::new(&point.join(name), shared, &root.join("agent"));
            dir.locate_in(mounts, dir.path.clone()).err().unwrap_or_default()
        };

        assert!(why("shared", true, &unmounted).contains("does not exist"));
        assert_eq!(why("local", false, &unmounted), "", "nothing says that it has a disk of its own");
        for (name, shared) in [("shared", true), ("local", false)] {
            assert_eq!(why(name, shared, &mounted), "");
            assert!(why(name, shared, &unmounted).contains("nfs is not mounted"));
            assert_eq!(why(name, shared, &mounted), "");
        }
        assert!(!has_entries(&point));

        fs::create_dir(point.join("exported")).unwrap();
        assert_eq!(why("exported", true, &unmounted), "", "a file server has it on its own disk");
    }
}
