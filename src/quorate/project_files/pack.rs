//! Divides a tree into blobs, so that a small change gives few new ones. Every function blocks.
//!
//! A pack ends after a path with a certain hash, and its listing follows from that of its first path. Neither depends on what
//! the rest of the tree has, and the client needs to know nothing about earlier uploads.

use std::collections::BTreeMap;
use std::ops::Range;

use prost::Message as _;
use prost::bytes::Bytes;
use quorate_model::files::{FileEntry, FileListing, FilePack, packed_bytes};
use quorate_wire::common::ImageBlob;

use super::scan::{changed, unreadable};
use super::{Tree, digest};

/// The average number of entries of a pack.
const PACK_ENTRIES: u8 = 32;
/// A pack ends once it has this size.
const PACK_BYTES: u64 = 128 << 10;
/// A file of this size is a pack of its own.
pub(super) const LARGE_BYTES: u64 = 128 << 10;
/// The maximum number of listings.
const LISTINGS: u8 = 64;

/// The blobs of a tree.
#[derive(Debug, Default)]
pub(super) struct Blobs {
    pub(super) listings: Vec<(ImageBlob, Bytes)>,
    /// Each pack by its digest, with its size and its range of the tree's entries.
    pub(super) packs: BTreeMap<String, (u64, Range<usize>)>,
}

/// Two independent numbers that follow from a path.
fn hash(entry: &FileEntry) -> [u8; 2] {
    u16::from_str_radix(&digest(&entry.path)[..4], 16).unwrap_or_default().to_be_bytes()
}

fn ranges(entries: &[FileEntry]) -> Vec<Range<usize>> {
    let is_large = |entry: &FileEntry| packed_bytes(entry) >= LARGE_BYTES;
    let mut ranges = Vec::new();
    let mut start = 0;
    let mut bytes = 0;
    for (index, entry) in entries.iter().enumerate() {
        bytes += packed_bytes(entry);
        let is_boundary = hash(entry)[0].is_multiple_of(PACK_ENTRIES);
        if is_boundary || bytes >= PACK_BYTES || entries.get(index + 1).is_none_or(is_large) {
            ranges.push(start..index + 1);
            start = index + 1;
            bytes = 0;
        }
    }
    ranges
}

/// The content of a small file, as it was when the tree was read.
pub(super) fn content(tree: &Tree, entry: &FileEntry) -> Result<Bytes, String> {
    if let Some(content) = tree.recent.get(&entry.path) {
        return Ok(content.clone());
    }
    let path = tree.path_of(entry);
    let content = std::fs::read(&path).map_err(|error| unreadable(&path, &error))?;
    if digest(&content) == entry.digest { Ok(content.into()) } else { Err(changed(&path)) }
}

/// The blob of a pack of small files.
pub(super) fn assemble(tree: &Tree, entries: &[FileEntry]) -> Result<Vec<u8>, String> {
    let mut blob = Vec::new();
    for entry in entries.iter().filter(|entry| packed_bytes(entry) > 0) {
        blob.extend_from_slice(&content(tree, entry)?);
    }
    Ok(blob)
}

pub(super) fn divide(tree: &Tree) -> Result<Blobs, String> {
    let mut blobs = Blobs::default();
    let mut listings = BTreeMap::<u8, FileListing>::new();
    for range in ranges(&tree.entries) {
        let entries = &tree.entries[range.clone()];
        let size_bytes = entries.iter().map(packed_bytes).sum();
        let digest = match entries {
            _ if size_bytes == 0 => None,
            [file] => Some(file.digest.clone()),
            _ => Some(digest(&assemble(tree, entries)?)),
        };
        blobs.packs.extend(digest.clone().map(|digest| (digest, (size_bytes, range))));
        let pack = FilePack {
            blob: digest.map(|digest| ImageBlob { digest, size_bytes }),
            entries: entries.to_vec(),
        };
        listings.entry(hash(&entries[0])[1] % LISTINGS).or_default().packs.push(pack);
    }
    if tree.adds_only {
        listings.entry(0).or_default().adds_only = true;
    }
    if tree.origin.is_some() {
        listings.entry(0).or_default().origin.clone_from(&tree.origin);
    }
    for bytes in listings.into_values().map(|listing| listing.encode_to_vec()) {
        blobs
            .listings
            .push((ImageBlob { digest: digest(&bytes), size_bytes: bytes.len() as u64 }, bytes.into()));
    }
    Ok(blobs)
}
