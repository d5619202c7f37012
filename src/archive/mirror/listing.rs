//! Lists a directory in order, with bounded memory.

use std::collections::BinaryHeap;

use rustix::fs::Dir;
use rustix::io::Errno;

use crate::RESERVED_NAME;
use crate::error::{Context, Result};
use crate::node::Node;
use crate::root::is_normal;

/// A directory is read once for each batch of this many names.
const BATCH: usize = 200_000;

pub(super) struct Listing {
    directory: Dir,
    path: Vec<u8>,
    batch: std::vec::IntoIter<Vec<u8>>,
    /// The last name of the batch, if further names follow. Empty before the first.
    continues_after: Option<Vec<u8>>,
    batch_size: usize,
}

impl Listing {
    /// The caller has checked that `node` is a directory.
    pub(super) fn open(node: &Node, path: &[u8]) -> Result<Self> {
        let directory = node.open_for_reading().and_then(Dir::new).context("list", path)?;
        let batch = Vec::new().into_iter();
        Ok(Self {
            directory,
            path: path.to_vec(),
            batch,
            continues_after: Some(Vec::new()),
            batch_size: BATCH,
        })
    }

    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>> {
        if self.batch.len() == 0
            && let Some(after) = self.continues_after.take()
        {
            self.read_batch(&after)?;
        }
        Ok(self.batch.next())
    }

    fn read_batch(&mut self, after: &[u8]) -> Result<()> {
        let mut smallest = BinaryHeap::<Vec<u8>>::new();
        let mut has_more = false;
        self.directory.rewind();
        while let Some(child) = self.directory.read() {
            let child = match child {
                // The directory was removed.
                Err(Errno::NOENT) => break,
                result => result.context("list", &self.path)?,
            };
            let name = child.file_name().to_bytes();
            if !is_normal(name) || name <= after || name == RESERVED_NAME.as_bytes() {
                continue;
            }
            if smallest.len() == self.batch_size {
                has_more = true;
                if smallest.peek().is_some_and(|largest| largest.as_slice() < name) {
                    continue;
                }
                smallest.pop();
            }
            smallest.push(name.to_vec());
        }
        let mut names = smallest.into_vec();
        names.sort_unstable();
        // A directory that is changing can return a name twice.
        names.dedup();
        self.continues_after = names.last().filter(|_| has_more).cloned();
        self.batch = names.into_iter();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_join_up_to_the_sorted_names() {
        let directory = tempfile::tempdir().unwrap();
        let names: Vec<String> = (10..31).map(|number| number.to_string()).collect();
        names.iter().rev().for_each(|name| std::fs::write(directory.path().join(name), "").unwrap());
        for batch_size in [1, 4, 7, 21, 22] {
            let node = Node::open_root(directory.path()).unwrap();
            let mut listing = Listing { batch_size, ..Listing::open(&node, b".").unwrap() };
            let listed =
                std::iter::from_fn(|| listing.next().unwrap()).map(|name| String::from_utf8(name).unwrap());
            assert_eq!(Vec::from_iter(listed), names, "{batch_size}");
        }
    }
}
