//! Checks the names in a snapshot before root restores it.
//!
//! Whoever has the password can write any tree. With a name twice in one directory, once as a symlink, old versions of restic
//! would write outside the destination. An ID is the hash of its snapshot, so what was checked is what is restored.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::Error;

/// The size of one top-level directory of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Of all files, with their holes, and once for each hard link.
    pub total_bytes: u64,
    /// Of the largest file.
    pub largest_bytes: u64,
}

/// A line of `restic ls --json`. The one for the snapshot itself has no path.
#[derive(Deserialize)]
struct Node {
    #[serde(default)]
    name: String,
    path: Option<String>,
    #[serde(default, rename = "type")]
    kind: String,
    #[serde(default)]
    size: u64,
}

/// A directory whose children are being listed.
#[derive(Default)]
struct Level {
    /// Empty for the root.
    path: String,
    last_child: String,
    /// The names that are not UTF-8, each with whether it is a symlink's.
    garbled: BTreeMap<String, bool>,
}

impl Level {
    /// Whether the next child is distinct from the earlier ones, as far as that matters.
    fn admit(&mut self, name: &str, is_symlink: bool) -> bool {
        // JSON has replaced some bytes, so such names are neither sorted nor distinct.
        if name.contains(char::REPLACEMENT_CHARACTER) {
            let earlier = self.garbled.insert(name.to_owned(), is_symlink);
            return earlier.is_none_or(|was_symlink| was_symlink == is_symlink);
        }
        let is_sorted = name > self.last_child.as_str();
        name.clone_into(&mut self.last_child);
        is_sorted
    }
}

pub(crate) struct Checker {
    levels: Vec<Level>,
    pub(crate) directories: BTreeMap<String, Contents>,
}

impl Checker {
    pub(crate) fn new() -> Self {
        Self { levels: vec![Level::default()], directories: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, line: &[u8]) -> Result<(), Error> {
        let node: Node = serde_json::from_slice(line)
            .map_err(|error| Error::other(format!("cannot read restic's listing of the backup: {error}")))?;
        let Some(path) = node.path else { return Ok(()) };
        let unsafe_entry = || {
            Error::other(format!("the backup has the entry {path:?}, which could lead outside the volume"))
        };
        let is_plain = !matches!(node.name.as_str(), "" | "." | "..") && !node.name.contains('/');
        let parent =
            path.strip_suffix(&node.name).and_then(|start| start.strip_suffix('/')).filter(|_| is_plain);
        let depth = self
            .levels
            .iter()
            .rposition(|level| Some(level.path.as_str()) == parent)
            .ok_or_else(unsafe_entry)?;
        self.levels.truncate(depth + 1);

        if !self.levels[depth].admit(&node.name, node.kind == "symlink") {
            return Err(unsafe_entry());
        }

        let top = path.split('/').nth(1).unwrap_or_default();
        if node.kind == "dir" && depth == 0 {
            self.directories.insert(top.to_owned(), Contents::default());
        } else if let Some(contents) = self.directories.get_mut(top).filter(|_| node.kind == "file") {
            contents.total_bytes = contents.total_bytes.saturating_add(node.size);
            contents.largest_bytes = contents.largest_bytes.max(node.size);
        }
        if node.kind == "dir" {
            self.levels.push(Level { path, ..Level::default() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(nodes: &[(&str, &str, &str)]) -> Result<BTreeMap<String, Contents>, Error> {
        let mut checker = Checker::new();
        checker.add(br#"{"id":"1","paths":["/a"]}"#)?;
        for (path, name, kind) in nodes {
            let node = serde_json::json!({"path": path, "name": name, "type": kind, "size": 5});
            checker.add(node.to_string().as_bytes())?;
        }
        Ok(checker.directories)
    }

    #[test]
    fn a_snapshot_must_be_a_tree_of_distinct_plain_names() {
        let top = ("/v", "v", "dir");
        let sound = [
            top,
            ("/v/a", "a", "dir"),
            ("/v/a/z", "z", "file"),
            ("/v/b", "b", "file"),
            ("/w", "w", "symlink"),
        ];
        assert_eq!(
            check(&sound).unwrap(),
            [("v".to_owned(), Contents { total_bytes: 10, largest_bytes: 5 })].into()
        );
        for unsound in [
            [top, ("/v/a", "a", "symlink"), ("/v/a", "a", "dir")],
            [top, ("/v/a", "a", "symlink"), ("/v/a/b", "b", "file")],
            [top, ("/v/a", "a", "file"), ("/x", "../x", "file")],
            [top, ("/v/\u{fffd}", "\u{fffd}", "symlink"), ("/v/\u{fffd}", "\u{fffd}", "dir")],
            [top, ("/v/b", "b", "file"), ("/v/a", "a", "file")],
        ] {
            assert!(check(&unsound).unwrap_err().message.contains("outside the volume"), "{unsound:?}");
        }
    }
}
