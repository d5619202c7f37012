//! What patches have written to a copy, so that reading it back can leave out the rest.

use std::collections::{BTreeMap, BTreeSet};

use super::BLOCK_SIZE;
use crate::node::InodeId;

/// The parts of a tree's files that patches have written.
#[derive(Debug, Default)]
pub struct Written(BTreeMap<InodeId, Touched>);

/// The blocks of one file that may have changed.
#[derive(Debug)]
pub(super) struct Touched {
    pub(super) blocks: BTreeSet<u64>,
    /// The block in which the file has ended at its shortest. It and all later ones count as written.
    pub(super) resized_from: u64,
}

impl Touched {
    /// Whether a file of this size has blocks that need not be read. It has none if something else has shortened it.
    pub(super) fn spares_any(&self, size: u64) -> bool {
        let unwritten = self.resized_from - self.blocks.range(..self.resized_from).count() as u64;
        unwritten > 0 && self.resized_from <= size / BLOCK_SIZE
    }
}

impl Written {
    pub(super) fn get(&self, inode: InodeId) -> Option<&Touched> {
        self.0.get(&inode)
    }

    /// Notes a file that a patch has opened, with the lesser of its old and its new size.
    pub(super) fn open(&mut self, inode: InodeId, size: u64) {
        let end = size / BLOCK_SIZE;
        let touched = self.0.entry(inode).or_insert(Touched { blocks: BTreeSet::new(), resized_from: end });
        touched.resized_from = touched.resized_from.min(end);
    }

    pub(super) fn write(&mut self, inode: InodeId, offset: u64) {
        let index = offset / BLOCK_SIZE;
        if let Some(touched) = self.0.get_mut(&inode).filter(|touched| index < touched.resized_from) {
            touched.blocks.insert(index);
        }
    }
}
