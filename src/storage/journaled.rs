//! sled behind a write-ahead log: the [`Backend`] of a data directory.
//!
//! A batch is durable once it is in the journal. Reads find it in the overlay until a checkpoint copies it
//! into sled: shortly after the write, when the WAL segment is full, or on close.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;

use crate::StorageError;
use crate::backend::{Backend, Batch, Reader, Watermark, named};
use crate::checkpoint::{self, Checkpointer};
use crate::journal::{Journal, Position};
use crate::overlay::{Merged, Overlay};
use crate::reserve::Reserve;
use crate::sled_store::{self, SledReader};
use crate::watermark::WatermarkFile;

pub(crate) struct Journaled {
    journal: Journal,
    watermark: WatermarkFile,
    overlay: Arc<Mutex<Overlay>>,
    store: SledReader,
    checkpointer: Checkpointer,
}

/// Opens the store in `dir`. Damage is reported as [`StorageError::Damaged`].
pub(crate) fn open(dir: &Path, cache_bytes: u64, reserve: &Reserve) -> Result<Journaled, StorageError> {
    open_with(dir, cache_bytes, reserve, false).map(|(store, _)| store)
}

/// Like [`open`]. With `allow_gap`, an incomplete journal is replayed up to the gap, which is returned.
pub(crate) fn open_with(
    dir: &Path,
    cache_bytes: u64,
    reserve: &Reserve,
    allow_gap: bool,
) -> Result<(Journaled, Option<StorageError>), StorageError> {
    let has_sled = dir.join("db").exists();
    let mut store = sled_store::open(dir, cache_bytes)?;
    store.set_reserve(reserve.clone());
    let reader = store.reader();
    let failed = named("reading the journal");
    let checkpointed = checkpoint::position(&reader).map_err(&failed)?;
    let (mut journal, written) = Journal::open(dir, has_sled.then_some(checkpointed)).map_err(&failed)?;
    journal.set_reserve(reserve.clone());
    let gap = written.gap.map(|gap| StorageError::damaged("the log store", gap));
    if let Some(gap) = gap.as_ref().filter(|_| !allow_gap) {
        return Err(gap.clone());
    }
    if journal.position() != checkpointed {
        let mut replayed = Overlay::default();
        written.batches.into_iter().for_each(|batch| replayed.put(batch));
        checkpoint::write(&mut store, &replayed.freeze(), journal.position())
            .map_err(named("checkpointing the journal"))?;
    }
    // Otherwise the manager would stop at its first write and restart, again and again, instead of waiting for space.
    store.require_room().map_err(|e| StorageError::io_at("allocating space for the log store", dir, e))?;
    let path = dir.join("mark");
    let watermark = WatermarkFile::open(&path)
        .map_err(|e| StorageError::io_at("opening the log's watermark", &path, e))?;
    crate::fsync::tree(dir).map_err(|e| StorageError::io_at("flushing the log store", dir, e))?;
    let overlay = Arc::new(Mutex::new(Overlay::default()));
    let checkpointer =
        Checkpointer::spawn(overlay.clone(), move |layer, end| checkpoint::write(&mut store, layer, end))
            .map_err(|e| StorageError::io("starting a storage thread", e))?;
    Ok((Journaled { journal, watermark, overlay, store: reader, checkpointer }, gap))
}

impl Journaled {
    /// Checkpoints the rest of the current segment, which must be synced, and starts the next.
    fn rotate(&mut self) -> io::Result<()> {
        self.checkpointer.start(Position::start_of(self.journal.position().segment + 1))?;
        self.journal.rotate();
        Ok(())
    }
}

impl Backend for Journaled {
    fn apply(&mut self, batch: Batch) -> io::Result<()> {
        self.journal.add(&batch);
        lock(&self.overlay).put(batch);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let running = self.checkpointer.poll()?;
        self.journal.sync()?;
        // Rotation waits for the running checkpoint. A timed one may have only just started, so let the
        // segment grow rather than delay this acknowledgement.
        let defer = running.is_some_and(|end| end.frames > 0) && !self.journal.is_at_limit();
        if self.journal.is_full() && !defer { self.rotate() } else { Ok(()) }
    }

    fn needs_checkpoint(&self) -> bool {
        lock(&self.overlay).has_changes()
    }

    /// Does not rotate, so the journal keeps its copy of recent writes in case sled is damaged.
    fn try_checkpoint(&mut self) -> io::Result<()> {
        match self.checkpointer.poll()? {
            Some(_) => Ok(()),
            None => self.checkpointer.start(self.journal.position()),
        }
    }

    fn checkpoint_all(&mut self) -> io::Result<()> {
        self.journal.sync()?;
        self.rotate()?;
        self.checkpointer.wait()
    }

    fn watermark(&self) -> io::Result<Watermark> {
        Ok(self.watermark.get())
    }

    fn set_watermark(&mut self, watermark: Watermark, durable: bool) -> io::Result<()> {
        self.watermark.set(watermark, durable)
    }

    fn reader(&self) -> Box<dyn Reader> {
        Box::new(Merged { overlay: self.overlay.clone(), store: self.store.clone() })
    }

    fn size(&self) -> u64 {
        self.store.size() + self.journal.size()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::mpsc;
    use std::time::Duration;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::record::{Body, Record};
    use crate::{LogOptions, LogStore, Recovered};

    const CACHE: u64 = 1 << 20;

    fn open(dir: &Path, cache_bytes: u64) -> Result<Journaled, StorageError> {
        super::open(dir, cache_bytes, &Reserve::default())
    }

    #[derive(Debug, Clone)]
    enum Op {
        /// New values, or none, for some of the keys.
        Write(Vec<(u8, Option<u8>)>),
        Rotate,
        Checkpoint,
        Reopen,
    }

    fn op() -> impl Strategy<Value = Op> {
        let change = (0..24_u8, prop::option::of(any::<u8>()));
        prop_oneof![
            8 => prop::collection::vec(change, 1..8).prop_map(Op::Write),
            2 => Just(Op::Rotate),
            3 => Just(Op::Checkpoint),
            1 => Just(Op::Reopen),
        ]
    }

    fn is_like(reader: &dyn Reader, model: &BTreeMap<Vec<u8>, Vec<u8>>) -> Result<(), TestCaseError> {
        for key in (0..26_u8).map(|key| vec![key]) {
            prop_assert_eq!(reader.meta(&key).unwrap(), model.get(&key).cloned());
            let floor = model.range(..=key.clone()).next_back().map(|(key, _)| key.clone());
            prop_assert_eq!(reader.floor(&key).unwrap(), floor);
        }
        for limit in [1, 40, 100, usize::MAX] {
            let mut all = Vec::new();
            let mut from = Vec::new();
            loop {
                let page = reader.scan(&from, limit).unwrap();
                let Some((last, _)) = page.last() else { break };
                from = [last.as_slice(), &[0]].concat();
                all.extend(page);
            }
            let wanted: Vec<_> = model.clone().into_iter().collect();
            prop_assert_eq!(all, wanted, "in pages of {} bytes", limit);
        }
        Ok(())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn readers_see_one_store_wherever_a_change_is(ops in prop::collection::vec(op(), 1..30)) {
            let dir = tempfile::tempdir().unwrap();
            let mut model = BTreeMap::new();
            let mut store = open(dir.path(), CACHE).unwrap();
            for op in ops {
                match op {
                    Op::Write(changes) => {
                        let changes: Vec<_> =
                            changes.into_iter().map(|(key, value)| (vec![key], value.map(|v| vec![v; 20]))).collect();
                        for (key, value) in changes.clone() {
                            match value {
                                Some(value) => drop(model.insert(key, value)),
                                None => drop(model.remove(&key)),
                            }
                        }
                        store.apply(Batch { meta: changes.clone(), log: changes }).unwrap();
                        store.sync().unwrap();
                    }
                    Op::Rotate => store.rotate().unwrap(),
                    Op::Checkpoint => store.try_checkpoint().unwrap(),
                    Op::Reopen => {
                        drop(store);
                        store = open(dir.path(), CACHE).unwrap();
                    }
                }
                is_like(&*store.reader(), &model)?;
            }
        }
    }

    fn put(store: &mut Journaled, value: &[u8]) {
        store.apply(Batch { meta: vec![(b"key".to_vec(), Some(value.to_vec()))], log: Vec::new() }).unwrap();
        store.sync().unwrap();
    }

    fn get(store: &Journaled) -> Vec<u8> {
        store.reader().meta(b"key").unwrap().unwrap()
    }

    #[tokio::test]
    async fn a_quiet_log_reaches_sled_without_further_writes() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), CACHE).unwrap();
        let sled = store.store.clone();
        let log = LogStore::start(Box::new(store), &Recovered::default(), LogOptions::default()).unwrap();
        let entries = vec![Bytes::from("one"), Bytes::from("two")];
        log.append(0, entries.clone(), Box::new(drop)).await.unwrap();
        let checkpointed = async {
            while checkpoint::position(&sled).unwrap() != (Position { segment: 1, frames: 1 }) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), checkpointed).await.expect("a checkpoint");
        let [(key, value)] = <[_; 1]>::try_from(sled.scan(&[], usize::MAX).unwrap()).unwrap();
        assert_eq!(Record::decode(&key, value.into()).unwrap().body, Body::Packed(entries));
        assert_eq!((log.stats().groups, log.stats().flushing_for), (1, Duration::ZERO));
        log.close().await;
    }

    #[test]
    fn an_idle_store_needs_no_checkpoint() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path(), CACHE).unwrap();
        assert!(!store.needs_checkpoint());
        put(&mut store, b"value");
        assert!(store.needs_checkpoint());
        store.try_checkpoint().unwrap();
        store.apply(Batch::default()).unwrap();
        assert!(!store.needs_checkpoint());
    }

    #[test]
    fn writes_continue_past_a_full_segment_during_a_timed_checkpoint() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path(), CACHE).unwrap();
        let (release, blocked) = mpsc::sync_channel::<()>(1);
        store.checkpointer = Checkpointer::spawn(store.overlay.clone(), move |_, _| {
            blocked.recv_timeout(Duration::from_secs(60)).map_err(io::Error::other)
        })
        .unwrap();
        put(&mut store, b"first");
        store.try_checkpoint().unwrap();
        put(&mut store, &vec![0; 9 << 20]);
        store.try_checkpoint().unwrap();
        assert_eq!(store.journal.position(), Position { segment: 1, frames: 2 });
        assert!(store.needs_checkpoint());
        release.send(()).unwrap();
        store.checkpointer.wait().unwrap();
        put(&mut store, b"last");
        assert_eq!(store.journal.position(), Position::start_of(2));
    }

    #[test]
    fn a_checkpoint_interrupted_before_its_position_is_replayed() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = open(dir.path(), CACHE).unwrap();
        put(&mut store, b"first");
        let layer = lock(&store.overlay).freeze();
        put(&mut store, b"second");
        drop(store);
        let mut sled = sled_store::open(dir.path(), CACHE).unwrap();
        checkpoint::write(&mut sled, &layer, Position::start_of(1)).unwrap();
        drop(sled);
        assert_eq!(get(&open(dir.path(), CACHE).unwrap()), b"second");
    }

    #[test]
    fn a_damaged_journal_does_not_roll_back_a_checkpoint() {
        for damaged in [b"old", b"new"] {
            let dir = tempfile::tempdir().unwrap();
            let mut store = open(dir.path(), CACHE).unwrap();
            put(&mut store, b"old");
            put(&mut store, b"new");
            store.try_checkpoint().unwrap();
            drop(store);
            let path = dir.path().join("journal.1");
            let mut bytes = std::fs::read(&path).unwrap();
            let at = bytes.windows(3).position(|window| window == damaged).unwrap();
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).unwrap();

            let mut store = open(dir.path(), CACHE).unwrap();
            assert_eq!(get(&store), b"new");
            // The old position must not hide frames written from now on.
            put(&mut store, b"newest");
            drop(store);
            assert_eq!(get(&open(dir.path(), CACHE).unwrap()), b"newest");
        }
    }
}
