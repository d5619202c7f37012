//! Inspecting, replacing and retiring data directories.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use bytes::Bytes;
use quorate_base::ClusterId;
use quorate_storage::{LogOptions, OpenError, ReadOnlyStore, SnapshotId, StagedStore, Storage};

use crate::place::{append, cut_short, entries, entry, forget_journal, next_rng};

fn open(dir: &Path, node: &str) -> Result<Storage, OpenError> {
    Storage::open(dir, node, LogOptions::default(), &mut next_rng()).map(|opened| opened.storage)
}

/// A store of manager m1 with so many entries; its Raft id.
async fn filled(dir: &Path, count: u64) -> u64 {
    let storage = open(dir, "m1").unwrap();
    append(&storage.log, 0, entries(0..count, 1)).await;
    storage.header.join_cluster(ClusterId::from_u128(5), 2).unwrap();
    let id = storage.header.get().raft_id;
    storage.close().await;
    id
}

/// Every file below a directory with its content.
fn content(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(content(&path));
        } else {
            all.insert(path.display().to_string(), fs::read(&path).unwrap());
        }
    }
    all
}

#[tokio::test]
async fn read_only_access_changes_nothing_and_takes_the_lock() {
    let dir = tempfile::tempdir().unwrap();
    let id = filled(dir.path(), 300).await;
    let before = content(dir.path());
    let found = ReadOnlyStore::open(dir.path()).unwrap();
    assert_eq!((found.header.raft_id, found.header.node.as_str()), (id, "m1"));
    let log = found.log.as_ref().unwrap();
    let mut read = Vec::new();
    while let Some(more) = Some(log.read(read.len() as u64).unwrap()).filter(|more| !more.is_empty()) {
        read.extend(more);
    }
    assert_eq!(read, entries(0..300, 1));
    assert!(matches!(open(dir.path(), "m1"), Err(OpenError::Locked { .. })));
    drop(found);
    assert_eq!(content(dir.path()), before);
    let running = open(dir.path(), "m1").unwrap();
    assert!(matches!(ReadOnlyStore::open(dir.path()), Err(OpenError::Locked { .. })));
    running.close().await;
}

#[tokio::test]
async fn a_damaged_log_is_reported_and_left_as_it_is() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path(), 300).await;
    forget_journal(dir.path());
    cut_short(dir.path());
    let before = content(dir.path());
    assert!(ReadOnlyStore::open(dir.path()).unwrap().log.unwrap().damage.unwrap().is_damage());
    assert_eq!(content(dir.path()), before);
}

/// What a crash leaves of a store of so many entries of 4 KiB, the first of them in a snapshot, too.
async fn crashed(dir: &Path, count: u64, in_snapshot: u64) {
    let running = tempfile::tempdir().unwrap();
    // No timed checkpoint, so that the contents of sled do not depend on the machine's speed.
    let options = LogOptions { checkpoint_delay: std::time::Duration::MAX, ..LogOptions::default() };
    let storage = Storage::open(running.path(), "m1", options, &mut next_rng()).unwrap().storage;
    storage.header.join_cluster(ClusterId::from_u128(5), 2).unwrap();
    for from in (0..count).step_by(50) {
        let some = (from..from + 50).map(|i| entry(i, 1, 4096)).collect();
        append(&storage.log, from, some).await;
    }
    let id = SnapshotId { index: in_snapshot - 1, term: 1 };
    storage.snapshots.write(id, Bytes::new(), |_| Ok(())).await.unwrap();
    copy(running.path(), dir);
    storage.close().await;
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, name) = entry.map(|entry| (entry.path(), entry.file_name())).unwrap();
        if path.is_dir() {
            copy(&path, &to.join(name));
        } else {
            fs::copy(&path, to.join(name)).unwrap();
        }
    }
}

/// Flips a bit at each of `places` offsets in a file and returns how many entries survive each time. Any loss
/// must be reported.
fn flipped(dir: &Path, file: &str, places: usize, all: u64) -> Vec<u64> {
    let path = dir.join("log").join(file);
    let bytes = fs::read(&path).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let left = (0..places).map(|place| {
        let mut damaged = bytes.clone();
        damaged[used * place / places] ^= 0x10;
        fs::write(&path, damaged).unwrap();
        let found = ReadOnlyStore::open(dir).unwrap();
        let log = found.log.as_ref().unwrap();
        let end = log.recovered.end;
        assert!(end == all || log.damage.is_some(), "{file}, {place} of {places}: {end}");
        if end > log.recovered.start {
            assert_eq!(log.read(end - 1).unwrap(), [entry(end - 1, 1, 4096)], "{file}, {place} of {places}");
        }
        end
    });
    let left = left.collect();
    fs::write(&path, bytes).unwrap();
    left
}

#[tokio::test]
async fn a_flipped_bit_leaves_what_lies_before_it() {
    let dir = tempfile::tempdir().unwrap();
    crashed(dir.path(), 400, 10).await;
    for file in ["conf", "mark"] {
        assert_eq!(flipped(dir.path(), file, 3, 400), [400; 3], "{file}");
    }
    // Frames of 50 entries each, after one with the owner record.
    assert_eq!(flipped(dir.path(), "journal.1", 8, 400), [10, 10, 50, 100, 150, 200, 250, 300]);
}

#[tokio::test]
async fn the_journal_alone_is_enough_behind_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    crashed(dir.path(), 4500, 4000).await;
    assert_eq!(flipped(dir.path(), "db", 4, 4500), [4500; 4]);
}

#[tokio::test]
async fn a_staged_store_takes_the_place_of_a_store_which_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let old = filled(dir.path(), 100).await;
    let staged = StagedStore::begin(dir.path(), "m1", &mut next_rng()).unwrap();
    append(&staged.storage().log, 0, entries(0..3, 9)).await;
    let new = staged.storage().header.get().raft_id;
    assert_ne!(new, old);
    let kept = staged.install().await.unwrap().unwrap();
    let storage = open(dir.path(), "m1").unwrap();
    assert_eq!((storage.header.get().raft_id, storage.log.bounds().end), (new, 3));
    storage.close().await;
    assert_eq!(ReadOnlyStore::open(&kept).unwrap().log.unwrap().recovered.end, 100);
}

#[tokio::test]
async fn a_staged_store_from_a_store_that_was_set_aside_takes_the_place_of_the_present_one() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path(), 10).await;
    let aside = dir.path().join("quarantine/1");
    filled(&aside, 100).await;
    let staged = StagedStore::begin(&aside, "m1", &mut next_rng()).unwrap();
    let new = staged.storage().header.get().raft_id;
    let kept = staged.install().await.unwrap().unwrap();
    let storage = open(dir.path(), "m1").unwrap();
    assert_eq!(storage.header.get().raft_id, new);
    storage.close().await;
    assert_eq!(ReadOnlyStore::open(&kept).unwrap().log.unwrap().recovered.end, 10);
    assert_eq!(ReadOnlyStore::open(&aside).unwrap().log.unwrap().recovered.end, 100);
}

#[tokio::test]
async fn a_new_store_belongs_to_the_owner_of_the_directory_when_written_as_root() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path(), 10).await;
    let owner = 12_345;
    std::os::unix::fs::chown(dir.path(), Some(owner), Some(owner)).expect("this test needs root");
    StagedStore::begin(dir.path(), "m1", &mut next_rng()).unwrap().install().await.unwrap();
    let mut directories = vec![dir.path().to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
            let meta = entry.metadata().unwrap();
            assert_eq!((meta.uid(), meta.gid()), (owner, owner), "{}", entry.path().display());
            directories.extend(meta.is_dir().then(|| entry.path()));
        }
    }
}

#[tokio::test]
async fn an_abandoned_staged_store_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let old = filled(dir.path(), 100).await;
    let staged = StagedStore::begin(dir.path(), "m1", &mut next_rng()).unwrap();
    staged.storage().clone().close().await;
    drop(staged);
    let storage = open(dir.path(), "m1").unwrap();
    assert_eq!((storage.header.get().raft_id, storage.log.bounds().end), (old, 100));
    assert!(!dir.path().join("next.tmp").exists());
    storage.close().await;
}

#[tokio::test]
async fn a_crash_between_any_two_steps_leaves_the_new_store() {
    for steps in 0..=6 {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path(), 100).await;
        let at = |part: &str| dir.path().join(part);
        let new = filled(&at("next"), 7).await;
        fs::remove_file(at("next/lock")).unwrap();
        let kept = format!("quarantine/before-{new:016x}");
        fs::create_dir_all(at(&kept)).unwrap();
        let out = ["header", "log", "images"].map(|part| (part.to_owned(), format!("{kept}/{part}")));
        let into = ["log", "images", "header"].map(|part| (format!("next/{part}"), part.to_owned()));
        for (from, to) in out.iter().chain(&into).take(steps) {
            fs::rename(at(from), at(to)).unwrap();
        }
        let storage = open(dir.path(), "m1").unwrap();
        assert_eq!((storage.header.get().raft_id, storage.log.bounds().end), (new, 7), "after {steps} steps");
        storage.close().await;
        assert_eq!(
            ReadOnlyStore::open(&at(&kept)).unwrap().log.unwrap().recovered.end,
            100,
            "after {steps} steps"
        );
    }
}

#[tokio::test]
async fn a_directory_that_holds_anything_is_not_written_over() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path(), 10).await;
    let before = content(dir.path());
    let refused = StagedStore::begin_empty(dir.path(), "m1", &mut next_rng()).unwrap_err();
    assert!(matches!(refused, OpenError::NotEmpty { .. }), "{refused}");
    assert_eq!(content(dir.path()), before);
    let fresh = dir.path().join("fresh");
    drop(StagedStore::begin_empty(&fresh, "m1", &mut next_rng()).unwrap());
}

#[tokio::test]
async fn a_retired_store_never_opens_again_but_can_be_looked_at() {
    let dir = tempfile::tempdir().unwrap();
    filled(dir.path(), 10).await;
    let storage = open(dir.path(), "m1").unwrap();
    storage.header.retire(7).unwrap();
    storage.close().await;
    let refused = open(dir.path(), "m1").unwrap_err();
    assert!(matches!(refused, OpenError::Retired { epoch: 2, by: 7, .. }), "{refused}");
    assert_eq!(ReadOnlyStore::open(dir.path()).unwrap().header.retired, Some(7));
}
