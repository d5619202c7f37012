//! Writes a pax archive.

use std::io::Write;

use rustix::fs::FileType;
use tar::{EntryType, Header};

use super::pax::Records;
use super::{BLOCK_SIZE, MAX_METADATA_SIZE, number, padding, sparse, xattrs};
use crate::entry::{Attributes, Entry, Kind};
use crate::error::{Context, Error, ErrorKind, Result};

/// The largest values of octal fields of 8 and 12 bytes.
const MAX_SHORT_FIELD: u32 = (1 << 21) - 1;
const MAX_LONG_FIELD: u64 = (1 << 33) - 1;

/// Only [`Writer::finish`] writes the end marker, so an abandoned archive is recognisably incomplete.
pub(crate) struct Writer<'a> {
    stream: &'a mut dyn Write,
    position: u64,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(stream: &'a mut dyn Write) -> Self {
        Self { stream, position: 0 }
    }

    /// For a file, the caller then writes the data of all extents.
    pub(crate) fn start_entry(&mut self, entry: &Entry) -> Result<()> {
        let mut header = new_header(entry_type(&entry.kind));
        let mut records = Records::default();
        let mut name = entry.name.clone();
        let mut map = Vec::new();
        match &entry.kind {
            Kind::File(layout) if layout.is_sparse() => {
                map = sparse::encode(layout);
                records.set("GNU.sparse.major", "1");
                records.set("GNU.sparse.minor", "0");
                records.set("GNU.sparse.realsize", layout.size.to_string());
                set_name_record(&mut records, "GNU.sparse.name", &name);
                // A reader that knows no sparse files must not extract the map under the real name.
                name = format!("GNUSparseFile.0/{}", self.position).into_bytes();
                // A large size is base-256 only, because readers confuse a `size` record with the real size.
                header.set_size(map.len() as u64 + layout.data_size());
            }
            Kind::File(layout) => {
                header.set_size(layout.size);
                if layout.size > MAX_LONG_FIELD {
                    records.set("size", layout.size.to_string());
                }
            }
            Kind::Directory => name.push(b'/'),
            Kind::Symlink(target) | Kind::HardLink(target) => {
                set_name(&mut header.as_old_mut().linkname, &mut records, "linkpath", target);
            }
            Kind::Special(special) => {
                header.set_device_major(special.major).context("pack", &name)?;
                header.set_device_minor(special.minor).context("pack", &name)?;
            }
        }
        set_name(&mut header.as_old_mut().name, &mut records, "path", &name);
        set_attributes(&mut header, &mut records, &entry.attributes);
        self.write_records(&records, &entry.name)?;
        self.write_header(header)?;
        self.write(&map)
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.position += bytes.len() as u64;
        self.stream.write_all(bytes).map_err(Error::stream)
    }

    pub(crate) fn finish(mut self) -> Result<()> {
        self.pad()?;
        self.write(&[0; 2 * BLOCK_SIZE])?;
        self.stream.flush().map_err(Error::stream)
    }

    fn write_records(&mut self, records: &Records, name: &[u8]) -> Result<()> {
        const HEADER_NAME: &[u8] = b"PaxHeader";
        let bytes = records.encode();
        if bytes.is_empty() {
            return Ok(());
        }
        // The reader would refuse the archive.
        if bytes.len() > MAX_METADATA_SIZE {
            let problem = format!("has over {MAX_METADATA_SIZE} bytes of extended attributes; remove some");
            return Err(Error::about(ErrorKind::Conflict, name, problem));
        }
        let mut header = new_header(EntryType::XHeader);
        header.as_old_mut().name[..HEADER_NAME.len()].copy_from_slice(HEADER_NAME);
        header.set_size(bytes.len() as u64);
        self.write_header(header)?;
        self.write(&bytes)
    }

    fn write_header(&mut self, mut header: Header) -> Result<()> {
        header.set_cksum();
        self.pad()?;
        self.write(header.as_bytes())
    }

    fn pad(&mut self) -> Result<()> {
        self.write(&[0; BLOCK_SIZE][..padding(self.position)])
    }
}

fn new_header(entry_type: EntryType) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(entry_type);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(0);
    header
}

fn entry_type(kind: &Kind) -> EntryType {
    match kind {
        Kind::File(_) => EntryType::Regular,
        Kind::Directory => EntryType::Directory,
        Kind::Symlink(_) => EntryType::Symlink,
        Kind::HardLink(_) => EntryType::Link,
        Kind::Special(special) => match special.file_type {
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            _ => EntryType::Fifo,
        },
    }
}

fn set_name(field: &mut [u8], records: &mut Records, key: &str, name: &[u8]) {
    let length = name.len().min(field.len());
    field[..length].copy_from_slice(&name[..length]);
    if length < name.len() {
        set_name_record(records, key, name);
    }
}

fn set_name_record(records: &mut Records, key: &str, name: &[u8]) {
    records.set(key, name);
    if str::from_utf8(name).is_err() {
        records.set("hdrcharset", "BINARY");
    }
}

fn set_attributes(header: &mut Header, records: &mut Records, attributes: &Attributes) {
    header.set_mode(attributes.mode);
    header.set_uid(attributes.uid.into());
    header.set_gid(attributes.gid.into());
    for (key, id) in [("uid", attributes.uid), ("gid", attributes.gid)] {
        if id > MAX_SHORT_FIELD {
            records.set(key, id.to_string());
        }
    }
    let seconds = u64::try_from(attributes.mtime.tv_sec).ok().filter(|&seconds| seconds <= MAX_LONG_FIELD);
    header.set_mtime(seconds.unwrap_or(0));
    if seconds.is_none() || attributes.mtime.tv_nsec != 0 {
        records.set("mtime", number::format_time(attributes.mtime));
    }
    xattrs::encode(&attributes.xattrs, records);
}
