//! Brings a directory in line with an upload, without overwriting what a container has written. Every function blocks.
//!
//! All new content is written beside the directory first, so that a full disk changes nothing. The record is written last, and
//! an interrupted delivery can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_model::files::{FileEntry, FileKind};
use quorate_model::secret::MAX_VALUE_BYTES;
use quorate_runtime::docker::copy_time;

use super::commit::{self, Writer};
use super::database::{Databases, Entries};
use super::merge::{Step, attributes, decide, is_same};
use super::record::{Delivery, Record};
use super::store::require_room;
use super::tree::{Handle, Tree, ancestors};
use super::upload::Upload;
use crate::volumes::delivery_record;

/// In the state directory: an empty file for each inode that a container has mounted on its own.
const MOUNTED_DIR: &str = "mounted";

/// Why a path keeps the version that the volume has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Conflict {
    /// A container has changed it too.
    Changed,
    /// It is part of a database that a container has written to.
    Database,
    /// One job returns to an earlier upload while another uses the current one.
    Shared,
}

pub(super) type Conflicts = BTreeMap<Vec<u8>, Conflict>;

/// Notes that a container mounts this file of `data` on its own. It would not see a file that takes the name.
pub(super) fn keep_inode(data: &Path, file: &Handle) -> io::Result<()> {
    let mounted = delivery_record::directory(data).join(MOUNTED_DIR);
    fs::create_dir_all(&mounted)?;
    fs::write(mounted.join(file.inode()?.to_string()), "")
}

/// Whether [`once`] is going to open the upload.
pub(super) fn is_due(data: &Path, job: &str, delivery: &Delivery) -> io::Result<bool> {
    Ok(Record::load(&delivery_record::file(data))?.is_none_or(|record| record.is_due(job, delivery)))
}

/// Delivers an upload into `data`, unless the record shows that it is not due. Returns the paths that are in conflict. `copied`
/// lists what release 0.2.0 has copied there.
pub(super) fn once(
    data: &Path,
    job: &str,
    delivery: Delivery,
    copied: &[PathBuf],
    writer: Option<&Writer>,
    open: impl FnOnce() -> io::Result<Upload>,
) -> io::Result<Conflicts> {
    let state = delivery_record::directory(data);
    let mut record = Record::load(&delivery_record::file(data))?;
    if record.as_ref().is_some_and(|record| !record.is_due(job, &delivery)) {
        return Ok(Conflicts::new());
    }
    if let Some(record) = record.as_mut().filter(|record| record.would_revert_others(job, &delivery)) {
        record.jobs.insert(job.to_owned(), delivery);
        record.save(&delivery_record::file(data))?;
        return Ok([(Vec::new(), Conflict::Shared)].into());
    }
    let tree = Tree::open(data)?;
    let mut upload = open()?;
    let is_adoption = record.is_none() && !tree.names(b"")?.is_empty();
    let delivered = match &record {
        Some(record) => record.entries.iter().map(|entry| (entry.path.to_vec(), entry.clone())).collect(),
        None if is_adoption => adopt(&tree, &upload, copied),
        // An empty volume takes the owner and the mode of the user's directory.
        None => tree.entry(b"")?.map(|root| (Vec::new(), root)).into_iter().collect(),
    };
    let is_first = record.is_none();
    let mut record = record.unwrap_or_default();
    commit::adapt(&mut upload, &mut record, &delivered, &tree, writer)?;
    let incoming = state.join("incoming");
    let _left_by_a_crash = fs::remove_dir_all(&incoming);
    fs::create_dir_all(&incoming)?;
    let mut merge = Merge {
        tree,
        upload: &upload,
        incoming: Tree::open(&incoming)?,
        removed: state.join("removed"),
        mounted: state.join(MOUNTED_DIR),
        is_first,
        is_adoption,
        delivered,
        conflicts: Conflicts::new(),
    };
    let merged = merge.run(&incoming);
    let _swept_next_time = fs::remove_dir_all(&incoming);
    merged?;
    record.entries = merge.delivered.into_values().collect();
    record.add(job, delivery);
    record.save(&delivery_record::file(data))?;
    Ok(merge.conflicts)
}

/// Deletes the record of a directory.
pub(super) fn forget(data: &Path) -> io::Result<()> {
    let state = delivery_record::directory(data);
    if state.exists() { fs::remove_dir_all(state) } else { Ok(()) }
}

/// What a directory without a record must have been given, as far as its files show.
fn adopt(tree: &Tree, upload: &Upload, copied: &[PathBuf]) -> Entries {
    let copied: BTreeSet<&[u8]> = copied.iter().map(|path| path.as_os_str().as_bytes()).collect();
    let unchanged_copy = |found: FileEntry| {
        let handle = tree.handle(&found.path).ok().filter(|_| found.size_bytes <= MAX_VALUE_BYTES as u64)?;
        let copied_ns =
            i64::try_from(copy_time(&fs::read(handle.path()).ok()?)).ok()?.checked_mul(1_000_000_000)?;
        let digest = handle.digest().ok()?;
        (found.modified_ns == copied_ns).then_some(FileEntry { digest, ..found })
    };
    let earlier = |path: &[u8], wanted: &FileEntry| match tree.entry(path).ok()? {
        Some(found) => unchanged_copy(found),
        // A container has deleted it.
        None => copied.contains(path).then(|| wanted.clone()),
    };
    upload.entries.iter().filter_map(|(path, wanted)| Some((path.clone(), earlier(path, wanted)?))).collect()
}

struct Merge<'a> {
    tree: Tree,
    upload: &'a Upload,
    /// Has the new files, each under its number.
    incoming: Tree,
    /// Keeps the files that the user has deleted. The user may only be deploying from an incomplete checkout.
    removed: PathBuf,
    mounted: PathBuf,
    is_first: bool,
    /// Whether there is data, but no record to tell which side has changed it.
    is_adoption: bool,
    delivered: Entries,
    conflicts: Conflicts,
}

impl Merge<'_> {
    fn run(&mut self, incoming: &Path) -> io::Result<()> {
        let changed = self.changed();
        let staged = self.stage(&changed, incoming)?;
        let open = self.without_databases(changed)?;
        let (wanted, deleted): (Vec<&Vec<u8>>, Vec<&Vec<u8>>) =
            open.iter().partition(|path| self.upload.entries.contains_key(*path));
        // A directory is emptied before it goes, and created before it is filled.
        let mut directories = Vec::new();
        for path in deleted.into_iter().rev().chain(wanted) {
            let directory = self.apply(path, staged.get(path)).map_err(|error| at(path, &error))?;
            directories.extend(directory.map(|entry| (path, entry)));
        }
        // Filling a directory sets its time.
        for (path, entry) in directories.iter().rev() {
            self.tree.place(path)?.set_attributes(entry).map_err(|error| at(path, &error))?;
        }
        if open.is_empty() { Ok(()) } else { self.tree.sync() }
    }

    /// The paths that the user has changed since their delivery, in order.
    fn changed(&self) -> Vec<Vec<u8>> {
        let wanted = &self.upload.entries;
        let is_changed = |path: &&Vec<u8>| match (self.delivered.get(*path), wanted.get(*path)) {
            (Some(_), None) => {
                !path.is_empty() && !self.upload.adds_only && !self.upload.spared.contains(*path)
            }
            (Some(delivered), Some(wanted)) if self.upload.adds_only && !self.is_first => {
                self.upload.origin.is_commit && (delivered.uid, delivered.gid) != (wanted.uid, wanted.gid)
            }
            (delivered, wanted) => delivered != wanted,
        };
        let all: BTreeSet<&Vec<u8>> = self.delivered.keys().chain(wanted.keys()).collect();
        all.into_iter().filter(is_changed).cloned().collect()
    }

    /// Writes the files and links that have new content, and returns their names in `incoming`.
    fn stage(&self, changed: &[Vec<u8>], incoming: &Path) -> io::Result<BTreeMap<Vec<u8>, String>> {
        let wanted = changed.iter().filter_map(|path| Some((path, self.upload.entries.get(path)?)));
        let new: Vec<(&Vec<u8>, &FileEntry)> = wanted
            .filter(|(path, entry)| {
                entry.kind() != FileKind::Directory && !is_same(self.delivered.get(*path), Some(entry))
            })
            .collect();
        if new.is_empty() {
            return Ok(BTreeMap::new());
        }
        require_room(incoming, new.iter().map(|(_, entry)| entry.size_bytes).sum())?;
        let mut staged = BTreeMap::new();
        for (number, (path, entry)) in new.into_iter().enumerate() {
            let file = incoming.join(number.to_string());
            let written = match entry.kind() {
                FileKind::Link => std::os::unix::fs::symlink(OsStr::from_bytes(&entry.target), &file),
                _ => self.upload.write(path, &file),
            };
            written.map_err(|error| at(path, &error))?;
            staged.insert(path.clone(), number.to_string());
        }
        // After a power cut, a file without its content would look like a container's change.
        self.incoming.sync()?;
        Ok(staged)
    }

    /// Settles the paths that belong to a database which a container has written to, and returns the others.
    fn without_databases(&mut self, changed: Vec<Vec<u8>>) -> io::Result<Vec<Vec<u8>>> {
        if self.is_first && !self.is_adoption {
            return Ok(changed);
        }
        let mut databases = Databases::new(&self.tree, &self.delivered, &self.upload.entries);
        let mut open = Vec::new();
        let mut closed = Vec::new();
        for path in changed {
            if databases.has_written(&path)? { closed.push(path) } else { open.push(path) }
        }
        for path in closed {
            if is_same(self.delivered.get(&path), self.upload.entries.get(&path)) {
                self.settle(&path);
            } else {
                self.conflict(&path, Conflict::Database);
            }
        }
        Ok(open)
    }

    /// Merges one path. Returns the attributes that it is to get if it is a directory.
    fn apply(&mut self, path: &[u8], staged: Option<&String>) -> io::Result<Option<FileEntry>> {
        let delivered = self.delivered.get(path);
        let wanted = self.upload.entries.get(path);
        let (found, step) = match self.find(path) {
            Ok(found) => {
                let step = decide(delivered, wanted, found.as_ref());
                (found, step)
            }
            // A container has put something else in the place of a directory above it.
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => (
                None,
                if wanted.is_some() && !is_same(delivered, wanted) { Step::Conflict } else { Step::Keep },
            ),
            Err(error) => return Err(error),
        };
        let merged = wanted.map(|wanted| attributes(delivered, wanted, found.as_ref()));
        let is_done = match (step, &merged) {
            (Step::Conflict, _) => false,
            (Step::Remove, _) => self.remove(path, found.as_ref())?,
            (Step::Write, Some(merged)) => self.write(path, merged, found.as_ref(), staged)?,
            (Step::Adjust, Some(merged)) if merged.kind() != FileKind::Directory => {
                self.tree.place(path)?.set_attributes(merged).map(|()| true)?
            }
            _ => true,
        };
        if is_done {
            self.settle(path);
        } else {
            self.conflict(path, Conflict::Changed);
        }
        let has_attributes = is_done && matches!(step, Step::Write | Step::Adjust);
        Ok(merged.filter(|merged| has_attributes && merged.kind() == FileKind::Directory))
    }

    /// What is at `path`, with its digest if its size leaves open whether it has changed.
    fn find(&self, path: &[u8]) -> io::Result<Option<FileEntry>> {
        let Some(mut found) = self.tree.entry(path)? else { return Ok(None) };
        let has_its_size =
            |entries: &Entries| entries.get(path).is_some_and(|one| one.size_bytes == found.size_bytes);
        if found.kind() == FileKind::File
            && (has_its_size(&self.delivered) || has_its_size(&self.upload.entries))
        {
            found.digest = self.tree.handle(path)?.digest()?;
        }
        Ok(Some(found))
    }

    /// Returns false for a directory that still has a container's files.
    fn remove(&self, path: &[u8], found: Option<&FileEntry>) -> io::Result<bool> {
        let place = self.tree.place(path)?;
        if found.is_some_and(|found| found.kind() == FileKind::Directory) {
            return match fs::remove_dir(place.path()) {
                Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(false),
                removed => removed.map(|()| true),
            };
        }
        fs::create_dir_all(&self.removed)?;
        let removed = Tree::open(&self.removed)?;
        let keep = || {
            removed.ensure(path, true)?;
            let kept = removed.place(path)?;
            fs::rename(place.path(), kept.path())
        };
        // The path is unusable there if it once had another type.
        keep().or_else(|_| fs::remove_file(place.path())).map(|()| true)
    }

    fn write(
        &self,
        path: &[u8],
        entry: &FileEntry,
        found: Option<&FileEntry>,
        staged: Option<&String>,
    ) -> io::Result<bool> {
        if found.is_some_and(|found| found.kind != entry.kind) && !self.remove(path, found)? {
            return Ok(false);
        }
        let place = match self.tree.place(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.restore_directories(path)?;
                self.tree.place(path)?
            }
            place => place?,
        };
        let Some(staged) = staged else { return fs::create_dir(place.path()).map(|()| true) };
        let new = self.incoming.place(staged.as_bytes())?;
        if found.is_some_and(|found| found.kind() == FileKind::File) && entry.kind() == FileKind::File {
            let old = self.tree.handle(path)?;
            if self.mounted.join(old.inode()?.to_string()).exists() {
                old.overwrite(&new.path())?;
                return place.set_attributes(entry).map(|()| true);
            }
        }
        new.set_attributes(entry)?;
        // Whoever has the old file open keeps it.
        fs::rename(new.path(), place.path()).map(|()| true)
    }

    /// Creates the directories above `path` that a container has deleted.
    fn restore_directories(&self, path: &[u8]) -> io::Result<()> {
        for directory in ancestors(path) {
            if self.tree.entry(directory)?.is_none() {
                let place = self.tree.place(directory)?;
                fs::create_dir(place.path())?;
                self.upload.entries.get(directory).map_or(Ok(()), |entry| place.set_attributes(entry))?;
            }
        }
        Ok(())
    }

    /// Records that the user's version of a path needs no further delivery.
    fn settle(&mut self, path: &[u8]) {
        match self.upload.entries.get(path) {
            Some(wanted) => self.delivered.insert(path.to_vec(), wanted.clone()),
            None => self.delivered.remove(path),
        };
    }

    /// Reports a path. It is reported again with every new task, as long as the user's change is known to be missing.
    fn conflict(&mut self, path: &[u8], why: Conflict) {
        self.conflicts.insert(path.to_vec(), why);
        if self.is_adoption || !self.upload.entries.contains_key(path) {
            self.settle(path);
        }
    }
}

fn at(path: &[u8], error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("{}: {}", String::from_utf8_lossy(path), quorate_base::durable::error_text(error)),
    )
}
