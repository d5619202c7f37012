//! A bounded buffer of recent changes, which each watcher reads at its own cursor.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use quorate_base::time::Timestamp;
use quorate_model::Revision;
use quorate_wire::api as pb;

use super::{filter::Tags, lazy_object::LazyObject};

/// A change with its filter attributes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Tagged {
    pub(crate) tags: Tags,
    /// The tags before an update, if they differed.
    pub(crate) was: Option<Box<Tags>>,
    /// Whether only the tags changed, and not the object itself.
    pub(crate) same: bool,
    pub(crate) kind: pb::ChangeKind,
    pub(crate) object: LazyObject,
    /// Approximate memory use.
    pub(crate) bytes: usize,
}

impl Tagged {
    /// A change that leaves the tags unchanged.
    pub(crate) fn new(tags: Tags, kind: pb::ChangeKind, object: LazyObject) -> Self {
        Self { tags, was: None, same: false, kind, bytes: object.weight(), object }
    }
}

/// All changes of one revision.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub(crate) revision: Revision,
    /// The approximate replicated time.
    pub(crate) time: Timestamp,
    pub(crate) changes: Vec<Tagged>,
    /// The lazily encoded message for watchers that match every change.
    pub(crate) whole: OnceLock<Bytes>,
}

impl Entry {
    /// The changes of a revision.
    pub(crate) fn new(revision: Revision, time: Timestamp, changes: Vec<Tagged>) -> Self {
        Self { revision, time, changes, whole: OnceLock::new() }
    }

    /// Approximate memory use.
    fn bytes(&self) -> usize {
        const PER_CHANGE: usize = 256;
        let tags = |change: &Tagged| PER_CHANGE * (1 + usize::from(change.was.is_some()));
        self.changes.iter().map(|change| change.bytes * 2 + tags(change)).sum()
    }
}

/// Why the changes after a cursor are unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The whole state has since been replaced, so the individual changes were never seen.
    Replaced {
        /// The oldest valid cursor.
        oldest: Revision,
    },
    /// The changes have been evicted.
    Dropped {
        /// The oldest valid cursor.
        oldest: Revision,
    },
}

/// Retention limits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// Revisions with changes.
    pub(crate) entries: usize,
    /// Bytes, roughly.
    pub(crate) bytes: usize,
}

/// The changes after `base`.
#[derive(Debug)]
pub(crate) struct Ring {
    bounds: Bounds,
    entries: VecDeque<Arc<Entry>>,
    bytes: usize,
    base: Revision,
    /// The initial value of `base`.
    began: Revision,
    head: Revision,
}

impl Ring {
    /// An empty ring that begins after `base`.
    pub(crate) fn new(base: Revision, bounds: Bounds) -> Self {
        Self { bounds, entries: VecDeque::new(), bytes: 0, base, began: base, head: base }
    }

    /// The latest revision processed.
    pub(crate) fn head(&self) -> Revision {
        self.head
    }

    /// The oldest valid cursor.
    pub(crate) fn oldest(&self) -> Revision {
        self.base
    }

    /// Appends a revision unless it was already seen, then evicts the oldest beyond the limits.
    pub(crate) fn push(&mut self, entry: Entry) {
        if entry.revision <= self.head {
            return;
        }
        self.head = entry.revision;
        self.bytes += entry.bytes();
        self.entries.push_back(Arc::new(entry));
        // Always keep the newest entry, so that a large revision does not disconnect up-to-date watchers.
        while self.entries.len() > 1
            && (self.entries.len() > self.bounds.entries || self.bytes > self.bounds.bytes)
        {
            let Some(old) = self.entries.pop_front() else { break };
            self.bytes -= old.bytes();
            self.base = old.revision;
        }
    }

    /// Notes that there was no further change up to `head`.
    pub(crate) fn reach(&mut self, head: Revision) {
        self.head = self.head.max(head);
    }

    /// Discards the history and restarts after `base`.
    pub(crate) fn restart(&mut self, base: Revision) {
        *self = Self::new(base, self.bounds);
    }

    /// At most `limit` entries after `cursor`.
    ///
    /// # Errors
    /// [`Missing`]
    pub(crate) fn after(&self, cursor: Revision, limit: usize) -> Result<Vec<Arc<Entry>>, Missing> {
        let oldest = self.base;
        if cursor < self.began {
            return Err(Missing::Replaced { oldest });
        }
        if cursor < oldest {
            return Err(Missing::Dropped { oldest });
        }
        let from = self.entries.partition_point(|entry| entry.revision <= cursor);
        Ok(self.entries.range(from..).take(limit).cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_model::{ClusterVersion, Manager, RaftId};
    use quorate_state::{Object, State};
    use quorate_wire::api::JobSummary;

    use super::*;
    use crate::watch::hub::changes::Lookup;

    const BOUNDS: Bounds = Bounds { entries: 4, bytes: usize::MAX };

    fn manager() -> LazyObject {
        let manager = Manager {
            id: RaftId(1),
            name: "m1".parse().unwrap(),
            api_addr: String::new(),
            agent_addr: String::new(),
            raft_addr: String::new(),
            binary_version: String::new(),
            can_follow: ClusterVersion::V1,
            voter: false,
            gave_up: None,
            changed: Revision(1),
        };
        let state = State::new();
        LazyObject::of(&Object::Manager(Arc::new(manager)), &Lookup::of(&state), |_| JobSummary::default())
            .unwrap()
    }

    fn entry(revision: u64, bytes: usize) -> Entry {
        let tagged = Tagged { bytes, ..Tagged::new(Tags::default(), pb::ChangeKind::Updated, manager()) };
        Entry::new(Revision(revision), Timestamp::EPOCH, vec![tagged])
    }

    fn revisions(read: Result<Vec<Arc<Entry>>, Missing>) -> Vec<u64> {
        read.unwrap().iter().map(|entry| entry.revision.0).collect()
    }

    #[test]
    fn ring_evicts_old_revisions_and_ignores_duplicates() {
        let mut ring = Ring::new(Revision(10), BOUNDS);
        for revision in [11, 13, 13, 12, 14] {
            ring.push(entry(revision, 1));
        }
        assert_eq!(revisions(ring.after(Revision(10), 9)), [11, 13, 14]);
        assert_eq!(revisions(ring.after(Revision(12), 1)), [13]);
        ring.push(entry(20, 1));
        ring.push(entry(21, 1));
        assert_eq!(ring.after(Revision(10), 9), Err(Missing::Dropped { oldest: Revision(11) }));
        assert_eq!(revisions(ring.after(Revision(11), 9)), [13, 14, 20, 21]);
        ring.reach(Revision(25));
        assert_eq!((ring.head(), revisions(ring.after(Revision(25), 9))), (Revision(25), vec![]));
        ring.restart(Revision(30));
        assert_eq!(ring.after(Revision(29), 9), Err(Missing::Replaced { oldest: Revision(30) }));
    }

    #[test]
    fn oversized_revision_is_still_delivered() {
        let mut ring = Ring::new(Revision(0), Bounds { entries: 1000, bytes: 1000 });
        ring.push(entry(1, 10));
        ring.push(entry(2, 1 << 20));
        assert_eq!(revisions(ring.after(Revision(1), 9)), [2]);
        ring.push(entry(3, 10));
        assert_eq!(ring.after(Revision(1), 9), Err(Missing::Dropped { oldest: Revision(2) }));
    }

    #[test]
    fn bytes_are_bounded_too() {
        let mut ring = Ring::new(Revision(0), Bounds { entries: 1000, bytes: 10_000 });
        for revision in 1..100 {
            ring.push(entry(revision, 1000));
        }
        assert!(ring.bytes <= 10_000 && ring.entries.len() >= 3, "{} entries", ring.entries.len());
    }

    proptest! {
        /// Whatever its batch sizes and timing, a reader sees each revision once and in order, or gets an error.
        #[test]
        fn reader_sees_every_revision_or_an_error(steps in prop::collection::vec((0_usize..3, 1_usize..4), 1..60)) {
            let mut ring = Ring::new(Revision(0), BOUNDS);
            let mut pushed = 0;
            let mut cursor = Revision(0);
            let mut seen = Vec::new();
            for (pushes, limit) in steps {
                for _ in 0..pushes {
                    pushed += 1;
                    ring.push(entry(pushed, 1));
                }
                match ring.after(cursor, limit) {
                    Ok(entries) => {
                        for entry in entries {
                            cursor = entry.revision;
                            seen.push(cursor.0);
                        }
                    }
                    Err(Missing::Replaced { .. }) => prop_assert!(false, "it was not replaced"),
                    Err(Missing::Dropped { oldest }) => {
                        prop_assert!(pushed - cursor.0 > BOUNDS.entries as u64, "only who is far behind");
                        cursor = oldest;
                        seen = (1..=oldest.0).collect();
                    }
                }
                prop_assert_eq!(&seen, &(1..=cursor.0).collect::<Vec<_>>());
            }
        }
    }
}
