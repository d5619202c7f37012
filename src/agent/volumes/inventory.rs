//! The node's own record of its volumes, one file each. It lets tasks restart without a manager, and a restored cluster
//! find its data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use prost::Message as _;
use quorate_base::durable;
use quorate_runtime::docker::{VOLUME_RECORD_EXTENSION, volume_record};
use quorate_wire::agent::{FormerData, NodeVolume, VolumeStatus};

use super::disk::{Disk, private_dir};
use super::witness::Witness;

/// A volume and how it is stored. This is a file format.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Held {
    #[prost(message, required, tag = "1")]
    pub(super) volume: NodeVolume,
    /// Its [`Disk`]. Empty if the engine or a driver keeps the data.
    #[prost(string, tag = "2")]
    pub(super) dir: String,
    /// The size of its file system. 0 if it has none.
    #[prost(uint64, tag = "3")]
    pub(super) image_bytes: u64,
    /// The driver of the engine's volume.
    #[prost(string, tag = "4")]
    pub(super) driver: String,
    #[prost(btree_map = "string, string", tag = "5")]
    pub(super) options: BTreeMap<String, String>,
    /// Where the data is.
    #[prost(string, tag = "6")]
    pub(super) path: String,
    #[prost(bool, tag = "7")]
    pub(super) created: bool,
    /// The last failure.
    #[prost(string, tag = "8")]
    pub(super) error: String,
    /// Whether it belongs to a cluster that this node has left. It is then not reported until a leader names it.
    #[prost(bool, tag = "9")]
    pub(super) dormant: bool,
    /// Whether the leader has ordered an earlier role than `volume` has. Nothing may use it then.
    #[prost(bool, tag = "10")]
    pub(super) is_disputed: bool,
    #[prost(message, optional, tag = "11")]
    pub(super) witness: Option<Witness>,
    /// This and the next two fields are as in [`VolumeStatus`].
    #[prost(bool, tag = "12")]
    pub(super) lost: bool,
    #[prost(bool, tag = "13")]
    pub(super) emptied: bool,
    #[prost(bool, tag = "14")]
    pub(super) occupied: bool,
    /// Whether `path` is the volume's location.
    #[prost(bool, tag = "15")]
    pub(super) at_location: bool,
    /// Whether it has been, and has not become a standby copy since. No update may overwrite the data then.
    #[prost(bool, tag = "16")]
    pub(super) was_at_location: bool,
    /// Whether the data is being renamed to its location, or away from it.
    #[prost(bool, tag = "17")]
    pub(super) is_moving: bool,
    /// The directory around `path`, for a copy of a location that is not in the engine.
    #[prost(string, tag = "18")]
    pub(super) copy_dir: String,
    /// See [`Self::work_dir`].
    #[prost(string, tag = "19")]
    pub(super) work_dir: String,
    /// Whether its file system has ever been seen to accept writes.
    #[prost(bool, tag = "20")]
    pub(super) was_writable: bool,
    /// As in [`VolumeStatus`].
    #[prost(bool, tag = "21")]
    pub(super) disk_failed: bool,
    /// Where `path` leads while the data is out of the reach of `docker system prune`.
    #[prost(string, tag = "22")]
    pub(super) sheltered_path: String,
    /// As in [`VolumeStatus`], except that `is_replaced` stands for foreign data.
    #[prost(enumeration = "FormerData", tag = "23")]
    pub(super) former: i32,
    /// Whether another directory or other files have taken the place of its data since a task last ran on it.
    #[prost(bool, tag = "24")]
    pub(super) is_replaced: bool,
    /// The `role_changed_ms` of the standby copy for which former data was put in place.
    #[prost(uint64, tag = "25")]
    pub(super) reclaimed_ms: u64,
    /// The `superseded_ms` since which the data was found to be unchanged.
    #[prost(uint64, tag = "26")]
    pub(super) proven_ms: u64,
}

impl Held {
    pub(super) fn disk(&self) -> Option<Disk> {
        (!self.dir.is_empty()).then(|| Disk(PathBuf::from(&self.dir)))
    }

    /// The directory with its data, unless a driver keeps that.
    pub(super) fn data_dir(&self) -> Option<PathBuf> {
        let is_plain = self.driver == "local" && self.options.is_empty();
        let is_known = !self.path.is_empty();
        let path = if self.sheltered_path.is_empty() { &self.path } else { &self.sheltered_path };
        (is_known && (is_plain || self.disk().is_some())).then(|| PathBuf::from(path))
    }

    /// A directory that is deleted with the volume, and lies outside its file system if it has one.
    pub(super) fn outer_dir(&self, root: &Path) -> Option<PathBuf> {
        let data = self.data_dir()?;
        Some(match self.disk() {
            _ if self.at_location => self.work_dir(root),
            Some(disk) => disk.0,
            None => data.with_file_name(""),
        })
    }

    /// How messages name it.
    pub(super) fn title(&self) -> String {
        if self.is_location() {
            return self.volume.location.clone();
        }
        format!("volume {}/{}", self.volume.namespace, self.volume.name)
    }

    pub(super) fn status(&self) -> VolumeStatus {
        VolumeStatus {
            volume: Some(self.volume.clone()),
            created: self.created,
            path: self.path.clone(),
            error: self.error.clone(),
            lost: self.lost,
            emptied: self.emptied,
            occupied: self.occupied,
            disk_failed: self.disk_failed,
            former: match &self.volume.copy {
                None => FormerData::Unspecified.into(),
                Some(_) if self.at_location && self.is_replaced => FormerData::Foreign.into(),
                Some(_) => self.former,
            },
        }
    }

    fn file(&self, root: &Path) -> PathBuf {
        volume_record(root, &self.volume.engine_name())
    }

    pub(super) fn save(&self, root: &Path) -> io::Result<()> {
        private_dir(root)?;
        durable::replace(&self.file(root), &self.encode_to_vec())
    }

    /// Deletes the data, then the record.
    pub(super) fn erase(&self, root: &Path) -> io::Result<()> {
        self.disk().map_or(Ok(()), |disk| disk.remove())?;
        if self.file(root).exists() {
            fs::remove_file(self.file(root))?;
            durable::sync_directory(root)?;
        }
        Ok(())
    }
}

/// Reads the records. The managers' orders replace one that is damaged.
pub(super) fn load(root: &Path) -> Vec<Held> {
    let files = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    let read = |file: PathBuf| {
        let held = fs::read(&file).ok().and_then(|bytes| Held::decode(bytes.as_slice()).ok());
        held.filter(|held| held.file(root) == file).or_else(|| {
            tracing::warn!(file = %file.display(), "ignoring a damaged volume record");
            None
        })
    };
    files
        .filter(|file| file.extension().is_some_and(|extension| extension == VOLUME_RECORD_EXTENSION))
        .filter_map(read)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_releases_load_without_loss() {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chaos/golden");
        let releases = [
            ("0.2.0", vec![0, 8 << 20]),
            ("0.3.0", vec![0, 0, 8 << 20]),
            ("0.4.0", vec![0, 0, 0, 0, 0, 0, 8 << 20]),
            ("0.5.0", vec![0, 0, 0, 0, 0, 0, 0, 8 << 20]),
        ];
        for (release, expected) in releases {
            let root = golden.join(release).join("agent");
            let records = load(&root);
            let mut sizes: Vec<u64> = records.iter().map(|held| held.image_bytes).collect();
            sizes.sort_unstable();
            assert_eq!(sizes, expected);
            for held in records {
                assert_eq!(held.encode_to_vec(), fs::read(held.file(&root)).unwrap());
            }
        }
    }

    #[test]
    fn the_records_of_synchronous_volumes_load_without_loss() {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chaos/golden/0.5.0/synchronous");
        for machine in ["k1", "k2"] {
            let root = golden.join(machine);
            let records = load(&root);
            assert_eq!(records.len(), 5, "{machine}");
            for held in records {
                let disk = Path::new(&held.dir).parent().unwrap();
                assert!(disk.ends_with(held.volume.disk_id().unwrap()), "{held:?}");
                assert_eq!(held.encode_to_vec(), fs::read(held.file(&root)).unwrap());
            }
        }
    }
}
