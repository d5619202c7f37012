//! Reads the volume records of a stopped agent, which need no cluster.

use std::fs;
use std::path::Path;
use std::process::Command;

use prost::Message as _;
use quorate_agent::runtime::docker::VOLUME_RECORD_EXTENSION;
use quorate_model::stack::SOURCE_LABEL;
use quorate_wire::agent::NodeVolume;
use quorate_wire::common::CopyRole;

use super::volumes::{Data, Role, SYNCHRONOUS_IMAGE};

/// The file system of a volume with a size, within its directory.
const DISK_IMAGE: &str = "disk.img";

/// Those fields of the agent's file format that say where the data is.
#[derive(Clone, PartialEq, prost::Message)]
struct Record {
    #[prost(message, required, tag = "1")]
    volume: NodeVolume,
    #[prost(string, tag = "2")]
    dir: String,
    #[prost(uint64, tag = "3")]
    image_bytes: u64,
    #[prost(string, tag = "6")]
    path: String,
    #[prost(bool, tag = "7")]
    created: bool,
    #[prost(bool, tag = "12")]
    lost: bool,
}

impl Record {
    fn describe(self, machine: &str) -> Data {
        let volume = self.volume;
        let role = match volume.role() {
            _ if self.lost => Role::Lost,
            None => Role::Current,
            Some(CopyRole::Standby) => Role::Standby,
            Some(CopyRole::Kept | CopyRole::Retired) => Role::Stale,
            Some(CopyRole::Incoming | CopyRole::Unspecified) => Role::Incomplete,
        };
        let location = Some(volume.location).filter(|location| !location.is_empty());
        let directory = volume.labels.get(SOURCE_LABEL).cloned();
        let (path, disk_image) = match (volume.disk, self.dir.rsplit_once('/')) {
            (Some(part), Some((disk, _))) => {
                (format!("{disk}/mnt/{}/data", part.directory), format!("{disk}/{SYNCHRONOUS_IMAGE}"))
            }
            _ if self.image_bytes > 0 => (self.path, format!("{}/{DISK_IMAGE}", self.dir)),
            _ => (self.path, String::new()),
        };
        Data {
            namespace: volume.namespace,
            name: volume.copy.map_or(volume.name, |copy| copy.volume),
            stack: volume.stack,
            machine: machine.to_owned(),
            role,
            source: location.or(directory).or(volume.image.map(|image| image.path)).unwrap_or_default(),
            path,
            disk_image,
            id: volume.id,
            role_changed_ms: volume.role_changed_ms,
        }
    }
}

/// The data that the records in `dir` describe. `warn` hears of those that cannot be read.
pub(super) fn read(dir: &Path, machine: &str, warn: fn(&str)) -> Vec<Data> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all = Vec::new();
    for file in files.filter(|file| file.extension().is_some_and(|end| end == VOLUME_RECORD_EXTENSION)) {
        match fs::read(&file).and_then(|bytes| Ok(Record::decode(bytes.as_slice())?)) {
            Ok(record) => all.extend(record.created.then(|| record.describe(machine))),
            Err(error) => warn(&format!("the volume of {} is kept, but not listed: {error}", file.display())),
        }
    }
    all
}

/// Makes the path of a volume with a size lead to its data.
pub(super) fn mount(data: &Data) -> Result<(), String> {
    if data.disk_image.is_empty() || Path::new(&data.path).exists() {
        return Ok(());
    }
    let mut command = Command::new("mount");
    command.args(["-t", "ext4", "-o", "loop,nodev,nosuid", &data.disk_image, data.mount_point()]);
    let why = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!("cannot mount {}: {why}", data.disk_image))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use quorate_wire::common::CopyOf;

    use super::*;

    fn golden() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../chaos/golden")
    }

    #[test]
    fn the_records_of_a_release_are_read_as_the_agent_reads_them() {
        for release in ["0.3.0", "0.5.0"] {
            let dir = golden().join(release).join("agent");
            let listed = read(&dir, "m1", |warning| panic!("{warning}"));
            assert_eq!(listed.iter().filter(|data| !data.disk_image.is_empty()).count(), 1);
            let kept = quorate_agent::volumes::kept(&dir);
            for data in listed.iter().filter(|data| !data.disk_image.is_empty()) {
                let disk = kept
                    .iter()
                    .filter_map(|one| one.dir.as_ref())
                    .find(|dir| Path::new(&data.path).starts_with(dir));
                assert_eq!(disk.unwrap().join(DISK_IMAGE), Path::new(&data.disk_image));
            }
        }
    }

    #[test]
    fn the_synchronous_volumes_of_a_release_are_listed_with_their_disks() {
        for (machine, current, standby) in [("k1", 4, 1), ("k2", 1, 4)] {
            let dir = golden().join("0.5.0/synchronous").join(machine);
            let listed = read(&dir, machine, |warning| panic!("{warning}"));
            let count = |role| listed.iter().filter(|data| data.role == role).count();
            assert_eq!([count(Role::Current), count(Role::Standby)], [current, standby], "{machine}");
            let kept = quorate_agent::volumes::kept(&dir);
            for data in &listed {
                let mut disks = kept.iter().filter_map(|one| one.dir.as_ref());
                let disk = disks.find(|dir| Path::new(&data.path).starts_with(dir)).unwrap();
                assert_eq!(disk.join(SYNCHRONOUS_IMAGE), Path::new(&data.disk_image));
            }
        }
    }

    #[test]
    fn a_synchronous_path_is_listed_where_its_disk_can_be_mounted() {
        let disk = Some(quorate_wire::agent::DiskPart { disk_id: "d1".into(), directory: "db.1".into() });
        let volume = NodeVolume { disk, location: "/srv/db".into(), ..NodeVolume::default() };
        let record =
            Record { volume, dir: "/v/disks/d1/x".into(), path: "/srv/db".into(), ..Record::default() };
        let data = record.describe("m1");
        assert_eq!(
            [data.path.as_str(), &data.disk_image, data.mount_point()],
            ["/v/disks/d1/mnt/db.1/data", "/v/disks/d1/data.img", "/v/disks/d1/mnt"]
        );
    }

    #[test]
    fn a_copy_is_listed_under_the_name_of_its_volume() {
        let copy = CopyOf { volume: "shop_db".to_owned(), role: CopyRole::Kept.into(), ..CopyOf::default() };
        let labels = [(SOURCE_LABEL.to_owned(), "./db".to_owned())].into();
        let volume =
            NodeVolume { name: "shop_db.1".to_owned(), copy: Some(copy), labels, ..NodeVolume::default() };
        let data = Record { volume, ..Record::default() }.describe("m1");
        assert_eq!((data.name.as_str(), data.source.as_str(), data.role), ("shop_db", "./db", Role::Stale));
    }
}
