//! An upload that the node has fetched, and the contents of its files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use prost::Message as _;
use prost::bytes::Bytes;
use quorate_model::files::{FileKind, FileListing, SealedFiles, packed_bytes};
use quorate_pki::Checksum;
use quorate_wire::common::FileOrigin;

use super::database::Entries;

const BUFFER_BYTES: u64 = 256 << 10;

/// Where a fetched upload is stored.
pub(super) struct Source {
    /// The file with all its listings.
    pub(super) listing: PathBuf,
    /// The directory with its packs.
    pub(super) packs: PathBuf,
}

pub(super) struct Upload {
    /// The entries by path. Every file has its digest.
    pub(super) entries: Entries,
    pub(super) adds_only: bool,
    pub(super) origin: FileOrigin,
    /// The paths that stay although it lacks them.
    pub(super) spared: BTreeSet<Vec<u8>>,
    contents: BTreeMap<Vec<u8>, Content>,
    listing: PathBuf,
}

enum Content {
    Packed { pack: PathBuf, offset: u64 },
    Sealed(Bytes),
}

impl Source {
    fn read(&self) -> io::Result<FileListing> {
        Ok(FileListing::decode(fs::read(&self.listing)?.as_slice())?)
    }

    pub(super) fn is_commit(&self) -> io::Result<bool> {
        Ok(self.read()?.origin.is_some_and(|origin| origin.is_commit))
    }

    /// `sealed` is the value of the upload's secret, if it has one.
    pub(super) fn open(self, sealed: &[u8]) -> io::Result<Upload> {
        let FileListing { packs, adds_only, origin } = self.read()?;
        let mut entries = Entries::new();
        let mut contents = BTreeMap::new();
        for pack in packs {
            let mut offset = 0;
            for entry in pack.entries {
                let length = packed_bytes(&entry);
                if let Some(blob) = pack.blob.as_ref().filter(|_| length > 0) {
                    contents.insert(
                        entry.path.to_vec(),
                        Content::Packed { pack: self.packs.join(&blob.digest), offset },
                    );
                }
                offset += length;
                entries.insert(entry.path.to_vec(), entry);
            }
        }
        let mut sealed = SealedFiles::decode(sealed)?.contents.into_iter();
        let mismatch =
            || io::Error::other("its secret belongs to another upload: run quorate compose up again");
        for (path, entry) in
            entries.iter_mut().filter(|(_, entry)| entry.sealed && entry.kind() == FileKind::File)
        {
            let content = sealed
                .next()
                .filter(|content| content.len() as u64 == entry.size_bytes)
                .ok_or_else(mismatch)?;
            let mut checksum = Checksum::default();
            checksum.update(&content);
            entry.digest = checksum.hex();
            contents.insert(path.clone(), Content::Sealed(content));
        }
        if sealed.next().is_some() {
            return Err(mismatch());
        }
        let origin = origin.unwrap_or_default();
        Ok(Upload { entries, adds_only, origin, spared: BTreeSet::new(), contents, listing: self.listing })
    }
}

impl Upload {
    /// Writes the content of the file at `path` to a new file.
    pub(super) fn write(&self, path: &[u8], to: &Path) -> io::Result<()> {
        let mut file = File::create_new(to)?;
        let (pack, start) = match self.contents.get(path) {
            Some(Content::Packed { pack, offset }) => (pack, *offset),
            Some(Content::Sealed(content)) => return file.write_all(content),
            None => return Ok(()),
        };
        let entry = self.entries.get(path).ok_or(io::ErrorKind::NotFound)?;
        let source = File::open(pack).map_err(|_| self.discard(pack))?;
        let mut checksum = Checksum::default();
        for offset in (0..entry.size_bytes).step_by(BUFFER_BYTES as usize) {
            let mut buffer = vec![0; (entry.size_bytes - offset).min(BUFFER_BYTES) as usize];
            source.read_exact_at(&mut buffer, start + offset).map_err(|_| self.discard(pack))?;
            checksum.update(&buffer);
            file.write_all(&buffer)?;
        }
        if checksum.hex() == entry.digest { Ok(()) } else { Err(self.discard(pack)) }
    }

    /// Makes the next attempt fetch a pack again.
    fn discard(&self, pack: &Path) -> io::Error {
        for file in [&self.listing, pack] {
            let _already_gone = fs::remove_file(file);
        }
        io::Error::other("the node's copy of the upload is damaged, and will be fetched again")
    }
}
