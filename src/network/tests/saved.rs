//! The daemon's input on disk.

use std::fs;

use super::{endpoint, sample, tls};
use crate::Desired;
use crate::daemon::load;
use crate::daemon::saved::Saver;

/// Each revision has another task, and another build.
fn at(revision: u32) -> Desired {
    let mut desired = sample(|map| {
        map.revision = revision.into();
        map.endpoints.extend([endpoint(10 + revision, 2, 2)]);
    });
    desired.node.build = revision.to_string();
    desired
}

#[track_caller]
fn assert_loads(dir: &tempfile::TempDir, revision: u32) {
    let loaded = load(dir.path()).unwrap();
    let wanted = at(revision);
    assert_eq!((loaded.node, loaded.map, loaded.tls), (wanted.node, wanted.map, None));
}

#[test]
fn the_saved_map_has_no_keys_and_a_damaged_one_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let mut saver = Saver::new(dir.path().to_owned());
    for revision in [1, 2] {
        let mut desired = at(revision);
        desired.set_tls(tls("key"));
        saver.save(desired).unwrap();
        assert_loads(&dir, revision);
    }
    let path = dir.path().join("map");
    fs::write(&path, &fs::read(&path).unwrap()[..300]).unwrap();
    assert!(load(dir.path()).is_none());
}

#[test]
fn changes_are_appended_and_a_torn_one_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let mut saver = Saver::new(dir.path().to_owned());
    saver.save(at(1)).unwrap();
    let snapshot = fs::read(dir.path().join("map")).unwrap();
    [2, 3].into_iter().for_each(|revision| saver.save(at(revision)).unwrap());
    assert_eq!(fs::read(dir.path().join("map")).unwrap(), snapshot);
    assert_loads(&dir, 3);
    let path = dir.path().join("map-changes");
    fs::write(&path, fs::read(&path).unwrap().split_last().unwrap().1).unwrap();
    assert_loads(&dir, 2);
}

#[test]
fn a_full_journal_gives_way_to_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut saver = Saver::new(dir.path().to_owned());
    let journal_bytes = || fs::metadata(dir.path().join("map-changes")).unwrap().len();
    let mut sizes = Vec::new();
    for letter in ["a", "b", "c", "d"] {
        saver.save(sample(|map| map.services.get_mut(&1).unwrap().stack = letter.repeat(30_000))).unwrap();
        assert!(load(dir.path()).unwrap().map.services[&1].stack.starts_with(letter));
        sizes.push(journal_bytes() / 30_000);
    }
    assert_eq!(sizes, [0, 1, 2, 0]);
}

#[test]
fn new_settings_and_peers_are_saved() {
    let dir = tempfile::tempdir().unwrap();
    let mut saver = Saver::new(dir.path().to_owned());
    saver.save(sample(|_| {})).unwrap();
    assert!(!saver.is_due());
    let changed = sample(|map| {
        map.settings.as_mut().unwrap().tunnel = "wireguard".into();
        map.peers.get_mut(&2).unwrap().down = true;
    });
    saver.save(changed.clone()).unwrap();
    assert_eq!(load(dir.path()).unwrap().map, changed.map);
}

#[test]
fn the_snapshot_of_another_daemon_outdates_the_journal() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut saver = Saver::new(dir.path().to_owned());
    [1, 2].into_iter().for_each(|revision| saver.save(at(revision)).unwrap());
    Saver::new(other.path().to_owned()).save(at(5)).unwrap();
    fs::rename(other.path().join("map"), dir.path().join("map")).unwrap();
    assert_loads(&dir, 5);
    saver.save(at(6)).unwrap();
    assert_loads(&dir, 6);
}
