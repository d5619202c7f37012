//! Fills an empty volume completely or not at all.
//!
//! The archive is extracted beside the volume's directory, and then renamed over it. The kernel refuses that unless the
//! directory is empty, so an import cannot replace data. The staging area stays until an import succeeds: beside an empty
//! volume it shows that data is missing, also after a crash and to other nodes. Every function blocks.

use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use quorate_archive::{Error, ErrorKind, Root, Summary};
use quorate_base::{Rng, durable};

use super::disk::private_dir;
use super::mounts::has_entries;

/// The status of a volume whose import has failed.
pub(super) const UNFINISHED: &str =
    "its import has not finished: unless that is still running, import again or delete the volume";

pub(super) fn staging_area(data: &Path) -> PathBuf {
    data.with_file_name("quorate-import")
}

/// Whether the volume at `data` lacks the data of an import. Clears what a crash just after the rename has left.
pub(super) fn is_unfinished(data: &Path) -> bool {
    let area = staging_area(data);
    if !area.exists() {
        return false;
    }
    if has_entries(data) {
        let _tried_again_later = fs::remove_dir(area);
        return false;
    }
    true
}

/// Makes `archive` the content of the empty directory `data`.
pub(crate) fn run(data: &Path, archive: &mut dyn Read) -> Result<Summary, Error> {
    let area = staging_area(data);
    // Nodes that share the storage must not write to the same directory.
    let staged = area.join(Rng::from_entropy().below(u64::MAX).to_string());
    let root = prepare(data, &area, &staged).map_err(|error| failure("prepare", &error))?;
    let imported = quorate_archive::restore(&root, archive).and_then(|summary| {
        commit(data, &area, &staged).map_err(|error| failure("complete", &error))?;
        Ok(summary)
    });
    if staged.exists()
        && let Err(error) = fs::remove_dir_all(&staged)
    {
        tracing::warn!(path = %staged.display(), %error, "cannot remove the files of a failed import");
    }
    imported
}

fn prepare(data: &Path, area: &Path, staged: &Path) -> io::Result<Root> {
    private_dir(area)?;
    durable::sync_parent(area)?;
    for earlier in fs::read_dir(area)?.collect::<io::Result<Vec<_>>>()? {
        // Renamed first, so that a node that still works on it cannot commit what is left of it.
        let abandoned = earlier.path().with_extension("abandoned");
        fs::rename(earlier.path(), &abandoned)?;
        fs::remove_dir_all(abandoned)?;
    }
    fs::create_dir(staged)?;
    // An archive need not have an entry for its root.
    let current = fs::metadata(data)?;
    chown(staged, Some(current.uid()), Some(current.gid()))?;
    fs::set_permissions(staged, current.permissions())?;
    Root::open(staged)
}

pub(super) fn commit(data: &Path, area: &Path, staged: &Path) -> io::Result<()> {
    fs::rename(staged, data)?;
    // The data must be in place on disk before the sign of its absence goes.
    durable::sync_parent(data)?;
    fs::remove_dir(area)?;
    durable::sync_parent(data)
}

fn failure(step: &str, error: &io::Error) -> Error {
    let kind = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::NoSpace,
        io::ErrorKind::DirectoryNotEmpty => ErrorKind::Conflict,
        _ => ErrorKind::Io,
    };
    Error { kind, message: format!("cannot {step} the import: {}", durable::error_text(error)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty_volume() -> (tempfile::TempDir, PathBuf) {
        let volume = tempfile::tempdir().unwrap();
        let data = volume.path().join("data");
        fs::create_dir(&data).unwrap();
        (volume, data)
    }

    fn archive() -> Vec<u8> {
        let source = tempfile::tempdir().unwrap();
        fs::write(source.path().join("rows"), "imported").unwrap();
        let mut bytes = Vec::new();
        quorate_archive::pack(&Root::open(source.path()).unwrap(), Path::new(""), &mut bytes).unwrap();
        bytes
    }

    #[test]
    fn a_failed_import_leaves_the_volume_empty_and_marked_until_one_succeeds() {
        let (_volume, data) = empty_volume();
        let archive = archive();
        assert!(!is_unfinished(&data));

        let end_of_content = archive.iter().rposition(|byte| *byte != 0).unwrap();
        let cut = &archive[..end_of_content.next_multiple_of(512)];
        assert_eq!(run(&data, &mut &*cut).unwrap_err().kind, ErrorKind::InvalidArchive);
        assert!(!has_entries(&data) && !has_entries(&staging_area(&data)));
        assert!(is_unfinished(&data));

        fs::create_dir_all(staging_area(&data).join("7/left-by-a-crash")).unwrap();
        run(&data, &mut &*archive).unwrap();
        assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "imported");
        assert!(!staging_area(&data).exists());
    }

    #[test]
    fn data_that_appears_meanwhile_is_kept() {
        let (_volume, data) = empty_volume();
        fs::write(data.join("rows"), "own").unwrap();
        assert_eq!(run(&data, &mut &*archive()).unwrap_err().kind, ErrorKind::Conflict);
        assert_eq!(fs::read_to_string(data.join("rows")).unwrap(), "own");
        assert!(!is_unfinished(&data));

        fs::remove_file(data.join("rows")).unwrap();
        assert!(!is_unfinished(&data), "its owner may empty it");
    }
}
