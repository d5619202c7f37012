//! Methods and trait implementations of generated types.

use std::cmp::Ordering;

use crate::{
    agent::Fence,
    common::{Consistency, ReadOptions},
};

impl Ord for Fence {
    /// By epoch, then by term.
    fn cmp(&self, other: &Self) -> Ordering {
        (self.epoch, self.term).cmp(&(other.epoch, other.term))
    }
}

impl PartialOrd for Fence {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl ReadOptions {
    /// Whether the caller accepts a stale response.
    #[must_use]
    pub fn stale(read: Option<&Self>) -> bool {
        read.is_some_and(|read| read.consistency() == Consistency::Stale)
    }
}
