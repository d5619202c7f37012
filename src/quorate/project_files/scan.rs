//! Reads a directory or file of the project. Every function blocks.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use prost::bytes::Bytes;
use quorate_base::Timestamp;
use quorate_compose::{is_placeholder, is_secret_content};
use quorate_jobfile::sops;
use quorate_model::explain::abbreviate;
use quorate_model::files::{FileEntry, FileKind, MAX_BYTES, MAX_ENTRIES, MAX_FILES, SINGLE_FILE};
use quorate_model::secret::MAX_VALUE_BYTES;
use quorate_pki::Checksum;

use super::cache::{Cache, Known, stamp};
use super::{Tree, digest};

/// A file that has changed this recently may change again without getting another time.
const RECENT_SECONDS: i64 = 5;
/// The memory for the contents of such files.
const RECENT_BYTES: usize = 64 << 20;
/// What a file adds to the size of the secret, beyond its content.
pub(super) const SEALED_OVERHEAD: u64 = 4;
const TOO_LARGE: &str = "only `quorate compose up` sends more, for a directory of a service that stays on one node; mount a smaller \
     directory, or build it into an image";

/// An entry, and the stamp that its file had.
type Found = (FileEntry, Metadata);

pub(super) fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}

pub(super) fn changed(path: &Path) -> String {
    format!("{} changed while it was read: stop what writes to it, and try again", path.display())
}

/// Reads `root`, without the contents of the paths in `skipped`. `cache` is the directory for digests.
///
/// # Errors
/// The path and the cause, if it is too large, cannot be read or changes meanwhile.
pub(crate) fn scan(
    root: &Path,
    skipped: &[PathBuf],
    cache: Option<&Path>,
    now: Timestamp,
) -> Result<Tree, String> {
    let mut tree = Tree { root: root.to_owned(), ..Tree::default() };
    // As Docker does, this follows a link at the root, but none below it.
    let found = match fs::metadata(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(unreadable(root, &error)),
        Ok(metadata) if metadata.is_dir() => walk(&mut tree, metadata, skipped)?,
        Ok(metadata) if metadata.len() > MAX_BYTES => {
            return Err(format!("{} is larger than 1 GiB: {TOO_LARGE}", root.display()));
        }
        Ok(metadata) => {
            tree.is_single_file = true;
            vec![(describe(SINGLE_FILE.into(), FileKind::File, &metadata), metadata)]
        }
    };
    let files = || found.iter().map(|(entry, _)| entry).filter(|entry| entry.kind() != FileKind::Directory);
    let has_placeholders_only =
        files().next().is_some() && files().all(|entry| is_placeholder(&tree.path_of(entry)));
    tree.adds_only = found.is_empty() || (has_placeholders_only && !tree.is_single_file);
    let mut cache = Cache::open(cache, root);
    let secret = identify(&mut tree, found, &mut cache, now)?;
    cache.save();
    seal(&mut tree, &secret)?;
    Ok(tree)
}

fn describe(path: Bytes, kind: FileKind, metadata: &Metadata) -> FileEntry {
    FileEntry {
        path,
        kind: kind.into(),
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        modified_ns: metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec()),
        size_bytes: if kind == FileKind::File { metadata.len() } else { 0 },
        ..FileEntry::default()
    }
}

/// The limit for project files that a directory of this size is past, if any.
pub(super) fn exceeded_limit(bytes: u64, files: usize, entries: usize) -> Option<&'static str> {
    let has_too_many = files > MAX_FILES || entries > MAX_ENTRIES;
    if bytes > MAX_BYTES { Some("1 GiB") } else { has_too_many.then_some("50,000 files or directories") }
}

/// Lists a directory in the order of its paths. It reads no file, so that one past the limits is refused quickly.
fn walk(tree: &mut Tree, root: Metadata, skipped: &[PathBuf]) -> Result<Vec<Found>, String> {
    let mut found = vec![(describe(Bytes::new(), FileKind::Directory, &root), root)];
    let mut pending = vec![tree.root.clone()];
    let mut special = Vec::new();
    let mut files = 0;
    let mut bytes = 0;
    while let Some(directory) = pending.pop() {
        for child in fs::read_dir(&directory).map_err(|error| unreadable(&directory, &error))? {
            let child = child.map_err(|error| unreadable(&directory, &error))?;
            let path = child.path();
            if skipped.contains(&path) {
                continue;
            }
            let metadata = child.metadata().map_err(|error| unreadable(&path, &error))?;
            let relative =
                Bytes::copy_from_slice(path.strip_prefix(&tree.root).unwrap_or(&path).as_os_str().as_bytes());
            let entry = if metadata.is_dir() {
                pending.push(path);
                describe(relative, FileKind::Directory, &metadata)
            } else if metadata.is_symlink() {
                let target = fs::read_link(&path).map_err(|error| unreadable(&path, &error))?;
                FileEntry {
                    target: target.into_os_string().into_vec().into(),
                    ..describe(relative, FileKind::Link, &metadata)
                }
            } else if metadata.is_file() {
                describe(relative, FileKind::File, &metadata)
            } else {
                special.push(path.display().to_string());
                continue;
            };
            files += usize::from(!metadata.is_dir());
            bytes += entry.size_bytes;
            found.push((entry, metadata));
            if let Some(limit) = exceeded_limit(bytes, files, found.len()) {
                return Err(format!("{} has more than {limit}: {TOO_LARGE}", tree.root.display()));
            }
        }
    }
    if !special.is_empty() {
        special.sort();
        tree.warnings.push(format!("sockets, pipes and devices are left out: {}", abbreviate(&special)));
    }
    found.sort_by(|(one, _), (other, _)| one.path.cmp(&other.path));
    Ok(found)
}

/// Adds the entries to the tree with their digests. Returns for each whether its name or content shows it to be confidential.
fn identify(
    tree: &mut Tree,
    found: Vec<Found>,
    cache: &mut Cache,
    now: Timestamp,
) -> Result<Vec<bool>, String> {
    let recent_since = i64::try_from(now.as_millis() / 1000).unwrap_or(i64::MAX) - RECENT_SECONDS;
    let mut recent_bytes = 0;
    let mut secret = Vec::new();
    for (mut entry, metadata) in found {
        let mut is_secret = false;
        if entry.kind() == FileKind::File {
            let path = tree.path_of(&entry);
            let is_recent = metadata.ctime() >= recent_since;
            let known = match cache.get(&stamp(&metadata)) {
                Some(known) => known.clone(),
                None if entry.size_bytes > MAX_VALUE_BYTES as u64 => identify_large(&path, &metadata)?,
                None => {
                    let content = fs::read(&path).map_err(|error| unreadable(&path, &error))?;
                    let known = Known {
                        digest: digest(&content),
                        is_secret: is_secret_content(&path, &content),
                        is_encrypted: has_ciphertext(&content),
                    };
                    entry.size_bytes = content.len() as u64;
                    if is_recent && recent_bytes < RECENT_BYTES {
                        recent_bytes += content.len();
                        tree.recent.insert(entry.path.clone(), content.into());
                    }
                    known
                }
            };
            entry.digest = known.digest.clone();
            is_secret = known.is_secret;
            if known.is_encrypted {
                tree.encrypted.push(tree.entries.len());
            }
            if !is_recent {
                cache.insert(stamp(&metadata), known);
            }
        }
        secret.push(is_secret);
        tree.entries.push(entry);
    }
    Ok(secret)
}

/// Binary files, which are most of the bytes, are passed over quickly.
fn has_ciphertext(content: &[u8]) -> bool {
    content.utf8_chunks().next().is_some_and(|text| sops::is_encrypted(text.valid()))
}

fn identify_large(path: &Path, listed: &Metadata) -> Result<Known, String> {
    let hash = || -> io::Result<(Known, Metadata)> {
        let mut file = File::open(path)?;
        let mut is_secret = None;
        let mut is_encrypted = false;
        let mut checksum = Checksum::default();
        let mut buffer = vec![0; 256 << 10];
        loop {
            match file.read(&mut buffer)? {
                0 => {
                    return Ok((
                        Known { digest: checksum.hex(), is_secret: is_secret == Some(true), is_encrypted },
                        file.metadata()?,
                    ));
                }
                length => {
                    is_secret.get_or_insert_with(|| is_secret_content(path, &buffer[..length]));
                    // The value of a binary file is longer than the buffer, but the encrypted MAC at its end is not.
                    is_encrypted = is_encrypted || has_ciphertext(&buffer[..length]);
                    checksum.update(&buffer[..length]);
                }
            }
        }
    };
    let (known, after) = hash().map_err(|error| unreadable(path, &error))?;
    if stamp(&after) != stamp(listed) {
        return Err(changed(path));
    }
    Ok(known)
}

/// Whether a large file can be read, and still has this digest.
pub(super) fn has_digest(path: &Path, digest: &str) -> bool {
    let known = fs::metadata(path).ok().and_then(|metadata| identify_large(path, &metadata).ok());
    known.is_some_and(|known| known.digest == digest)
}

/// Moves the confidential files into the secret. If they do not all fit, those that only their mode protects stay out.
fn seal(tree: &mut Tree, secret: &[bool]) -> Result<(), String> {
    let has_content = |index: &usize| tree.entries[*index].size_bytes > 0;
    let is_private = |index: &usize| tree.entries[*index].mode & 0o004 == 0;
    let confidential: Vec<usize> =
        (0..secret.len()).filter(has_content).filter(|index| secret[*index] || is_private(index)).collect();
    // A file that is too large on its own must not keep the others out.
    let is_small =
        |index: &usize| tree.entries[*index].size_bytes + SEALED_OVERHEAD <= MAX_VALUE_BYTES as u64;
    let small: Vec<usize> = confidential.iter().copied().filter(is_small).collect();
    let keys: Vec<usize> = small.iter().copied().filter(|index| secret[*index]).collect();
    let fits = |chosen: &&Vec<usize>| {
        chosen.iter().map(|index| tree.entries[*index].size_bytes + SEALED_OVERHEAD).sum::<u64>()
            <= MAX_VALUE_BYTES as u64
    };
    let chosen = [&small, &keys].into_iter().find(fits).cloned().unwrap_or_default();
    if chosen.len() < confidential.len() {
        tree.warnings.push(format!(
            "{} private files of {} exceed the size of a secret, so the managers store them unencrypted",
            confidential.len() - chosen.len(),
            tree.root.display()
        ));
    }
    for index in chosen {
        let content = super::pack::content(tree, &tree.entries[index])?;
        tree.sealed.push(content);
        // A digest would let whoever reads the job guess a password.
        tree.entries[index].sealed = true;
        tree.entries[index].digest = String::new();
    }
    Ok(())
}
