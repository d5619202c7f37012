//! Decides what becomes of one path that the user has changed, from what was delivered, what is wanted and what is there.

use quorate_model::files::{FileEntry, FileKind};

/// What to do with a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Leave it as it is.
    Keep,
    /// Write the user's version, in place of what is there.
    Write,
    /// The content stays, and the user's changes to its owner, mode and time apply.
    Adjust,
    Remove,
    /// Both sides have changed it, so the container's version stays.
    Conflict,
}

/// Whether two entries have the same type and content.
pub(super) fn is_same(one: Option<&FileEntry>, other: Option<&FileEntry>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => {
            (one.kind, &one.digest, &one.target) == (other.kind, &other.digest, &other.target)
        }
        (None, None) => true,
        _ => false,
    }
}

pub(super) fn decide(
    delivered: Option<&FileEntry>,
    wanted: Option<&FileEntry>,
    found: Option<&FileEntry>,
) -> Step {
    let user_changed_content = !is_same(delivered, wanted);
    let container_changed_content = !is_same(delivered, found);
    match (wanted, found) {
        (None, None) => Step::Keep,
        (None, Some(_)) if container_changed_content => Step::Conflict,
        (None, Some(_)) => Step::Remove,
        // A file that a container has deleted returns only with new content. That overwrites nothing.
        (Some(_), None) if user_changed_content => Step::Write,
        (Some(_), None) => Step::Keep,
        _ if is_same(wanted, found) => Step::Adjust,
        (Some(wanted), Some(found)) if !user_changed_content && wanted.kind == found.kind => Step::Adjust,
        _ if !user_changed_content => Step::Keep,
        _ if container_changed_content => Step::Conflict,
        _ => Step::Write,
    }
}

/// The owner, mode and time that a path gets. Those that a container has set stay, as they do when a file is edited in place.
pub(super) fn attributes(
    delivered: Option<&FileEntry>,
    wanted: &FileEntry,
    found: Option<&FileEntry>,
) -> FileEntry {
    let mut merged = wanted.clone();
    let Some(found) = found.filter(|found| found.kind == wanted.kind) else { return merged };
    let Some(delivered) = delivered else {
        // A container made this directory, and may depend on its owner.
        return if found.kind() == FileKind::Directory { found.clone() } else { merged };
    };
    if (found.uid, found.gid) != (delivered.uid, delivered.gid) {
        merged.uid = found.uid;
        merged.gid = found.gid;
    }
    if found.mode != delivered.mode {
        merged.mode = found.mode;
    }
    let keeps_containers_content =
        is_same(Some(delivered), Some(wanted)) && !is_same(Some(wanted), Some(found));
    if keeps_containers_content {
        merged.modified_ns = found.modified_ns;
    }
    merged
}
