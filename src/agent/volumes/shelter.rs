//! Keeps `docker system prune` from deleting the data of a cluster volume.
//!
//! The engine refuses to remove a volume whose `_data` leads out of its directory for volumes. So the volume's directory is
//! exchanged for one that has only such a link. It stays below the engine's root, and so on the same disk, and running
//! containers notice nothing.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_base::durable::{sync_directory, sync_parent};
use quorate_base::sync::lock;
use quorate_runtime::Fault;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::disk::private_dir;
use super::inventory::Held;
use super::witness::Witness;
use super::{Turn, Volumes, blocking};

/// Beside the engine's `volumes`, which the engine compares as a prefix, so it must start differently. This is a storage format.
const SHELTER: &str = "quorate-volumes";
const DATA: &str = "_data";

/// The two directories of a volume whose mount point is `ROOT/volumes/NAME/_data`.
struct Places {
    in_engine: PathBuf,
    in_shelter: PathBuf,
    /// Relative, so that the engine's root can be moved.
    link_target: PathBuf,
}

impl Places {
    fn of(mount_point: &Path) -> Option<Self> {
        let in_engine = mount_point.parent().filter(|_| mount_point.ends_with(DATA))?;
        let name = in_engine.file_name()?;
        let root = in_engine.parent().filter(|volumes| volumes.ends_with("volumes"))?.parent()?;
        Some(Self {
            in_engine: in_engine.to_owned(),
            in_shelter: root.join(SHELTER).join(name),
            link_target: Path::new("../..").join(SHELTER).join(name).join(DATA),
        })
    }

    fn is_sheltered(&self) -> bool {
        fs::read_link(self.in_engine.join(DATA)).is_ok_and(|target| target == self.link_target)
    }

    fn exchange(&self) -> io::Result<()> {
        renameat_with(CWD, &self.in_engine, CWD, &self.in_shelter, RenameFlags::EXCHANGE)?;
        sync_parent(&self.in_engine)?;
        sync_parent(&self.in_shelter)
    }

    /// Removes the directory with the link from the shelter. Fails if that has anything else.
    fn remove_stand_in(&self) -> io::Result<()> {
        let link = self.in_shelter.join(DATA);
        if link.is_symlink() {
            fs::remove_file(link)?;
        }
        if self.in_shelter.exists() { fs::remove_dir(&self.in_shelter) } else { Ok(()) }
    }
}

/// The directory with the data of a sheltered volume, or else nothing. Blocks.
pub(super) fn data_behind(mount_point: &Path) -> String {
    let places = Places::of(mount_point).filter(Places::is_sheltered);
    places.map(|places| places.in_shelter.join(DATA).to_string_lossy().into_owned()).unwrap_or_default()
}

/// Blocks, and can be repeated after a crash.
fn enter(mount_point: &Path) -> io::Result<()> {
    let places = Places::of(mount_point).ok_or(io::ErrorKind::Unsupported)?;
    // A user's own link protects the data as well.
    if mount_point.is_symlink() {
        return Ok(());
    }
    places.remove_stand_in()?;
    private_dir(&places.in_shelter)?;
    let linked = std::os::unix::fs::symlink(&places.link_target, places.in_shelter.join(DATA));
    let exchanged = linked.and_then(|()| sync_directory(&places.in_shelter)).and_then(|()| places.exchange());
    exchanged.inspect_err(|_| drop(places.remove_stand_in()))
}

/// Makes a volume an ordinary one again, if it is sheltered. Blocks.
pub(super) fn leave(mount_point: &Path) -> io::Result<()> {
    // If the data is gone, the engine removes the link by itself.
    let places = Places::of(mount_point).filter(|places| places.is_sheltered() && places.in_shelter.exists());
    let Some(places) = places else { return Ok(()) };
    places.exchange()?;
    places.remove_stand_in()
}

impl Held {
    /// An empty volume stays, because the engine would give the link, and not the directory, the owner from the image.
    fn needs_shelter(&self) -> bool {
        let is_in_engine = self.dir.is_empty() && !self.is_location() && self.data_dir().is_some();
        let has_data = self.witness.as_ref().is_some_and(Witness::may_have_data);
        is_in_engine && has_data && self.sheltered_path.is_empty() && self.error.is_empty() && !self.dormant
    }
}

impl Volumes {
    /// Shelters a volume that needs it, unless a transfer is using its present path.
    pub(super) async fn shelter(&self, turn: &Turn, name: &str) {
        let Some(mut held) = self.get(name).filter(Held::needs_shelter) else { return };
        let has_failed = lock(&self.failed_shelters).contains(name);
        if has_failed || self.has_transfer(name) {
            return;
        }
        let mount_point = PathBuf::from(&held.path);
        match blocking(turn, move || enter(&mount_point).map(|()| data_behind(&mount_point))).await {
            Ok(path) if !path.is_empty() => {
                held.sheltered_path = path;
                if self.record(turn, &held).await.is_err() {
                    // The link is found again when the volume is next provided.
                    self.announce(held);
                }
                return;
            }
            Ok(_) => {}
            Err(fault) => {
                tracing::warn!(volume = name, %fault, "cannot protect the volume from docker system prune")
            }
        }
        lock(&self.failed_shelters).insert(name.to_owned());
    }

    /// Deletes a volume of the engine with its data, sheltered or not.
    pub(super) async fn remove_from_engine(&self, turn: &Turn, name: &str) -> Result<(), Fault> {
        if let Some(mount_point) = self.ask(Box::pin(self.engine.find_volume(name))).await? {
            blocking(turn, move || leave(mount_point.as_ref())).await?;
        }
        // The removal may fail, and the data must not count as lost meanwhile.
        if let Some(held) = self.get(name).filter(|held| !held.sheltered_path.is_empty()) {
            self.announce(Held { sheltered_path: String::new(), ..held });
        }
        self.ask(Box::pin(self.engine.remove_volume(name))).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume() -> (tempfile::TempDir, PathBuf) {
        let root = tempfile::tempdir().unwrap();
        let mount_point = root.path().join("volumes/db/_data");
        fs::create_dir_all(&mount_point).unwrap();
        fs::write(mount_point.join("rows"), "42").unwrap();
        fs::write(mount_point.with_file_name("record"), "delivered").unwrap();
        (root, mount_point)
    }

    #[test]
    fn the_data_leaves_the_engines_directory_with_its_records_and_returns() {
        let (root, mount_point) = volume();
        assert_eq!(data_behind(&mount_point), "");
        for _ in 0..2 {
            enter(&mount_point).unwrap();
        }
        let data = PathBuf::from(data_behind(&mount_point));
        assert_eq!(data, root.path().join("quorate-volumes/db/_data"));
        assert_eq!(fs::read_to_string(mount_point.join("rows")).unwrap(), "42");
        assert!(data.with_file_name("record").exists());

        for _ in 0..2 {
            leave(&mount_point).unwrap();
        }
        assert!(!mount_point.is_symlink() && mount_point.with_file_name("record").exists());
        assert_eq!(fs::read_to_string(mount_point.join("rows")).unwrap(), "42");
        assert!(!root.path().join("quorate-volumes/db").exists());
    }

    #[test]
    fn other_data_in_the_shelter_is_never_replaced() {
        let (root, mount_point) = volume();
        let earlier = root.path().join("quorate-volumes/db/_data");
        fs::create_dir_all(&earlier).unwrap();
        fs::write(earlier.join("rows"), "earlier").unwrap();
        assert!(enter(&mount_point).is_err());
        assert_eq!(fs::read_to_string(earlier.join("rows")).unwrap(), "earlier");
        assert_eq!(fs::read_to_string(mount_point.join("rows")).unwrap(), "42");
    }
}
