//! Writes blobs chunk by chunk, within the caps of their namespace. Everything here blocks.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io::{self, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use quorate_base::{durable::sync_directory, time::Timestamp};
use quorate_model::caps::Cap;
use quorate_pki::Checksum;
use quorate_wire::common::ImageBlob;

/// Blobs must leave this much space for the Raft log.
const RESERVE_BYTES: u64 = 1 << 30;
/// Flushing this often keeps a large blob from delaying the log's flushes.
const FLUSH_BYTES: u64 = 8 << 20;
/// The least that a blob counts, which bounds the number of files.
const MIN_COUNTED_BYTES: u64 = 64 << 10;
/// An upload that has been silent for this long gives its slot to a new one of its namespace.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// A part of a blob.
pub(crate) struct Chunk {
    pub(crate) blob: ImageBlob,
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
    /// When it arrived.
    pub(crate) at: Timestamp,
}

/// What a namespace may store. The default is for copies between managers, which must never be refused.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Allowance {
    pub(crate) uploads: Option<u64>,
    pub(crate) bytes: Option<u64>,
    /// Whether it must leave the others as much of the disk as it takes itself.
    pub(crate) shares_disk: bool,
}

/// A cap that a new blob would exceed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Exceeded {
    pub(crate) cap: Cap,
    pub(super) needed: u64,
    pub(super) limit: u64,
}

/// The unfinished blobs of all namespaces.
#[derive(Default)]
pub(super) struct Uploads {
    /// By the path that the blob will have.
    partial: BTreeMap<PathBuf, Partial>,
    /// What the complete blobs of a namespace's directory count, once that is known.
    complete: BTreeMap<PathBuf, u64>,
}

struct Partial {
    checksum: Checksum,
    length: u64,
    /// The size that was admitted, which later chunks cannot change.
    size: u64,
    advanced: Timestamp,
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn counted(size: u64) -> u64 {
    size.max(MIN_COUNTED_BYTES)
}

impl Uploads {
    /// Adds a chunk if it continues the blob at `path`, and returns the offset at which to go on.
    pub(super) fn append(
        &mut self,
        path: &Path,
        chunk: &Chunk,
        allowance: Allowance,
    ) -> io::Result<Result<u64, Exceeded>> {
        if let Ok(complete) = fs::metadata(path) {
            return Ok(Ok(complete.len()));
        }
        if self.partial.get(path).is_some_and(|partial| partial.size != chunk.blob.size_bytes) {
            self.discard(path);
        }
        let length = self.partial.get(path).map_or(0, |partial| partial.length);
        if chunk.data.is_empty() || chunk.offset != length {
            return Ok(Ok(length));
        }
        let directory = directory_of(path);
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let space = nix::sys::statvfs::statvfs(directory)?;
        let free = (space.blocks_available() * space.fragment_size()).saturating_sub(RESERVE_BYTES);
        if free < chunk.blob.size_bytes.saturating_sub(length) {
            self.discard(path);
            let why = "it would leave the manager less than 1 GiB of disk: free space, or use a registry";
            return Err(io::Error::other(why));
        }
        if length == 0
            && let Some(exceeded) = self.make_room(directory, chunk, allowance, free)?
        {
            return Ok(Err(exceeded));
        }
        self.write(path, chunk).map(Ok).inspect_err(|_| self.discard(path))
    }

    /// Checks that the namespace of `directory` may begin another blob.
    fn make_room(
        &mut self,
        directory: &Path,
        first: &Chunk,
        allowance: Allowance,
        free: u64,
    ) -> io::Result<Option<Exceeded>> {
        let needs_slot = (first.data.len() as u64) < first.blob.size_bytes;
        let open = self.partial_in(directory).count() as u64;
        if let Some(limit) = allowance.uploads.filter(|limit| needs_slot && open >= *limit) {
            let oldest = self.partial_in(directory).min_by_key(|(_, partial)| partial.advanced);
            let abandoned = oldest.filter(|(_, partial)| first.at.since(partial.advanced) >= ABANDONED_AFTER);
            match abandoned.map(|(path, _)| path.clone()) {
                Some(path) => self.discard(&path),
                None => return Ok(Some(Exceeded { cap: Cap::Uploads, needed: open + 1, limit })),
            }
        }
        let Some(limit) = allowance.bytes else { return Ok(None) };
        let stored = self.complete_bytes(directory)?;
        let begun: u64 = self.partial_in(directory).map(|(_, partial)| counted(partial.size)).sum();
        let needed = stored + begun + counted(first.blob.size_bytes);
        if needed > limit {
            return Ok(Some(Exceeded { cap: Cap::BlobBytes, needed, limit }));
        }
        if allowance.shares_disk && needed > (free + stored) / 2 {
            let why = "its namespace would have more than half of the manager's free disk: free space, or use a registry";
            return Err(io::Error::other(why));
        }
        Ok(None)
    }

    fn partial_in<'a>(&'a self, directory: &'a Path) -> impl Iterator<Item = (&'a PathBuf, &'a Partial)> {
        self.partial.range(directory.to_owned()..).take_while(move |(path, _)| path.starts_with(directory))
    }

    fn complete_bytes(&mut self, directory: &Path) -> io::Result<u64> {
        if let Some(bytes) = self.complete.get(directory) {
            return Ok(*bytes);
        }
        // The unfinished files of an earlier process count as complete, until they are swept.
        let is_open = |path: &Path| self.partial.contains_key(&path.with_extension(""));
        let files = fs::read_dir(directory)?.flatten().filter(|entry| !is_open(&entry.path()));
        let bytes = files.filter_map(|entry| entry.metadata().ok()).map(|meta| counted(meta.len())).sum();
        self.complete.insert(directory.to_owned(), bytes);
        Ok(bytes)
    }

    /// The file is opened for each chunk, so that an unfinished upload holds no descriptor.
    fn write(&mut self, path: &Path, chunk: &Chunk) -> io::Result<u64> {
        let Chunk { blob, data, offset, at } = chunk;
        let unfinished = path.with_extension("part");
        let known = self.partial.remove(path);
        let mut file = if known.is_some() {
            File::options().append(true).open(&unfinished)
        } else {
            File::create(&unfinished)
        }?;
        let mut checksum = known.map(|partial| partial.checksum).unwrap_or_default();
        file.write_all(data)?;
        checksum.update(data);
        let end = offset + data.len() as u64;
        if end >= blob.size_bytes || end / FLUSH_BYTES != offset / FLUSH_BYTES {
            file.sync_data()?;
        }
        if end < blob.size_bytes {
            self.partial.insert(
                path.to_owned(),
                Partial { checksum, length: end, size: blob.size_bytes, advanced: *at },
            );
            return Ok(end);
        }
        if checksum.hex() != blob.digest {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the content does not match the digest"));
        }
        fs::rename(unfinished, path)?;
        sync_directory(directory_of(path))?;
        if let Some(bytes) = self.complete.get_mut(directory_of(path)) {
            *bytes += counted(end);
        }
        Ok(end)
    }

    /// Forgets what has arrived of a blob, and what its namespace stores.
    pub(super) fn discard(&mut self, path: &Path) {
        self.partial.remove(path);
        self.complete.remove(directory_of(path));
        let _swept_later = fs::remove_file(path.with_extension("part"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWANCE: Allowance = Allowance { uploads: Some(2), bytes: Some(1 << 20), shares_disk: true };

    fn begin(
        uploads: &mut Uploads,
        directory: &Path,
        number: u8,
        size: u64,
        seconds: u64,
    ) -> Result<u64, Cap> {
        let blob = ImageBlob { digest: format!("{number:064x}"), size_bytes: size };
        let path = directory.join(&blob.digest);
        let chunk = Chunk { blob, offset: 0, data: "a".into(), at: Timestamp::from_millis(seconds * 1000) };
        uploads.append(&path, &chunk, ALLOWANCE).unwrap().map_err(|exceeded| exceeded.cap)
    }

    #[test]
    fn a_namespace_loses_only_its_own_abandoned_uploads() {
        let root = tempfile::tempdir().unwrap();
        let [eve, shop] = ["eve", "eve-shop"].map(|name| root.path().join(name));
        let mut uploads = Uploads::default();
        assert_eq!(begin(&mut uploads, &shop, 0, 10, 0), Ok(1));
        let results = [1, 2, 3].map(|number| begin(&mut uploads, &eve, number, 10, 1));
        assert_eq!(results, [Ok(1), Ok(1), Err(Cap::Uploads)]);
        assert_eq!(begin(&mut uploads, &eve, 3, 10, 61), Ok(1));
        assert_eq!([&eve, &shop].map(|one| uploads.partial_in(one).count()), [2, 1]);
        assert_eq!(fs::read_dir(&eve).unwrap().count(), 2);
    }

    #[test]
    fn stored_and_announced_bytes_count_and_a_refusal_writes_nothing() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("stored"), vec![0; 400 << 10]).unwrap();
        let mut uploads = Uploads::default();
        assert_eq!(begin(&mut uploads, root.path(), 1, 400 << 10, 0), Ok(1));
        assert_eq!(begin(&mut uploads, root.path(), 2, 400 << 10, 0), Err(Cap::BlobBytes));
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 2);
    }
}
