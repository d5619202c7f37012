//! Where a volume records its project files, and how that record travels in a backup. Every function blocks.
//!
//! Without the record, a restored volume would get back the files that a container had deleted, and the user's edits would
//! look like conflicts.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_base::durable;

use super::disk::private_dir;

const FILE: &str = "record";
/// More than the record of the largest upload, with the longest paths.
const MAX_BYTES: u64 = 256 << 20;

/// The directory with everything about the deliveries into `data`. No container sees it, and it goes with the volume.
pub(crate) fn directory(data: &Path) -> PathBuf {
    data.with_file_name("quorate-files")
}

/// The record of what was delivered into `data`.
pub(crate) fn file(data: &Path) -> PathBuf {
    directory(data).join(FILE)
}

/// The directory of a snapshot that has a volume's record. No volume's name starts with a dot. This is a storage format.
pub(crate) fn name_in_backup(volume: &str) -> String {
    format!(".quorate-files.{volume}")
}

/// Copies the record of `data` into the new directory `staged`. Returns false if there is none.
pub(super) fn stage(data: &Path, staged: &Path) -> io::Result<bool> {
    let record = file(data);
    if !record.try_exists()? {
        return Ok(false);
    }
    private_dir(staged)?;
    fs::copy(record, staged.join(FILE)).map(|_| true)
}

/// Makes the record in the directory `restored` that of `data`, and deletes the directory.
///
/// Whoever has the password can write any snapshot, so only the content of a regular file is taken.
pub(super) fn install(restored: &Path, data: &Path) -> io::Result<()> {
    let source = restored.join(FILE);
    let is_plausible = |found: fs::Metadata| found.is_file() && found.len() <= MAX_BYTES;
    if !fs::symlink_metadata(&source).is_ok_and(is_plausible) {
        return Err(io::Error::other(
            "the backup's record of project files is damaged: choose another backup",
        ));
    }
    let bytes = fs::read(source)?;
    // A nearly full volume has no room for both.
    fs::remove_dir_all(restored)?;
    private_dir(&directory(data))?;
    durable::replace(&file(data), &bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_content_of_a_regular_file_is_restored() {
        let root = tempfile::tempdir().unwrap();
        let original = root.path().join("original/data");
        let copy = root.path().join("copy/data");
        let staged = root.path().join("staged");
        fs::create_dir_all(directory(&original)).unwrap();
        fs::create_dir_all(&copy).unwrap();
        assert!(!stage(&original, &staged).unwrap());

        fs::write(file(&original), "delivered").unwrap();
        assert!(stage(&original, &staged).unwrap());
        std::os::unix::fs::symlink(root.path(), staged.join("removed")).unwrap();
        install(&staged, &copy).unwrap();
        assert_eq!(fs::read_to_string(file(&copy)).unwrap(), "delivered");
        assert_eq!(fs::read_dir(directory(&copy)).unwrap().count(), 1);

        fs::create_dir(&staged).unwrap();
        std::os::unix::fs::symlink(file(&original), staged.join(FILE)).unwrap();
        assert!(install(&staged, &copy).unwrap_err().to_string().contains("damaged"));
    }
}
