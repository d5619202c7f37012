//! Changes not yet checkpointed, and reads that merge them with sled.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;

use crate::backend::{Batch, Change, Reader};
use crate::sled_store::SledReader;

/// New values by key; `None` = removed.
pub(crate) type Map = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// The last change to each key between two checkpoints.
#[derive(Debug, Default)]
pub(crate) struct Layer {
    pub(crate) meta: Map,
    pub(crate) log: Map,
}

/// The active layer and the one being checkpointed.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    newest: Layer,
    frozen: Option<Arc<Layer>>,
}

impl Overlay {
    pub(crate) fn put(&mut self, batch: Batch) {
        self.newest.meta.extend(batch.meta);
        self.newest.log.extend(batch.log);
    }

    /// Whether the active layer contains anything.
    pub(crate) fn has_changes(&self) -> bool {
        !self.newest.meta.is_empty() || !self.newest.log.is_empty()
    }

    /// Freezes the active layer for a checkpoint and starts a new one.
    pub(crate) fn freeze(&mut self) -> Arc<Layer> {
        let layer = Arc::new(std::mem::take(&mut self.newest));
        self.frozen = Some(layer.clone());
        layer
    }

    /// Drops the frozen layer once it is in sled.
    pub(crate) fn release_frozen(&mut self) {
        self.frozen = None;
    }

    fn meta(&self, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let older = || self.frozen.as_ref().and_then(|layer| layer.meta.get(key));
        self.newest.meta.get(key).or_else(older).cloned()
    }

    /// Changes of the log from `from` on; stops after the value that reaches `limit` bytes in all.
    fn log(&self, from: &[u8], limit: usize) -> Map {
        let mut found = Map::new();
        let mut bytes = 0;
        let range = || (Bound::Included(from), Bound::Unbounded);
        let mut newest = self.newest.log.range::<[u8], _>(range()).peekable();
        let older = self.frozen.iter().flat_map(|layer| layer.log.range::<[u8], _>(range()));
        let mut older = older.peekable();
        while bytes < limit {
            let next = match (newest.peek(), older.peek()) {
                (Some((new, _)), Some((old, _))) if old < new => older.next(),
                (Some((new, _)), Some((old, _))) => {
                    if new == old {
                        older.next();
                    }
                    newest.next()
                }
                (Some(_), None) => newest.next(),
                (None, _) => older.next(),
            };
            let Some((key, value)) = next else { break };
            bytes += value.as_ref().map_or(0, Vec::len);
            found.insert(key.clone(), value.clone());
        }
        found
    }

    /// The greatest key of the log below a bound, and whether it has a value.
    fn last_below(&self, below: Bound<&[u8]>) -> Option<(Vec<u8>, bool)> {
        let last = |layer: &Layer| {
            let (key, value) = layer.log.range::<[u8], _>((Bound::Unbounded, below)).next_back()?;
            Some((key.clone(), value.is_some()))
        };
        match (last(&self.newest), self.frozen.as_deref().and_then(last)) {
            (Some(new), Some(old)) => Some(if old.0 > new.0 { old } else { new }),
            (new, old) => new.or(old),
        }
    }
}

/// Reads through the overlay into sled.
pub(crate) struct Merged {
    pub(crate) overlay: Arc<Mutex<Overlay>>,
    pub(crate) store: SledReader,
}

// Data reaches sled before it leaves the overlay, so reading the overlay first misses nothing.
impl Reader for Merged {
    fn meta(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let fresh = lock(&self.overlay).meta(key);
        match fresh {
            Some(value) => Ok(value),
            None => self.store.meta(key),
        }
    }

    fn floor(&self, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut below = Bound::Included(key.to_vec());
        loop {
            let bound = below.as_ref().map(Vec::as_slice);
            let fresh = lock(&self.overlay).last_below(bound);
            let stored = self.store.last_below(bound)?;
            match fresh {
                Some((key, there)) if stored.as_ref().is_none_or(|stored| *stored <= key) => {
                    if there {
                        return Ok(Some(key));
                    }
                    below = Bound::Excluded(key);
                }
                _ => return Ok(stored),
            }
        }
    }

    fn scan(&self, from: &[u8], limit: usize) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut from = from.to_vec();
        loop {
            let mut all = lock(&self.overlay).log(&from, limit);
            let stored = self.store.scan(&from, limit)?;
            // sled may have more behind the last key of a full page.
            let full = stored.iter().map(|(_, value)| value.len()).sum::<usize>() >= limit;
            let last = stored.last().filter(|_| full).map(|(key, _)| key.clone());
            for (key, value) in stored {
                all.entry(key).or_insert(Some(value));
            }
            let page = page(all, last.as_deref(), limit);
            match last {
                // Every key in this page has been deleted.
                Some(last) if page.is_empty() => from = [last.as_slice(), &[0]].concat(),
                _ => return Ok(page),
            }
        }
    }
}

/// The values up to key `last`; stops after the one that reaches `limit` bytes in all.
fn page(all: Map, last: Option<&[u8]>, limit: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut page = Vec::new();
    let mut bytes = 0;
    for (key, value) in all.into_iter().filter_map(|(key, value): Change| Some((key, value?))) {
        if bytes >= limit || last.is_some_and(|last| key.as_slice() > last) {
            break;
        }
        bytes += value.len();
        page.push((key, value));
    }
    page
}
