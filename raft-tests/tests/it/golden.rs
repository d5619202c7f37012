//! A data directory of each release, which later ones must read: header, log, journal, vote, members, snapshot.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use quorate_base::Rng;
use quorate_model::Revision;
use quorate_raft::{OfflineStore, RaftConfig};
use quorate_storage::{LogOptions, Storage};

use crate::cluster::{Cluster, Disk, config, eventually, written};

const WRITES: u64 = 60;

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden")
}

/// Keeps the data directory of a manager of this release, whose snapshot ends before its log does.
async fn write(file: &Path) {
    let often = RaftConfig { snapshot_every: 40, keep_logs: 5, ..config() };
    let mut cluster = Cluster::started(Cluster::new(3, false, 60, often)).await;
    cluster.write_all(0..WRITES).await;
    cluster.converged(Revision(WRITES)).await;
    eventually("it has a snapshot", || cluster.node(0).status().snapshot).await;
    cluster.stop(0).await;
    let Disk::Sled(dir) = &cluster.members[0].disk else { panic!("not on sled") };
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    let mut archive = tar::Builder::new(zstd::Encoder::new(File::create(file).unwrap(), 19).unwrap());
    archive.append_dir_all(".", dir.path()).unwrap();
    archive.into_inner().unwrap().finish().unwrap();
}

#[tokio::test]
async fn the_data_directories_of_all_releases_are_read() {
    let ours = directory().join(env!("CARGO_PKG_VERSION")).join("data.tar.zst");
    if std::env::var("QUORATE_GOLDEN").is_ok_and(|value| value == "write") {
        write(&ours).await;
    }
    assert!(ours.exists(), "{} is missing: see raft-tests/golden/README.md", ours.display());
    for release in fs::read_dir(directory()).unwrap().map(|entry| entry.unwrap().path()) {
        if !release.is_dir() {
            continue;
        }
        let packed = File::open(release.join("data.tar.zst")).unwrap();
        let dir = tempfile::tempdir().unwrap();
        tar::Archive::new(zstd::Decoder::new(packed).unwrap()).unpack(dir.path()).unwrap();
        let offline = OfflineStore::open(dir.path()).unwrap();
        let name = release.display();
        let voters: Vec<&str> = offline.voters.iter().map(|voter| voter.name.as_str()).collect();
        assert_eq!((offline.manager.as_str(), voters), ("m1", vec!["m1", "m2", "m3"]), "{name}");
        assert!(
            offline.damage.is_empty() && offline.term.0 > 0 && offline.epoch.0 == 1,
            "{name}: {offline:?}"
        );
        assert_eq!(written(&offline.state().unwrap()), (0..WRITES).collect(), "{name}");
        let id = offline.id;
        let last = offline.last.index;
        drop(offline);
        let opened = Storage::open(dir.path(), "m1", LogOptions::default(), &mut Rng::seeded(1)).unwrap();
        assert_eq!(opened.quarantined, None, "{name}");
        assert_eq!((opened.storage.header.get().raft_id, opened.recovered.end), (id.0, last.0 + 1), "{name}");
        opened.storage.close().await;
    }
}

#[test]
fn released_golden_files_are_unchanged() {
    for (file, len, crc) in [
        ("0.1.0/data.tar.zst", 3624, 0xa067_6137),
        ("0.1.0/image.hex", 5262, 0xc455_7150),
        ("0.1.0/log.hex", 6076, 0x4529_3ce1),
        ("0.2.0/data.tar.zst", 4704, 0xefef_8a29),
        ("0.2.0/image.hex", 10_964, 0x1a60_5663),
        ("0.2.0/log.hex", 9419, 0x8e1d_19b7),
        ("0.3.0/data.tar.zst", 4806, 0x5c0f_2f92),
        ("0.3.0/image.hex", 10_964, 0x3414_bbe1),
        ("0.3.0/log.hex", 9852, 0xaae3_2bf7),
        ("0.4.0/data.tar.zst", 4670, 0x2839_2fe9),
        ("0.4.0/image.hex", 14_364, 0x07c6_767d),
        ("0.4.0/log.hex", 13_574, 0x9fe1_6739),
        ("0.5.0/data.tar.zst", 4950, 0xe5c4_c052),
        ("0.5.0/image.hex", 14_364, 0x11e2_d5d4),
        ("0.5.0/log.hex", 13_574, 0xc811_fbb5),
    ] {
        let bytes = fs::read(directory().join(file)).unwrap();
        assert_eq!((bytes.len(), crc32fast::hash(&bytes)), (len, crc), "{file} must never be regenerated");
    }
}
