//! Turns the recorded changes of a file system into the paths that a scan must visit.

use std::collections::BTreeMap;

use crate::RESERVED_NAME;
use crate::error::Result;
use crate::mirror::changes::{Changes, inode_key};
use crate::mirror::manifest::Manifest;

/// An entry that is visited, and those below it that are.
#[derive(Default)]
pub(super) struct Marks {
    /// Whether the name has come or gone, so that everything below it is visited.
    is_deep: bool,
    pub(super) children: BTreeMap<Vec<u8>, Marks>,
}

/// The names in a path below the root.
pub(super) fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|&byte| byte == b'/').skip(1)
}

impl Marks {
    /// All names of an inode with several are always visited, because which of them has the content depends on the others.
    pub(super) fn new(manifest: &Manifest, changes: &Changes, visits_unsettled: bool) -> Result<Self> {
        let mut root = Self::default();
        for (index, segment) in manifest.segments().iter().enumerate() {
            let has_standing = segment.has_linked || (visits_unsettled && segment.has_unsettled);
            if !has_standing && !segment.has_any(&changes.inodes) {
                continue;
            }
            for (path, entry) in manifest.entries_in(index)? {
                let inode = inode_key(entry.inode);
                let is_standing = entry.is_linked || (visits_unsettled && entry.is_unsettled());
                if !is_standing && !changes.inodes.contains(&inode) {
                    continue;
                }
                let marks = components(&path).fold(&mut root, Self::child);
                let names = changes.names.get(&inode).filter(|_| entry.file_type().is_dir());
                for name in names.into_iter().flatten().filter(|name| *name != RESERVED_NAME.as_bytes()) {
                    marks.child(name).is_deep = true;
                }
            }
        }
        Ok(root)
    }

    fn child(&mut self, name: &[u8]) -> &mut Self {
        self.children.entry(name.to_vec()).or_default()
    }

    /// `None` if everything below the entry is visited.
    pub(super) fn selection(&self) -> Option<&Self> {
        (!self.is_deep).then_some(self)
    }

    /// Whether a path is visited.
    pub(super) fn covers(&self, path: &[u8]) -> bool {
        let mut marks = self;
        for name in components(path) {
            match marks.children.get(name) {
                Some(child) if child.is_deep => return true,
                Some(child) => marks = child,
                None => return false,
            }
        }
        true
    }
}
