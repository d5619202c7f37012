//! What lets a scan visit, read and send less.

use std::collections::BTreeSet;

use super::marks::Marks;
use crate::error::Result;
use crate::mirror::changes::{Position, inode_key};
use crate::mirror::manifest::Manifest;
use crate::mirror::written::Written;
use crate::node::Node;

/// A smaller tree is walked in about the time that listing the open files of its writers takes.
pub(super) const MIN_TRACKED_ENTRIES: usize = 5000;

/// Lists the inode numbers of the files that a tree's writers have open or mapped. `None` if they are not all known.
pub type OpenFiles<'a> = &'a dyn Fn() -> Option<BTreeSet<u64>>;

/// The default suits any tree, and any [`super::Output`].
#[derive(Default, Clone, Copy)]
pub struct Options<'a> {
    /// Which entries are visited.
    pub scope: Scope<'a>,
    /// Whether only the changed pages of a block are sent.
    pub sends_pages: bool,
    /// Whether a renamed file is compared with its old entry. Such a patch needs [`crate::mirror::hold`].
    pub finds_renames: bool,
    /// For the scan of a copy, what patches have written since the previous manifest. The rest of those files is not read.
    pub written: Option<&'a Written>,
}

/// Which entries a scan visits. If the changes since the previous manifest are not known, it visits all.
#[derive(Default, Clone, Copy)]
pub enum Scope<'a> {
    /// All, and changes are not tracked.
    #[default]
    Untracked,
    /// All, which also finds what tracking cannot. Changes are tracked from here on.
    Full,
    /// Those that have changed, or had done so lately. A write through a memory mapping may go unnoticed.
    Changed,
    /// Those that have changed or are open, which misses nothing while the writers are paused.
    ChangedOrOpen(OpenFiles<'a>),
}

impl Scope<'_> {
    /// Whether the scan reads files that the previous manifest has only inferred.
    pub(super) fn is_thorough(self) -> bool {
        matches!(self, Self::Untracked | Self::Full)
    }

    /// The position of the new manifest, and what to visit unless that is everything.
    pub(super) fn select(
        self,
        root: &Node,
        device: u64,
        previous: Option<&Manifest>,
    ) -> Result<(Option<Position>, Option<Marks>)> {
        let since = previous.and_then(|previous| previous.position.as_ref());
        let may_be_large =
            |previous: &Manifest| !previous.is_own || previous.entry_count() >= MIN_TRACKED_ENTRIES;
        // The open files come first: one that is closed after this is among the changes.
        let (is_tracked, open) = match self {
            Self::Untracked => (false, None),
            Self::Full => (previous.is_none_or(may_be_large), None),
            Self::Changed => (previous.is_none_or(may_be_large), Some(BTreeSet::new())),
            Self::ChangedOrOpen(list) => (since.is_some(), since.and_then(|_| list())),
        };
        let now = is_tracked.then(|| Position::now(root, device)).flatten();
        let (Some(previous), Some(since), Some(until), Some(open)) = (previous, since, &now, open) else {
            return Ok((now, None));
        };
        let Some(mut changes) = since.changes_until(until) else { return Ok((now, None)) };
        changes.inodes.extend(open.into_iter().map(inode_key));
        let marks = Marks::new(previous, &changes, matches!(self, Self::Changed))?;
        Ok((now, Some(marks)))
    }
}
