//! The two machines with synchronous volumes. No daemon is started, because their data would dial their addresses.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_raft::{Backup, OfflineStore};
use quorate_state::pb::DiskPair;
use quorate_wire::common::SyncState;
use serde::Deserialize;
use tempfile::TempDir;

use super::RELEASE;
use crate::released::clusters::golden;
use crate::released::{extract, succeed};

const MANAGER: &str = "k1/var/lib/quorate/node/manager";
/// The format of `expected/ID.entries`, without the owner and the number of links, which `debugfs` may not restore.
const ENTRY_FORMAT: &str = "%y %m %P %l\n";
/// Where DRBD 8.4's metadata has the disk's size in sectors, and the generation of its data.
const SIZE_OFFSET: u64 = 0;
const GENERATION_OFFSET: u64 = 8;
const SECTOR_BYTES: u64 = 512;

/// An entry of `expected/disks.json`: the directories of a disk's copies in the archive.
#[derive(Deserialize)]
struct Disk {
    primary: PathBuf,
    standby: PathBuf,
}

impl Disk {
    /// The paths of one of its files on the primary and on the standby.
    fn copies(&self, archive: &Path, file: &str) -> [PathBuf; 2] {
        [&self.primary, &self.standby].map(|directory| archive.join(directory).join(file))
    }
}

fn unpack() -> (TempDir, BTreeMap<String, Disk>) {
    let archive = extract(&golden(RELEASE), "synchronous.tar.zst");
    let text = fs::read(archive.path().join("expected/disks.json")).unwrap();
    let disks: BTreeMap<String, Disk> = serde_json::from_slice(&text).unwrap();
    assert_eq!(disks.len(), 2);
    (archive, disks)
}

/// A program of e2fsprogs, which only root has on its path.
fn file_system_tool(name: &str) -> Command {
    let mut command = Command::new(name);
    command.env("PATH", "/usr/sbin:/sbin");
    command
}

fn number_at(file: &Path, offset: u64) -> u64 {
    let mut bytes = [0; 8];
    File::open(file).unwrap().read_exact_at(&mut bytes, offset).unwrap();
    u64::from_be_bytes(bytes)
}

#[test]
fn the_log_and_the_backup_show_both_pairs_in_sync() {
    let (archive, disks) = unpack();
    let backup = Backup::read(&archive.path().join("cluster.backup")).unwrap();
    assert_eq!(backup.version, RELEASE);
    let store = OfflineStore::open(&archive.path().join(MANAGER)).unwrap();
    assert!(store.damage.is_empty(), "{:?}", store.damage);
    let replayed = store.state().unwrap();
    for state in [backup.state(), &replayed] {
        assert_eq!(state.count::<DiskPair>(), disks.len());
        for pair in state.list::<DiskPair>("") {
            let (Some(primary), Some(standby)) = (&pair.primary, &pair.standby) else { panic!("{pair:?}") };
            let disk = &disks[&primary.id];
            for (copy, directory) in [(primary, &disk.primary), (standby, &disk.standby)] {
                assert!(directory.starts_with(&copy.node) && directory.ends_with(&copy.id), "{copy:?}");
            }
            assert_eq!(pair.state(), SyncState::InSync);
            for image in disk.copies(archive.path(), "data.img") {
                assert_eq!(fs::metadata(image).unwrap().len(), pair.size_bytes);
            }
        }
    }
}

#[test]
fn the_metadata_of_both_copies_has_their_size_and_one_generation() {
    let (archive, disks) = unpack();
    for (id, disk) in &disks {
        let sizes = disk.copies(archive.path(), "data.img").map(|image| fs::metadata(image).unwrap().len());
        let metadata = disk.copies(archive.path(), "drbd.img");
        assert_eq!(
            metadata.each_ref().map(|file| number_at(file, SIZE_OFFSET) * SECTOR_BYTES),
            sizes,
            "{id}"
        );
        // The lowest bit is the role.
        let [primary, standby] = metadata.map(|file| number_at(&file, GENERATION_OFFSET));
        assert_eq!(primary, standby | 1, "{id}");
    }
}

#[test]
fn both_copies_have_every_file() {
    let (archive, disks) = unpack();
    for (id, disk) in &disks {
        let expected = archive.path().join("expected").join(id);
        let entries = fs::read_to_string(expected.with_extension("entries")).unwrap();
        let mut entries: Vec<&str> =
            entries.lines().map(|line| line.splitn(3, ' ').last().unwrap()).collect();
        entries.sort_unstable();
        for image in disk.copies(archive.path(), "data.img") {
            // The power was cut while it was mounted.
            succeed(file_system_tool("e2fsck").args(["-p", "-E", "journal_only"]).arg(&image));
            succeed(file_system_tool("e2fsck").arg("-fn").arg(&image));
            let files = tempfile::tempdir_in(&archive).unwrap();
            succeed(file_system_tool("debugfs").args(["-R", "rdump / ."]).arg(&image).current_dir(&files));

            let checksums = expected.with_extension("sha256");
            succeed(Command::new("sha256sum").arg("--check").arg(checksums).current_dir(&files));
            let find = [".", "-mindepth", "1", "-printf", ENTRY_FORMAT];
            let found = succeed(Command::new("find").args(find).current_dir(&files));
            let mut found: Vec<&str> = found.lines().collect();
            found.sort_unstable();
            assert_eq!(found, entries, "{}", image.display());
        }
    }
}
