//! Finds the databases that a container has written to. Their files are only valid together: a log or a page from another time
//! undoes or corrupts what was written since.

use std::collections::BTreeMap;
use std::io;

use quorate_model::files::{FileEntry, FileKind};
use quorate_runtime::docker::SQLITE_SUFFIXES;

use super::tree::{Tree, ancestors, join};
use crate::volumes::databases::MARKERS;

/// A database's settings may lie among its data, but are valid on their own.
const SETTINGS_SUFFIXES: [&str; 2] = [".conf", ".cnf"];

pub(super) type Entries = BTreeMap<Vec<u8>, FileEntry>;

/// The databases of one delivery. It remembers its answers, so it must be asked before anything is changed.
pub(super) struct Databases<'a> {
    tree: &'a Tree,
    delivered: &'a Entries,
    wanted: &'a Entries,
    /// For each directory that was examined: whether it is a database that has been written to.
    directories: BTreeMap<Vec<u8>, bool>,
}

impl<'a> Databases<'a> {
    pub(super) fn new(tree: &'a Tree, delivered: &'a Entries, wanted: &'a Entries) -> Self {
        Self { tree, delivered, wanted, directories: BTreeMap::new() }
    }

    /// Whether `path` is part of a database that a container has written to.
    pub(super) fn has_written(&mut self, path: &[u8]) -> io::Result<bool> {
        if SETTINGS_SUFFIXES.iter().any(|suffix| path.ends_with(suffix.as_bytes())) {
            return Ok(false);
        }
        for directory in ancestors(path).into_iter().chain([path]) {
            if self.is_written_directory(directory)? {
                return Ok(true);
            }
        }
        let main =
            SQLITE_SUFFIXES.iter().find_map(|suffix| path.strip_suffix(suffix.as_bytes())).unwrap_or(path);
        let members = [""].iter().chain(&SQLITE_SUFFIXES).map(|suffix| [main, suffix.as_bytes()].concat());
        let members: Vec<Vec<u8>> = members.filter(|member| self.is_known(member)).collect();
        // A single file needs no more care than any other.
        Ok(members.len() > 1 && members.iter().any(|member| self.differs(member)))
    }

    fn found(&self, path: &[u8]) -> Option<FileEntry> {
        self.tree.entry(path).ok().flatten()
    }

    fn is_known(&self, path: &[u8]) -> bool {
        self.wanted.contains_key(path) || self.delivered.contains_key(path) || self.found(path).is_some()
    }

    /// Whether a file is neither as it was delivered nor as an interrupted delivery has left it. A database sets the time with
    /// every write, so its size and time suffice.
    fn differs(&self, path: &[u8]) -> bool {
        let stamp = |entry: &FileEntry| {
            let time = (entry.kind() == FileKind::File).then_some(entry.modified_ns);
            (entry.kind, entry.size_bytes, time)
        };
        let found = self.found(path).as_ref().map(stamp);
        [self.delivered, self.wanted].iter().all(|entries| entries.get(path).map(stamp) != found)
    }

    fn is_written_directory(&mut self, directory: &[u8]) -> io::Result<bool> {
        if let Some(known) = self.directories.get(directory) {
            return Ok(*known);
        }
        if self.found(directory).is_none_or(|found| found.kind() != FileKind::Directory) {
            return Ok(false);
        }
        let has = |name: &&str| self.is_known(&join(directory, name.as_bytes()));
        let is_written = MARKERS.iter().any(|names| names.iter().all(has)) && self.has_changes(directory)?;
        self.directories.insert(directory.to_vec(), is_written);
        Ok(is_written)
    }

    fn has_changes(&self, directory: &[u8]) -> io::Result<bool> {
        let prefix = join(directory, b"");
        let mut delivered =
            self.delivered.range(prefix.clone()..).take_while(|(path, _)| path.starts_with(&prefix));
        if delivered.any(|(path, _)| self.differs(path)) {
            return Ok(true);
        }
        let mut pending = vec![directory.to_vec()];
        while let Some(directory) = pending.pop() {
            for path in self.tree.names(&directory)?.iter().map(|name| join(&directory, name)) {
                if self.differs(&path) {
                    return Ok(true);
                }
                if self.found(&path).is_some_and(|found| found.kind() == FileKind::Directory) {
                    pending.push(path);
                }
            }
        }
        Ok(false)
    }
}
