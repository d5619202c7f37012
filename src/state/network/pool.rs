//! Round-robin allocation. A released value is reused last, when caches and connection tracking have forgotten it.

use crate::{Resource, State, pb::NetworkCursor};

/// How far cursors move in a new epoch: half of a default node subnet.
const EPOCH_SKIP: u32 = 127;

impl Resource for NetworkCursor {
    const KIND: u32 = 46;

    fn key(&self) -> String {
        self.pool.clone()
    }
}

/// A range of numbers with a stored cursor.
#[derive(Debug, Clone)]
pub(super) struct Pool {
    pub(super) name: String,
    pub(super) first: u32,
    pub(super) size: u32,
    /// The offset of the first allocation.
    pub(super) start: u32,
}

impl Pool {
    pub(super) fn new(name: impl Into<String>, first: u32, size: u32) -> Self {
        Self { name: name.into(), first, size, start: 0 }
    }

    pub(super) fn contains(&self, value: u32) -> bool {
        value.checked_sub(self.first).is_some_and(|offset| offset < self.size)
    }

    /// The first of the next `count` consecutive values that are not `taken`.
    pub(super) fn find(&self, state: &State, count: u32, taken: &dyn Fn(u32) -> bool) -> Option<u32> {
        let cursor = state.get::<NetworkCursor>(&self.name).map_or(self.start, |cursor| cursor.next);
        let cursor = cursor.checked_rem(self.size)?;
        let mut run = 0;
        for offset in (cursor..self.size).chain(0..self.size.min(cursor.saturating_add(count))) {
            run = match (taken(self.first + offset), offset) {
                (true, _) => 0,
                (false, 0) => 1,
                (false, _) => run + 1,
            };
            if run == count {
                return Some(self.first + offset + 1 - count);
            }
        }
        None
    }

    /// Moves the cursor past `last`.
    pub(super) fn advance(&self, state: &mut State, last: u32) {
        state.put_unwatched(NetworkCursor {
            pool: self.name.clone(),
            next: last.saturating_sub(self.first) + 1,
        });
    }
}

impl State {
    /// Skips the values that the lost end of an epoch is most likely to have allocated.
    pub(crate) fn skip_network_cursors(&mut self) {
        for cursor in self.clone().list::<NetworkCursor>("") {
            self.put_unwatched(NetworkCursor {
                next: cursor.next.wrapping_add(EPOCH_SKIP),
                ..cursor.clone()
            });
        }
    }
}
