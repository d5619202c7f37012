use std::io::Write;
use std::sync::Mutex;

use bytes::Bytes;
use quorate_base::Rng;
use quorate_storage::{LogOptions, MemoryDisk, SnapshotId, SnapshotStore, Storage, StorageError};

use crate::place::Place;

fn id(index: u64) -> SnapshotId {
    SnapshotId { index, term: 3 }
}

fn body(index: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    let mut rng = Rng::seeded(index);
    bytes.chunks_mut(8).for_each(|c| c.copy_from_slice(&rng.next_u64().to_le_bytes()[..c.len()]));
    bytes
}

async fn write(snapshots: &SnapshotStore, index: u64, len: usize) {
    let meta = Bytes::from(format!("meta {index}"));
    snapshots.write(id(index), meta, move |w| w.write_all(&body(index, len))).await.unwrap();
}

fn content(snapshots: &SnapshotStore) -> (SnapshotId, Bytes, Vec<u8>) {
    let snapshot = snapshots.newest().unwrap();
    let read = snapshot.read(|r| {
        let mut out = Vec::new();
        r.read_to_end(&mut out).map(|_| out)
    });
    (snapshot.id(), snapshot.meta().clone(), read.unwrap())
}

#[tokio::test]
async fn the_newest_snapshot_is_read_back_and_two_are_kept() {
    for place in Place::both() {
        let opened = place.open(LogOptions::default());
        assert!(opened.storage.snapshots.newest().is_none());
        for index in 1..=4 {
            write(&opened.storage.snapshots, index, 700_000).await;
        }
        opened.storage.close().await;

        let opened = place.open(LogOptions::default());
        let expected = (id(4), Bytes::from_static(b"meta 4"), body(4, 700_000));
        assert_eq!(content(&opened.storage.snapshots), expected);
        let names = match &place {
            Place::Sled(dir) => {
                let dir = std::fs::read_dir(dir.path().join("images")).unwrap();
                dir.map(|e| e.unwrap().file_name().into_string().unwrap()).collect()
            }
            Place::Memory(disk) => disk.file_names(),
        };
        assert_eq!(names.iter().filter(|n| n.contains("image-")).count(), 2, "{names:?}");
        let headers = opened.storage.snapshots.headers().unwrap().into_iter().map(Result::unwrap);
        let newest = opened.storage.snapshots.newest().unwrap();
        let ids = [id(4), id(3)];
        assert!(headers.clone().map(|header| header.id).eq(ids));
        assert!(headers.clone().all(|header| header.state_bytes == 700_000));
        assert_eq!(headers.clone().next().map(|header| header.file_bytes), Some(newest.file_len()));
        opened.storage.close().await;
    }
}

#[tokio::test]
async fn a_damaged_snapshot_is_skipped_with_a_warning() {
    let disk = MemoryDisk::new();
    let place = Place::Memory(disk.clone());
    let opened = place.open(LogOptions::default());
    write(&opened.storage.snapshots, 1, 5000).await;
    write(&opened.storage.snapshots, 2, 5000).await;
    opened.storage.close().await;
    let newest = disk.file_names().into_iter().filter(|n| n.contains("image-")).max().unwrap();
    assert!(disk.damage_file(&newest));

    let opened = place.open(LogOptions::default());
    assert_eq!(content(&opened.storage.snapshots).2, body(1, 5000));
    assert_eq!(opened.damaged_snapshots.len(), 1);
    assert!(opened.damaged_snapshots[0].reason.ends_with("body checksum mismatch"));
}

#[tokio::test]
async fn a_snapshot_travels_in_chunks() {
    for place in Place::both() {
        let from = place.open(LogOptions::default());
        let to = MemoryDisk::new();
        let to = Place::Memory(to).open(LogOptions::default());
        write(&from.storage.snapshots, 9, 3_000_000).await;
        let snapshot = from.storage.snapshots.newest().unwrap();
        // A newer one replaces it meanwhile, twice: the open file stays readable.
        write(&from.storage.snapshots, 10, 10).await;
        write(&from.storage.snapshots, 11, 10).await;
        let mut receiver = to.storage.snapshots.receive().unwrap();
        while receiver.received() < snapshot.file_len() {
            let chunk =
                from.storage.snapshots.chunk(snapshot.clone(), receiver.received(), 1 << 20).await.unwrap();
            receiver.write(&chunk).unwrap();
        }
        assert_eq!(receiver.finish().unwrap().id(), id(9));
        assert_eq!(content(&to.storage.snapshots).2, body(9, 3_000_000));
        from.storage.close().await;
    }
}

#[tokio::test]
async fn a_transfer_that_is_incomplete_or_damaged_installs_nothing() {
    let disk = MemoryDisk::new();
    let storage = Place::Memory(disk.clone()).open(LogOptions::default()).storage;
    write(&storage.snapshots, 9, 100_000).await;
    let snapshot = storage.snapshots.newest().unwrap();
    let whole = snapshot.chunk(0, usize::MAX).unwrap();
    let mut flipped = whole.to_vec();
    flipped[50_000] ^= 1;
    for bad in [&whole[..whole.len() - 1], &whole[..10], &flipped[..], b"", &[0; 100]] {
        let mut receiver = storage.snapshots.receive().unwrap();
        receiver.write(bad).unwrap();
        assert!(receiver.finish().unwrap_err().is_damage());
    }
    let mut abandoned = storage.snapshots.receive().unwrap();
    abandoned.write(&whole[..5]).unwrap();
    drop(abandoned);
    assert_eq!(disk.file_names().len(), 2, "{:?}", disk.file_names());
    assert_eq!(content(&storage.snapshots).0, id(9));
}

#[tokio::test]
async fn a_failing_producer_leaves_the_old_snapshot() {
    let storage = Place::Memory(MemoryDisk::new()).open(LogOptions::default()).storage;
    write(&storage.snapshots, 1, 100).await;
    let failing = |w: &mut dyn Write| w.write_all(b"half").and_then(|()| Err(std::io::Error::other("stop")));
    let e = storage.snapshots.write(id(2), Bytes::new(), failing).await.unwrap_err();
    assert!(matches!(e, StorageError::Io { .. }), "{e}");
    assert_eq!(content(&storage.snapshots).0, id(1));
}

#[tokio::test]
async fn work_on_snapshots_is_reported_with_its_outcome() {
    static OBSERVED: Mutex<Vec<(&str, Option<u64>)>> = Mutex::new(Vec::new());
    let storage = Place::Memory(MemoryDisk::new()).open(LogOptions::default()).storage;
    write(&storage.snapshots, 1, 100).await;
    storage.snapshots.set_observer(|op, _, bytes| OBSERVED.lock().unwrap().push((op, bytes)));
    write(&storage.snapshots, 2, 100).await;
    let failing = |_: &mut dyn Write| Err(std::io::Error::other("stop"));
    storage.snapshots.write(id(3), Bytes::new(), failing).await.unwrap_err();
    let snapshot = storage.snapshots.newest().unwrap();
    let bytes = Some(snapshot.file_len());
    storage.snapshots.load_with(snapshot, |_| Ok(())).await.unwrap();
    assert_eq!(*OBSERVED.lock().unwrap(), [("build", bytes), ("build", None), ("install", bytes)]);
}

#[tokio::test]
async fn a_finished_snapshot_survives_power_cuts_and_an_unfinished_one_leaves_no_trace() {
    for seed in 0..100 {
        let disk = MemoryDisk::new();
        let mut rng = Rng::seeded(seed);
        let opened = Storage::open_memory(&disk, "m1", LogOptions::default(), &mut rng).unwrap();
        write(&opened.storage.snapshots, 1, 4000).await;
        let mut receiver = opened.storage.snapshots.receive().unwrap();
        let whole = opened.storage.snapshots.newest().unwrap().chunk(0, usize::MAX).unwrap();
        receiver.write(&whole[..rng.below(whole.len() as u64) as usize]).unwrap();
        if rng.chance(0.5) {
            write(&opened.storage.snapshots, 2, 4000).await;
        }
        let newest = content(&opened.storage.snapshots);
        disk.power_cut(rng.next_u64());
        let opened = Storage::open_memory(&disk, "m1", LogOptions::default(), &mut rng).unwrap();
        assert_eq!(content(&opened.storage.snapshots), newest, "seed {seed}");
        assert!(opened.damaged_snapshots.is_empty());
        assert!(
            !disk.file_names().iter().any(|n| n.ends_with(".tmp")),
            "seed {seed}: {:?}",
            disk.file_names()
        );
    }
}
