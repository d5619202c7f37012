//! Changes standby copies completely or not at all.
//!
//! The patches of a mirror are first stored in a directory, which one rename commits for all its volumes. Each is then applied,
//! and deleted once that is on disk. Whatever opens a volume first applies those that a crash has left. Every function blocks.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter};
use std::path::{Path, PathBuf};

use quorate_archive::{Root, mirror};
use quorate_base::durable;
use tempfile::TempDir;

use super::disk::private_dir;
use super::mirrored_trees;

const UNCOMMITTED: &str = "uncommitted-";
const COMMITTED: &str = "committed-";

/// The committed patches of a volume cannot be applied.
#[derive(Debug, thiserror::Error)]
#[error("cannot complete its last update: {0}")]
struct Stuck(quorate_archive::Error);

/// Whether [`complete`] has failed at a patch itself, rather than before it.
pub(super) fn is_stuck(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Stuck>())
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
        Ok(BufWriter::with_capacity(128 << 10, file))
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
        for path in entries(&journal)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if let [_, part, owner] = name.splitn(3, ' ').collect::<Vec<_>>()[..]
                && owner == volume
            {
                found.push((path, part.parse().map_err(io::Error::other)?));
            }
        }
    }
    Ok(found)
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
    for (patch, part) in patches(journals, volume)? {
        let trees = mirrored_trees(data);
        let root = Root::open(trees.get(part).ok_or(io::ErrorKind::InvalidData)?)?;
        let open = || File::open(&patch).map(|file| BufReader::with_capacity(128 << 10, file));
        let [mut first, mut second] = [open()?, open()?];
        let applied = mirror::release(&root, &mut first).and_then(|()| mirror::apply(&root, &mut second));
        let cannot = |error| io::Error::other(Stuck(error));
        applied.and_then(|()| mirror::sync(&root)).map_err(cannot)?;
        remove(&patch)?;
    }
    Ok(())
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

    use quorate_archive::mirror::{Output, Scan};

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
