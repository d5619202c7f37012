//! Finds changed files by comparing listings. Unlike notifications, that also works on shared and network file systems.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::patterns::Filter;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    /// Or a symbolic link.
    File,
}

/// What a path was and is. `None` means that it does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) before: Option<Kind>,
    pub(super) after: Option<Kind>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Entry {
    Directory,
    /// The time is that of the inode's last change, which a program cannot set back.
    File {
        inode: u64,
        size: u64,
        time: (i64, i64),
    },
}

impl Entry {
    /// `None` for a socket, a pipe or a device.
    fn of(metadata: &Metadata) -> Option<Self> {
        if metadata.is_dir() {
            return Some(Self::Directory);
        }
        let time = (metadata.ctime(), metadata.ctime_nsec());
        (metadata.is_file() || metadata.is_symlink()).then_some(Self::File {
            inode: metadata.ino(),
            size: metadata.len(),
            time,
        })
    }

    const fn kind(&self) -> Kind {
        if matches!(self, Self::Directory) { Kind::Directory } else { Kind::File }
    }
}

/// The last listing of a watched file or directory.
pub(super) struct Tree {
    root: PathBuf,
    filter: Filter,
    entries: BTreeMap<PathBuf, Entry>,
    unreadable: BTreeSet<PathBuf>,
}

/// A watched path is followed if it is a link. The links below it are not.
pub(super) fn metadata(root: &Path, path: &Path) -> io::Result<Metadata> {
    if path == root { fs::metadata(path) } else { fs::symlink_metadata(path) }
}

pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

impl Tree {
    pub(super) fn new(root: PathBuf, filter: Filter) -> Self {
        Self { root, filter, entries: BTreeMap::new(), unreadable: BTreeSet::new() }
    }

    /// The changes since the last call. For the first one, everything is new.
    pub(super) fn scan(&mut self, warn: &dyn Fn(&str)) -> BTreeMap<PathBuf, Change> {
        let mut found = BTreeMap::new();
        let mut queue = vec![self.root.clone()];
        // If a watched directory vanishes as a whole, it was more likely moved or unmounted than emptied.
        let was_directory = self.entries.get(&self.root) == Some(&Entry::Directory);
        while let Some(path) = queue.pop() {
            match self.visit(&path, &mut queue) {
                Ok(entry) => found.extend(entry.map(|entry| (path, entry))),
                Err(error) if is_gone(&error) && !(path == self.root && was_directory) => {}
                Err(error) => {
                    // What cannot be read must not pass for deleted.
                    let below =
                        self.entries.range(path.clone()..).take_while(|(known, _)| known.starts_with(&path));
                    found.extend(below.map(|(known, entry)| (known.clone(), *entry)));
                    if self.unreadable.insert(path.clone()) {
                        warn(&format!("cannot watch {}: {error}", path.display()));
                    }
                }
            }
        }
        if found == self.entries {
            return BTreeMap::new();
        }
        let earlier = std::mem::replace(&mut self.entries, found);
        let mut changes = BTreeMap::new();
        for path in earlier.keys().chain(self.entries.keys()) {
            let before = earlier.get(path);
            let after = self.entries.get(path);
            if before != after && (*path == self.root || self.filter.covers(path)) {
                changes.insert(
                    path.clone(),
                    Change { before: before.map(Entry::kind), after: after.map(Entry::kind) },
                );
            }
        }
        changes
    }

    /// Describes a path, and queues the content of a directory.
    fn visit(&self, path: &Path, queue: &mut Vec<PathBuf>) -> io::Result<Option<Entry>> {
        let entry = Entry::of(&metadata(&self.root, path)?);
        if entry == Some(Entry::Directory) {
            // Matching costs more than listing, so a directory that has passed is not matched again.
            let has_passed = path == self.root || self.entries.get(path) == entry.as_ref();
            if !has_passed && self.filter.skips(path) {
                return Ok(None);
            }
            for child in fs::read_dir(path)? {
                queue.push(child?.path());
            }
        }
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use quorate_compose::WatchRule;

    use super::*;

    #[test]
    fn edits_and_deletions_are_found_but_an_error_deletes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().join("src");
        let rule = WatchRule { path: root.clone(), ignore: vec!["*.log".into()], ..WatchRule::default() };
        let mut tree = Tree::new(root.clone(), Filter::of(&rule).unwrap());
        let mut scan =
            || tree.scan(&|_| ()).into_iter().map(|(path, change)| (path, change.after)).collect::<Vec<_>>();
        assert_eq!(scan(), []);

        fs::create_dir(&root).unwrap();
        for name in ["edited", "kept", "removed", "a.log"] {
            fs::write(root.join(name), "").unwrap();
        }
        assert_eq!(scan().len(), 4);
        fs::write(root.join("edited"), "longer").unwrap();
        fs::remove_file(root.join("removed")).unwrap();
        assert_eq!(scan(), [(root.join("edited"), Some(Kind::File)), (root.join("removed"), None)]);

        fs::rename(&root, directory.path().join("moved")).unwrap();
        assert_eq!(scan(), []);
        std::os::unix::fs::symlink(&root, &root).unwrap();
        assert_eq!(scan(), []);
    }
}
