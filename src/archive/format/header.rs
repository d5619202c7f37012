//! Decodes an entry from its header block and the extensions that precede it.

use std::ops::Range;

use rustix::fs::{FileType, Timespec};
use tar::{EntryType, Header};

use super::input::Input;
use super::pax::Records;
use super::{number, sparse, until_nul, xattrs};
use crate::entry::{Attributes, Entry, Kind, Layout, Special};
use crate::error::{Error, Result, quote};

const CHECKSUM: Range<usize> = 148..156;
const MAGIC: Range<usize> = 257..263;
const DEVICE_MAJOR: Range<usize> = 329..337;
const DEVICE_MINOR: Range<usize> = 337..345;

/// The contents of the headers that describe the next entry.
#[derive(Default, PartialEq)]
pub(super) struct Extensions {
    pub(super) pax: Option<Vec<u8>>,
    pub(super) long_name: Option<Vec<u8>>,
    pub(super) long_link: Option<Vec<u8>>,
}

pub(super) fn is_valid(header: &Header) -> bool {
    let mut bytes = *header.as_bytes();
    let checksum = number::field::<i32>(&bytes[CHECKSUM]);
    bytes[CHECKSUM].fill(b' ');
    // `Header` would ignore the first part of such an entry's name.
    let has_unknown_version = &bytes[MAGIC] == b"ustar\0" && header.as_ustar().is_none();
    checksum == Some(bytes.iter().map(|&byte| i32::from(byte)).sum()) && !has_unknown_version
}

/// Leaves the input at the entry's data.
pub(super) fn decode(
    header: &Header,
    extensions: Extensions,
    global: &Records,
    input: &mut Input,
) -> Result<Entry> {
    let mut records = Records::parse(&extensions.pax.unwrap_or_default())
        .ok_or_else(|| input.damaged("a pax header is malformed"))?;
    records.inherit(global);
    let short_name = header.path_bytes();
    let name = records
        .get("GNU.sparse.name")
        .or(records.get("path"))
        .unwrap_or(until_nul(extensions.long_name.as_deref().unwrap_or(&short_name)));
    let link = records
        .get("linkpath")
        .unwrap_or(until_nul(extensions.long_link.as_deref().unwrap_or(&header.as_old().linkname)));
    input.latest = Some(name.to_vec());
    let fields = Fields { header, records: &records, name, link };
    Ok(Entry {
        name: fields.path("name", name)?,
        kind: fields.kind(input)?,
        attributes: fields.attributes()?,
    })
}

struct Fields<'a> {
    header: &'a Header,
    records: &'a Records,
    name: &'a [u8],
    link: &'a [u8],
}

impl Fields<'_> {
    fn kind(&self, input: &mut Input) -> Result<Kind> {
        let size = self.number("size", &self.header.as_old().size)?;
        let kind = match self.header.entry_type() {
            // Some writers record the size of a directory, but no data follows.
            EntryType::Directory => return Ok(Kind::Directory),
            EntryType::Regular if self.name.ends_with(b"/") => Kind::Directory,
            EntryType::Regular | EntryType::Continuous => return self.layout(size, input).map(Kind::File),
            EntryType::GNUSparse => {
                let header = self.header.as_gnu().ok_or_else(|| self.unsupported("sparse format"))?;
                return sparse::read_gnu(input, header, size).map(Kind::File);
            }
            EntryType::Symlink => Kind::Symlink(self.path("link target", self.link)?),
            EntryType::Link => Kind::HardLink(self.path("link target", self.link)?),
            EntryType::Fifo => Kind::Special(Special { file_type: FileType::Fifo, major: 0, minor: 0 }),
            EntryType::Char => self.device(FileType::CharacterDevice)?,
            EntryType::Block => self.device(FileType::BlockDevice)?,
            other => return Err(self.unsupported(&format!("type {}", quote(&[other.as_byte()])))),
        };
        // Implementations disagree on whether data follows such an entry.
        if size != 0 {
            return Err(self.invalid("size"));
        }
        Ok(kind)
    }

    fn layout(&self, stored_size: u64, input: &mut Input) -> Result<Layout> {
        let is_sparse = self.records.iter().any(|(key, _)| {
            key.starts_with(b"GNU.sparse.") || matches!(key, b"SCHILY.realsize" | b"SUN.holesdata")
        });
        if !is_sparse {
            return Ok(Layout::dense(stored_size));
        }
        let number = |key| self.records.get(key).and_then(number::decimal::<u64>);
        match (number("GNU.sparse.major"), number("GNU.sparse.minor"), number("GNU.sparse.realsize")) {
            (Some(1), Some(0), Some(size)) => sparse::read_pax(input, size, stored_size),
            _ => Err(self.unsupported("sparse format")),
        }
    }

    fn device(&self, file_type: FileType) -> Result<Kind> {
        let major = self.number("SCHILY.devmajor", &self.header.as_bytes()[DEVICE_MAJOR])?;
        let minor = self.number("SCHILY.devminor", &self.header.as_bytes()[DEVICE_MINOR])?;
        Ok(Kind::Special(Special { file_type, major, minor }))
    }

    fn attributes(&self) -> Result<Attributes> {
        let block = self.header.as_old();
        let mtime = match self.records.get("mtime") {
            Some(value) => number::parse_time(value),
            None => number::field(&block.mtime).map(|tv_sec| Timespec { tv_sec, tv_nsec: 0 }),
        };
        let (xattrs, unsupported) = xattrs::decode(self.records);
        Ok(Attributes {
            uid: self.number("uid", &block.uid)?,
            gid: self.number("gid", &block.gid)?,
            mode: number::field::<u32>(&block.mode).ok_or_else(|| self.invalid("mode"))? & 0o7777,
            mtime: mtime.ok_or_else(|| self.invalid("mtime"))?,
            xattrs,
            unsupported,
        })
    }

    /// The pax record takes precedence over the field.
    fn number<T: TryFrom<i128>>(&self, key: &str, field: &[u8]) -> Result<T> {
        self.records
            .get(key)
            .map_or_else(|| number::field(field), number::decimal)
            .ok_or_else(|| self.invalid(key))
    }

    fn path(&self, what: &str, value: &[u8]) -> Result<Vec<u8>> {
        if value.is_empty() || value.contains(&0) {
            return Err(self.invalid(what));
        }
        Ok(value.to_vec())
    }

    fn invalid(&self, what: &str) -> Error {
        Error::invalid_entry(self.name, format_args!("has an invalid {what}; create the archive again"))
    }

    fn unsupported(&self, what: &str) -> Error {
        let problem = format!("has an unsupported {what}; create the archive with tar --format=pax");
        Error::invalid_entry(self.name, problem)
    }
}
