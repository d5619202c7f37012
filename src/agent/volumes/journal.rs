//! Changes standby copies completely or not at all.
//!
//! The patches of a mirror are first stored in a directory, which one rename commits for all its volumes. Each is then applied,
//! and deleted once that is on disk. Whatever opens a volume first applies those that a crash has left. Every function blocks.
//!
//! A patch that has run out of space stays, so a copy is never lost to a full disk: it is complete again once there is room.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter};
use std::path::{Path, PathBuf};

use quorate_archive::mirror::{self, Demand, Written};
use quorate_archive::{ErrorKind, Root};
use quorate_base::durable;
use tempfile::TempDir;

use super::disk::{is_in_image, private_dir};
use super::mirrored_trees;

const UNCOMMITTED: &str = "uncommitted-";
const COMMITTED: &str = "committed-";
/// Follows the number of a patch whose renamed files have been set aside, which must not be done again.
const HELD: &str = "+";
const BUFFER_BYTES: usize = 128 << 10;

/// A committed patch of a volume could not be applied.
#[derive(Debug, thiserror::Error)]
#[error("cannot complete its last update: {cause}")]
struct Unapplied {
    cause: quorate_archive::Error,
    is_lasting: bool,
}

/// Whether [`complete`] has failed at a patch itself, and in a way that free space cannot repair.
pub(super) fn is_stuck(error: &io::Error) -> bool {
    error.get_ref().and_then(|inner| inner.downcast_ref::<Unapplied>()).is_some_and(|inner| inner.is_lasting)
}

/// Patches that are discarded unless they are committed.
pub(super) struct Journal {
    directory: TempDir,
    patches: u32,
}

impl Journal {
    pub(super) fn begin(journals: &Path) -> io::Result<Self> {
        private_dir(journals)?;
        durable::sync_parent(journals)?;
        Ok(Self { directory: TempDir::with_prefix_in(UNCOMMITTED, journals)?, patches: 0 })
    }

    /// The file for the next patch of one of a volume's [`mirrored_trees`]. The caller syncs it.
    pub(super) fn add(&mut self, volume: &str, part: usize) -> io::Result<BufWriter<File>> {
        self.patches += 1;
        let file =
            File::create_new(self.directory.path().join(format!("{:08} {part} {volume}", self.patches)))?;
        Ok(BufWriter::with_capacity(BUFFER_BYTES, file))
    }

    /// The bytes by which its patches make one tree of a volume grow.
    pub(super) fn demand(&self, volume: &str, part: usize, root: &Root) -> io::Result<u64> {
        let mut demand = Demand::default();
        for (patch, _) in patches_in(self.directory.path(), volume)?.iter().filter(|(_, own)| *own == part) {
            demand.add(root, &mut open(patch)?).map_err(io::Error::other)?;
        }
        Ok(demand.peak_bytes())
    }

    pub(super) fn commit(self) -> io::Result<()> {
        let path = self.directory.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().replace(UNCOMMITTED, COMMITTED);
        durable::sync_directory(path)?;
        fs::rename(path, path.with_file_name(name))?;
        durable::sync_parent(path)
    }
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        listing => listing?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    paths.sort();
    Ok(paths)
}

fn journals_named(journals: &Path, prefix: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = entries(journals)?;
    paths.retain(|path| {
        path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
    });
    Ok(paths)
}

/// The committed patches of a volume in order, each with its tree's position.
fn patches(journals: &Path, volume: &str) -> io::Result<Vec<(PathBuf, usize)>> {
    let mut found = Vec::new();
    for journal in journals_named(journals, COMMITTED)? {
        found.extend(patches_in(&journal, volume)?);
    }
    Ok(found)
}

fn patches_in(journal: &Path, volume: &str) -> io::Result<Vec<(PathBuf, usize)>> {
    let mut found = Vec::new();
    for path in entries(journal)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let [_, part, owner] = name.splitn(3, ' ').collect::<Vec<_>>()[..]
            && owner == volume
        {
            found.push((path, part.parse().map_err(io::Error::other)?));
        }
    }
    Ok(found)
}

fn open(patch: &Path) -> io::Result<BufReader<File>> {
    File::open(patch).map(|file| BufReader::with_capacity(BUFFER_BYTES, file))
}

/// The name that a patch gets once its renamed files are set aside, unless it has that.
fn held_name(patch: &Path) -> Option<PathBuf> {
    let (number, rest) = patch.file_name()?.to_str()?.split_once(' ')?;
    (!number.ends_with(HELD)).then(|| patch.with_file_name(format!("{number}{HELD} {rest}")))
}

fn remove(patch: &Path) -> io::Result<()> {
    fs::remove_file(patch)?;
    // An earlier patch must not come back after a later one was applied.
    durable::sync_parent(patch)?;
    let _has_further_patches = patch.parent().map(fs::remove_dir);
    Ok(())
}

/// Applies the committed patches of the volume whose data is at `data`.
pub(super) fn complete(journals: &Path, volume: &str, data: &Path) -> io::Result<()> {
    replay(journals, volume, data).map(drop)
}

/// Like [`complete`], and returns what it has written to each of the [`mirrored_trees`].
pub(super) fn replay(journals: &Path, volume: &str, data: &Path) -> io::Result<[Written; 2]> {
    let trees = mirrored_trees(data);
    let mut written = <[Written; 2]>::default();
    let cannot = |cause: quorate_archive::Error| {
        // Nobody can free space in the file system of a volume with a size.
        let is_lasting = cause.kind != ErrorKind::NoSpace || is_in_image(data);
        io::Error::other(Unapplied { cause, is_lasting })
    };
    for (mut patch, part) in patches(journals, volume)? {
        let root = Root::open(trees.get(part).ok_or(io::ErrorKind::InvalidData)?)?;
        if let Some(held) = held_name(&patch)
            && mirror::hold(&root, &mut open(&patch)?).map_err(cannot)?
        {
            mirror::sync(&root).map_err(cannot)?;
            fs::rename(&patch, &held)?;
            patch = held;
        }
        // Also if an interrupted call has renamed it.
        if held_name(&patch).is_none() {
            durable::sync_parent(&patch)?;
        }
        mirror::release(&root, &mut open(&patch)?).map_err(cannot)?;
        mirror::apply_noting(&root, &mut open(&patch)?, &mut written[part]).map_err(cannot)?;
        mirror::sync(&root).map_err(cannot)?;
        remove(&patch)?;
    }
    Ok(written)
}

/// Deletes the patches of a volume that is being deleted or made anew.
pub(super) fn discard(journals: &Path, volume: &str) -> io::Result<()> {
    patches(journals, volume)?.iter().try_for_each(|(patch, _)| remove(patch))
}

/// Deletes what an earlier agent had not committed.
pub(super) fn discard_uncommitted(journals: &Path) -> io::Result<()> {
    journals_named(journals, UNCOMMITTED)?.iter().try_for_each(fs::remove_dir_all)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use quorate_archive::mirror::{Options, Output, Scan};

    use super::*;

    fn patch(journal: &mut Journal, volume: &str, rows: &str) {
        let source = tempfile::tempdir().unwrap();
        fs::write(source.path().join("rows"), rows).unwrap();
        let root = Root::open(source.path()).unwrap();
        let storage = tempfile::tempfile().unwrap();
        let mut file = journal.add(volume, 0).unwrap();
        let scan =
            Scan { root: &root, previous: None, storage, settled_before: 0, progress: &mut |_| Ok(()) };
        mirror::scan(scan, Output::Patch(&mut file)).unwrap();
        file.flush().unwrap();
    }

    #[test]
    fn a_patch_that_swaps_files_can_be_repeated_after_it_was_applied() {
        let node = tempfile::tempdir_in("/dev/shm").unwrap();
        let [journals, source, data] = ["journals", "source", "data"].map(|name| node.path().join(name));
        let send = |previous: Option<&mirror::Manifest>| {
            let mut journal = Journal::begin(&journals).unwrap();
            let mut file = journal.add("v", 0).unwrap();
            let root = Root::open(&source).unwrap();
            let storage = tempfile::tempfile().unwrap();
            let scan = Scan { root: &root, previous, storage, settled_before: 0, progress: &mut |_| Ok(()) };
            let options = Options { finds_renames: true, ..Options::default() };
            let manifest = mirror::scan_with(scan, options, Output::Patch(&mut file)).unwrap();
            file.flush().unwrap();
            journal.commit().unwrap();
            manifest
        };
        [&source, &data].iter().for_each(|directory| fs::create_dir(directory).unwrap());
        ["a", "b"].iter().for_each(|name| fs::write(source.join(name), name).unwrap());
        let first = send(None);
        complete(&journals, "v", &data).unwrap();
        for (from, to) in [("a", "c"), ("b", "a"), ("c", "b")] {
            fs::rename(source.join(from), source.join(to)).unwrap();
        }
        send(Some(&first));
        let patch = patches(&journals, "v").unwrap().remove(0).0;
        let content = fs::read(&patch).unwrap();
        complete(&journals, "v", &data).unwrap();

        // The crash has come just before the patch was deleted.
        fs::create_dir(patch.parent().unwrap()).unwrap();
        fs::write(held_name(&patch).unwrap(), content).unwrap();
        complete(&journals, "v", &data).unwrap();
        assert_eq!(["a", "b"].map(|name| fs::read_to_string(data.join(name)).unwrap()), ["b", "a"]);
        assert_eq!(entries(&data).unwrap().len(), 2);
    }

    #[test]
    fn after_a_crash_all_volumes_have_their_last_committed_patch() {
        let node = tempfile::tempdir_in("/dev/shm").unwrap();
        let journals = node.path().join("journals");
        let mut committed = Journal::begin(&journals).unwrap();
        for (volume, rows) in [("a", "1"), ("b", "1"), ("a", "2"), ("b", "2")] {
            patch(&mut committed, volume, rows);
        }
        committed.commit().unwrap();
        let mut interrupted = Journal::begin(&journals).unwrap();
        patch(&mut interrupted, "a", "3");
        let _left_by_the_crash = interrupted.directory.keep();

        for volume in ["a", "b"] {
            let data = node.path().join(volume);
            fs::create_dir(&data).unwrap();
            complete(&journals, volume, &data).unwrap();
            assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "2");
        }
        discard_uncommitted(&journals).unwrap();
        assert_eq!(entries(&journals).unwrap(), [""; 0].map(PathBuf::from));
    }
}
