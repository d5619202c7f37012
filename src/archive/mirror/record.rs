//! The records of manifests and patches. Agents exchange them, so their numbers are fixed.
//!
//! Both are a depth-first walk, with the names in each directory sorted. An `End` closes each directory and each regular file.

use std::io::{self, Read, Write};

use prost::Message as _;
use rustix::fs::FileType;

use crate::MAX_DEPTH;
use crate::error::{Error, Result};

/// Room for the largest extended attributes.
const MAX_RECORD_BYTES: usize = 4 << 20;

#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Record {
    #[prost(message, tag = "1")]
    Entry(Entry),
    #[prost(bool, tag = "2")]
    End(bool),
    /// A block of the open file. A manifest has the hash of each that is not all zeros, and a patch has the new content.
    #[prost(message, tag = "3")]
    Block(Block),
    /// In a patch, a name to remove from the open directory.
    #[prost(bytes, tag = "4")]
    Remove(Vec<u8>),
    /// In a patch, the path that the file of the next entry had before the patch.
    #[prost(bytes, tag = "5")]
    Rename(Vec<u8>),
    /// In a patch, the new content of one page of the open file.
    #[prost(message, tag = "6")]
    Page(Block),
}

impl Record {
    /// Clears what differs between the manifests of equal trees. Returns whether there was any.
    pub(super) fn make_portable(&mut self) -> bool {
        match self {
            Self::Entry(entry) => entry.make_portable(),
            Self::Block(block) => !std::mem::take(&mut block.page_hashes).is_empty(),
            Self::End(_) | Self::Remove(_) | Self::Rename(_) | Self::Page(_) => false,
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct Frame {
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5, 6")]
    record: Option<Record>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Entry {
    /// Empty for the root.
    #[prost(bytes, tag = "1")]
    pub(super) name: Vec<u8>,
    /// The type and the permissions. 0 for a further link to the inode at `target`, which has no other fields.
    #[prost(uint32, tag = "2")]
    pub(super) mode: u32,
    #[prost(uint32, tag = "3")]
    pub(super) uid: u32,
    #[prost(uint32, tag = "4")]
    pub(super) gid: u32,
    #[prost(sint64, tag = "5")]
    pub(super) mtime_seconds: i64,
    #[prost(uint32, tag = "6")]
    pub(super) mtime_nanos: u32,
    #[prost(message, repeated, tag = "7")]
    pub(super) xattrs: Vec<Xattr>,
    /// Of a regular file.
    #[prost(uint64, tag = "8")]
    pub(super) size: u64,
    /// Of a symlink or a hard link.
    #[prost(bytes, tag = "9")]
    pub(super) target: Vec<u8>,
    #[prost(uint64, tag = "10")]
    pub(super) device: u64,
    /// In a manifest, set if any later change to the file shows in it.
    #[prost(message, optional, tag = "11")]
    pub(super) stamp: Option<Stamp>,
    /// In a patch, whether the blocks change an existing file instead of filling a new one.
    #[prost(bool, tag = "12")]
    pub(super) in_place: bool,
    /// In a capture, whether the blocks are still to be read from a clone. It never leaves the machine.
    #[prost(bool, tag = "13")]
    pub(super) is_deferred: bool,
    /// In a manifest. Like the stamp and the following fields, it means nothing to another tree.
    #[prost(uint64, tag = "14")]
    pub(super) inode: u64,
    /// Whether the inode has several names.
    #[prost(bool, tag = "15")]
    pub(super) is_linked: bool,
    /// Whether only those blocks were read that a patch had written.
    #[prost(bool, tag = "16")]
    pub(super) is_inferred: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Xattr {
    #[prost(bytes, tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub(super) value: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Stamp {
    #[prost(uint64, tag = "1")]
    pub(super) inode: u64,
    #[prost(sint64, tag = "2")]
    pub(super) ctime_seconds: i64,
    #[prost(uint32, tag = "3")]
    pub(super) ctime_nanos: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Block {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    /// In a patch, empty for zeros.
    #[prost(bytes, tag = "2")]
    pub(super) bytes: Vec<u8>,
    /// In the manifest of a sender, eight bytes for each page, once the file has changed.
    #[prost(bytes, tag = "3")]
    pub(super) page_hashes: Vec<u8>,
}

impl Block {
    pub(super) fn new(index: u64, bytes: Vec<u8>) -> Self {
        Self { index, bytes, page_hashes: Vec::new() }
    }
}

impl Entry {
    /// See [`Record::make_portable`].
    pub(super) fn make_portable(&mut self) -> bool {
        let had_any = self.stamp.is_some() || self.inode != 0 || self.is_linked || self.is_inferred;
        self.stamp = None;
        self.inode = 0;
        self.is_linked = false;
        self.is_inferred = false;
        had_any
    }

    /// Whether it is a file that may have changed without a new ctime.
    pub(super) fn is_unsettled(&self) -> bool {
        self.file_type().is_file() && self.stamp.is_none()
    }

    pub(super) fn is_hard_link(&self) -> bool {
        self.mode == 0
    }

    pub(super) fn file_type(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    /// In a patch, whether it changes what has its name instead of replacing that.
    pub(super) fn keeps(&self, found: FileType) -> bool {
        found == self.file_type() && (found.is_dir() || (found.is_file() && self.in_place))
    }

    /// Whether records follow that belong to it.
    pub(super) fn opens(&self) -> bool {
        self.file_type().is_dir() || self.file_type().is_file()
    }
}

pub(super) const END: Record = Record::End(true);

pub(super) fn malformed() -> Error {
    Error::invalid("the records of a mirror are malformed")
}

/// Leaves the encoded record in `buffer`, after its length.
pub(super) fn encode(record: &Record, buffer: &mut Vec<u8>) {
    buffer.clear();
    buffer.extend((record.encoded_len() as u32).to_le_bytes());
    record.encode(buffer);
}

pub(super) fn write(output: &mut dyn Write, record: Record, buffer: &mut Vec<u8>) -> Result<()> {
    encode(&record, buffer);
    output.write_all(buffer).map_err(Error::stream)
}

/// Reads no further than the record that it returns.
pub(super) struct Reader<R> {
    input: R,
    buffer: Vec<u8>,
}

impl<R: Read> Reader<R> {
    pub(super) fn new(input: R) -> Self {
        Self { input, buffer: Vec::new() }
    }

    pub(super) fn next_record(&mut self) -> Result<Record> {
        let cut = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Error::invalid("the records of a mirror are incomplete"),
            _ => Error::stream(error),
        };
        let mut length = [0; 4];
        self.input.read_exact(&mut length).map_err(cut)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_RECORD_BYTES {
            return Err(malformed());
        }
        self.buffer.resize(length, 0);
        self.input.read_exact(&mut self.buffer).map_err(cut)?;
        Frame::decode(self.buffer.as_slice()).ok().and_then(|frame| frame.record).ok_or_else(malformed)
    }
}

/// Finds the end of a walk.
#[derive(Default)]
pub(super) struct Depth(usize);

impl Depth {
    /// Returns whether this record is the last.
    pub(super) fn follow(&mut self, record: &Record) -> Result<bool> {
        match record {
            Record::Entry(entry) if entry.opens() => self.0 += 1,
            Record::End(_) => self.0 = self.0.checked_sub(1).ok_or_else(malformed)?,
            _ => {}
        }
        if self.0 > MAX_DEPTH + 1 { Err(malformed()) } else { Ok(self.0 == 0) }
    }
}
