//! Fits the files of a commit to a volume. Git knows no owners, and nothing of the files that came by other means.

use std::io;
use std::path::Path;

use quorate_model::files::{FileEntry, FileKind, HALF_TAG};

use super::database::Entries;
use super::record::{Commits, Record};
use super::tree::{Tree, parent};
use super::upload::Upload;

/// A container that mounts the volume writable, and does not run as root.
pub(super) struct Writer {
    /// Its job and name.
    pub(super) name: String,
    pub(super) owner: (u32, u32),
}

impl Writer {
    /// Creates a directory that it mounts and the commit lacks.
    pub(super) fn create_directory(&self, data: &Path, path: &[u8]) -> io::Result<()> {
        let tree = Tree::open(data)?;
        if tree.entry(path)?.is_some() {
            return Ok(());
        }
        tree.ensure(path, false)?;
        let (uid, gid) = self.owner;
        let created = tree.entry(path)?.ok_or(io::ErrorKind::NotFound)?;
        tree.place(path)?.set_attributes(&FileEntry { uid, gid, ..created })
    }
}

/// Gives the entries of a commit's upload their owners, and notes in `record` what it must not remove. `delivered` is what
/// the merge starts from.
pub(super) fn adapt(
    upload: &mut Upload,
    record: &mut Record,
    delivered: &Entries,
    tree: &Tree,
    writer: Option<&Writer>,
) -> io::Result<()> {
    if !upload.origin.is_commit {
        record.commits.iter_mut().for_each(|commits| commits.is_last = false);
        return Ok(());
    }
    let follows_commit = record.commits.as_ref().is_some_and(|commits| commits.is_last)
        || has_content_of(&record.upload, &upload.origin.earlier_commit);
    let is_unused = tree.names(b"")?.is_empty() && record.entries.iter().all(|entry| entry.uid == 0);
    let is_taken_over = !follows_commit && !is_unused;
    let commits = record.commits.get_or_insert_with(|| Commits { is_taken_over, ..Commits::default() });
    commits.is_last = true;
    if !follows_commit {
        commits.foreign = delivered.keys().cloned().collect();
    }
    commits.foreign.retain(|path| !upload.entries.contains_key(path));
    upload.spared = commits.foreign.iter().cloned().collect();

    let previous = (commits.uid, commits.gid);
    // Containers with different users must not take the files from each other at every start.
    if let Some(writer) = writer.filter(|writer| commits.user_of.is_empty() || commits.user_of == writer.name)
    {
        commits.user_of.clone_from(&writer.name);
        (commits.uid, commits.gid) = writer.owner;
    }
    let user = (commits.uid, commits.gid);
    if commits.is_taken_over {
        inherit(&mut upload.entries, delivered, tree, previous, user);
    } else {
        upload.entries.values_mut().for_each(|entry| (entry.uid, entry.gid) = user);
    }
    Ok(())
}

/// Whether a recorded delivery differs from the upload `version` in its times at most.
fn has_content_of(delivery: &str, version: &str) -> bool {
    let content = version.get(..version.len().saturating_sub(HALF_TAG)).unwrap_or_default();
    !content.is_empty() && delivery.starts_with(content)
}

/// What exists keeps its owner and mode, unless it belongs to the container's `previous` user. New entries belong to `user`,
/// or to the owner of their directory if that is root.
fn inherit(wanted: &mut Entries, delivered: &Entries, tree: &Tree, previous: (u32, u32), user: (u32, u32)) {
    let paths: Vec<Vec<u8>> = wanted.keys().cloned().collect();
    for path in paths {
        let directory = parent(&path).and_then(|directory| wanted.get(directory));
        let directory_owner = directory.map(|directory| (directory.uid, directory.gid));
        let existing = delivered.get(&path).cloned().or_else(|| tree.entry(&path).ok().flatten());
        let Some(entry) = wanted.get_mut(&path) else { continue };
        let Some(existing) = existing.filter(|existing| existing.kind == entry.kind) else {
            (entry.uid, entry.gid) = directory_owner.filter(|_| user.0 == 0).unwrap_or(user);
            continue;
        };
        let owner = (existing.uid, existing.gid);
        let follows_user = previous.0 != 0 && owner == previous;
        (entry.uid, entry.gid) = if follows_user { user } else { owner };
        let is_as_executable = (existing.mode ^ entry.mode) & 0o100 == 0;
        if is_as_executable || entry.kind() == FileKind::Directory {
            entry.mode = existing.mode;
        }
    }
}
