//! Project files: the directories and files that a Compose project mounts, as they are uploaded.
//!
//! An upload is named and stored like an image. Its blobs are listings, and each listing names packs with the contents.

use std::path::Path;

use prost::Message as _;
pub use quorate_proto::common::{FileEntry, FileKind, FileListing, FilePack, SealedFiles};

use crate::{JobSpec, Volume, image::is_digest, options::FilesOptions};

/// The maximum total size of the files of one directory.
pub const MAX_BYTES: u64 = 1 << 30;
/// The maximum number of files and links of one directory.
pub const MAX_FILES: usize = 50_000;
/// The maximum number of its entries, including subdirectories.
pub const MAX_ENTRIES: usize = 2 * MAX_FILES;
/// The maximum total size of the listings of one upload.
pub const MAX_LISTING_BYTES: u64 = 64 << 20;
/// The digits of each half of a [`tag`].
pub const HALF_TAG: usize = 16;
/// A single file is uploaded as a directory in which it has this name.
pub const SINGLE_FILE: &str = "file";

/// Whether a missing path is taken for a file. Docker would create a directory in its place, which is never what the user wants.
#[must_use]
pub fn is_file_name(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or("d");
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    (extension != "d" && extension.starts_with(char::is_alphabetic))
        || (name.ends_with("file") && name.starts_with(char::is_uppercase))
}

impl JobSpec {
    /// The project files that its containers mount.
    pub fn project_files(&self) -> impl Iterator<Item = &FilesOptions> {
        self.mount_options().filter_map(|options| options.files.as_ref())
    }

    /// Whether it mounts the [`SINGLE_FILE`] of the volume `name`.
    #[must_use]
    pub fn mounts_single_file(&self, name: &str) -> bool {
        let is_volume = |volume: &Volume| matches!(volume, Volume::Named { source, .. } if source == name);
        self.containers.values().any(|container| {
            let is_file = |target: &str| {
                let options = container.options.mount_options.iter().find(|one| one.target == target);
                options.and_then(|one| one.files.as_ref()).is_some_and(|files| files.path == SINGLE_FILE)
            };
            let mut files = container.mounts.iter().filter(|mount| is_file(&mount.target));
            files.any(|mount| self.volumes.get(&mount.volume).is_some_and(is_volume))
        })
    }

    /// The names of the images and project files that it uses.
    pub fn uploads(&self) -> impl Iterator<Item = &str> {
        let images = self.containers.values().filter_map(|container| container.image.as_deref());
        images.chain(self.project_files().map(|files| files.version.as_str()))
    }
}

/// The tag of the upload with these entries. The first half leaves out the times, which differ between two checkouts of
/// the same files. `sha256` returns hexadecimal digits.
pub fn tag<'a>(
    entries: impl IntoIterator<Item = &'a FileEntry>,
    adds_only: bool,
    sha256: impl Fn(&[u8]) -> String,
) -> String {
    let mut entries: Vec<&FileEntry> = entries.into_iter().collect();
    entries.sort_by(|one, other| one.path.cmp(&other.path));
    let mut content = vec![u8::from(adds_only)];
    let mut times = Vec::new();
    for entry in entries {
        content.extend(FileEntry { modified_ns: 0, ..entry.clone() }.encode_length_delimited_to_vec());
        times.extend(entry.modified_ns.to_le_bytes());
    }
    format!("{:.HALF_TAG$}{:.HALF_TAG$}", sha256(&content), sha256(&times))
}

/// Whether `path` is the root of a tree or lies below it.
#[must_use]
pub fn is_valid_path(path: &[u8]) -> bool {
    let is_name = |name: &[u8]| !matches!(name, b"" | b"." | b"..") && !name.contains(&0);
    path.is_empty() || path.split(|byte| *byte == b'/').all(is_name)
}

/// The number of bytes that an entry has in its pack.
#[must_use]
pub fn packed_bytes(entry: &FileEntry) -> u64 {
    if entry.kind() == FileKind::File && !entry.sealed { entry.size_bytes } else { 0 }
}

/// Checks the packs of all listings of one upload.
///
/// # Errors
/// What is malformed, or exceeds a limit.
pub fn check(packs: &[FilePack]) -> Result<(), &'static str> {
    let entries = || packs.iter().flat_map(|pack| &pack.entries);
    let bytes = entries().map(|entry| entry.size_bytes).fold(0, u64::saturating_add);
    if bytes > MAX_BYTES || entries().count() > MAX_ENTRIES {
        return Err("the directory is larger than 1 GiB or has too many entries");
    }
    let is_valid = |entry: &FileEntry| match entry.kind() {
        FileKind::Directory => is_valid_path(&entry.path),
        FileKind::File | FileKind::Link => is_valid_path(&entry.path) && !entry.path.is_empty(),
        FileKind::Unspecified => false,
    };
    if !entries().all(is_valid) {
        return Err("an entry has no type, or a path that leaves the directory");
    }
    let fits_blob = |pack: &FilePack| {
        let bytes: u64 = pack.entries.iter().map(packed_bytes).sum();
        pack.blob
            .as_ref()
            .map_or(bytes == 0, |blob| blob.size_bytes == bytes && bytes > 0 && is_digest(&blob.digest))
    };
    if packs.iter().all(fits_blob) {
        Ok(())
    } else {
        Err("the sizes of a pack's files do not add up to its blob")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_cannot_name_a_path_outside_its_directory() {
        let link = |path: &'static str| {
            let entry = FileEntry { path: path.into(), kind: FileKind::Link.into(), ..FileEntry::default() };
            check(&[FilePack { blob: None, entries: vec![entry] }])
        };
        assert_eq!(link("a b/..c"), Ok(()));
        for path in ["", "/etc", "../a", "a/../../b", "a//b", "a/", "./a", "a\0"] {
            assert!(link(path).is_err(), "{path:?}");
        }
    }
}
