//! The storage classes of a node, and where each puts a volume.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_base::Clock;
use quorate_model::volume::DEFAULT_CLASS;
use quorate_runtime::config::StorageClass;
use quorate_wire::agent::NodeVolume;
use quorate_wire::common::StorageOffer;

use super::class_dir::ClassDir;
use super::disk::{self, Disk};
use super::inventory::Held;
use super::synchronous::Disks;

/// The share of a disk that the default capacity leaves free, which keeps the node out of disk pressure.
const HEADROOM_PERCENT: u64 = 15;

/// The declared classes, and the default one.
#[derive(Debug)]
pub(super) struct Classes {
    root: PathBuf,
    /// Where the mount points of their directories are recorded.
    mount_records: PathBuf,
    pub(super) all: BTreeMap<String, StorageClass>,
}

/// What a node offers of a class in `dir`, where volumes already take up `taken` bytes. Blocks.
pub(super) fn offer(class: &StorageClass, dir: &Path, taken: u64) -> StorageOffer {
    let capacity = || class.capacity.unwrap_or_else(|| taken + spare(dir));
    StorageOffer {
        capacity_bytes: if class.shared { 0 } else { capacity() },
        shared: class.shared,
        unenforced: unenforced(class).unwrap_or_default(),
    }
}

impl Classes {
    pub(super) fn new(root: PathBuf, data_dir: &Path, mut all: BTreeMap<String, StorageClass>) -> Self {
        all.entry(DEFAULT_CLASS.to_owned()).or_default();
        Self { root, mount_records: data_dir.join("mounts"), all }
    }

    /// The directory for a class's volumes. `None` if a driver keeps them.
    pub(super) fn dir(&self, class: &StorageClass) -> Option<ClassDir> {
        let path = class.path.as_ref().unwrap_or(&self.root);
        class.driver.is_none().then(|| ClassDir::new(path, class.shared, &self.mount_records))
    }

    /// The node's synchronous disks, which lie in the directories of its local classes.
    pub(super) fn disks(&self, clock: Clock) -> Disks {
        let local = self.all.iter().filter(|(_, class)| !class.shared);
        let dirs = local.filter_map(|(name, class)| Some((name.clone(), self.dir(class)?)));
        Disks::new(ClassDir::new(&self.root, false, &self.mount_records), dirs.collect(), clock)
    }

    /// A volume's directory and the one that holds it. Its class may have moved or gone since it was created.
    pub(super) fn dirs_of(&self, held: &Held) -> Option<(Disk, ClassDir)> {
        let disk = held.disk()?;
        let parent = ClassDir::new(disk.0.parent()?, held.volume.shared, &self.mount_records);
        Some((disk, parent))
    }

    /// Decides how a new volume is stored.
    pub(super) fn plan(&self, volume: &NodeVolume) -> Result<Held, String> {
        let name = volume.engine_name();
        let size = volume.size_bytes;
        let held = Held { volume: volume.clone(), driver: "local".to_owned(), ..Held::default() };
        if volume.image.is_some() {
            return Ok(held);
        }
        if !volume.driver.is_empty() {
            return Ok(Held {
                driver: volume.driver.clone(),
                options: volume.driver_options.clone(),
                ..held
            });
        }
        let class = self
            .all
            .get(&volume.class)
            .ok_or_else(|| format!("the node has no storage class {}", volume.class))?;
        if let Some(driver) = &class.driver {
            let fill = |(key, value): (&String, &String)| {
                let value = value.replace("{name}", &name).replace("{size}", &size.to_string());
                (key.clone(), value.replace("{size_gib}", &size.div_ceil(1 << 30).to_string()))
            };
            let options = class.options.iter().filter(|(_, value)| size > 0 || !value.contains("{size"));
            return Ok(Held { driver: driver.clone(), options: options.map(fill).collect(), ..held });
        }
        let image_bytes = if unenforced(class).is_none() { size } else { 0 };
        if image_bytes == 0 && class.path.is_none() {
            return Ok(held);
        }
        let disk = Disk(class.path.as_ref().unwrap_or(&self.root).join(name));
        let path = disk.data().to_string_lossy().into_owned();
        let options = bind_options(&path);
        Ok(Held { dir: disk.0.to_string_lossy().into_owned(), path, image_bytes, options, ..held })
    }
}

/// Makes a directory a volume of the engine. Unlike a bind mount, that starts with the content and the owner of the image's
/// directory.
pub(super) fn bind_options(path: &str) -> BTreeMap<String, String> {
    let options = [("type", "none"), ("o", "bind"), ("device", path)];
    options.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

fn unenforced(class: &StorageClass) -> Option<String> {
    match class.driver {
        Some(_) if class.options.values().any(|value| value.contains("{size")) => None,
        Some(_) => Some("the class passes no size to its driver".to_owned()),
        None if class.shared => Some("the class is a shared directory".to_owned()),
        None => disk::obstacle(),
    }
}

/// The free space above the headroom, in whole GiB or MiB.
pub(super) fn spare(path: &Path) -> u64 {
    let Some(stat) = path.ancestors().find_map(|dir| nix::sys::statvfs::statvfs(dir).ok()) else { return 0 };
    let usable = stat.blocks().saturating_sub(stat.blocks_free()) + stat.blocks_available();
    let bytes =
        stat.blocks_available().saturating_sub(usable * HEADROOM_PERCENT / 100) * stat.fragment_size();
    bytes - bytes % if bytes >> 30 > 0 { 1 << 30 } else { 1 << 20 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_class_has_its_own_backing() {
        let options =
            [("size", "{size_gib}"), ("share", "/{name}")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        let san =
            StorageClass { driver: Some("san".into()), options, shared: true, ..StorageClass::default() };
        let nfs = StorageClass { path: Some("/nfs".into()), shared: true, ..StorageClass::default() };
        let classes =
            Classes::new("/v".into(), "/a".as_ref(), [("san".into(), san), ("nfs".into(), nfs)].into());
        let plan = |class: &str, size_bytes| {
            let namespace = "shop".into();
            let id = "db.1".into();
            let class = class.into();
            let held =
                classes.plan(&NodeVolume { namespace, id, class, size_bytes, ..NodeVolume::default() })?;
            Ok(format!(
                "{} {} {}",
                held.driver,
                held.image_bytes,
                Vec::from_iter(held.options.into_values()).join(",")
            ))
        };
        assert_eq!(plan("local", 0), Ok("local 0 ".to_owned()));
        assert_eq!(plan("san", 3 << 29), Ok("san 0 /shop_db.1,2".to_owned()));
        assert_eq!(plan("san", 0), Ok("san 0 /shop_db.1".to_owned()));
        assert_eq!(plan("nfs", 1 << 30), Ok("local 0 /nfs/shop_db.1/mnt/data,bind,none".to_owned()));
        assert_eq!(plan("ssd", 0), Err("the node has no storage class ssd".to_owned()));
    }
}
