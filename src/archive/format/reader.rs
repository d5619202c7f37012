//! Reads the sequence of entries, and verifies that the archive is complete.

use std::io::Read;

use tar::{EntryType, Header};

use super::header::{self, Extensions};
use super::input::Input;
use super::pax::Records;
use super::{BLOCK_SIZE, MAX_METADATA_SIZE, is_zero, number, xattrs};
use crate::entry::Entry;
use crate::error::{Error, Result, quote};

pub(crate) struct Reader<'a> {
    input: Input<'a>,
    global: Records,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(stream: &'a mut dyn Read) -> Self {
        Self { input: Input::new(stream), global: Records::default() }
    }

    /// Returns `None` at the end of the input. The caller reads all of a file's data before it calls again.
    pub(crate) fn next_entry(&mut self) -> Result<Option<Entry>> {
        let mut extensions = Extensions::default();
        while let Some(header) = self.read_header()? {
            let slot = match header.entry_type() {
                EntryType::XHeader => &mut extensions.pax,
                EntryType::GNULongName => &mut extensions.long_name,
                EntryType::GNULongLink => &mut extensions.long_link,
                EntryType::XGlobalHeader => {
                    self.read_global(&header)?;
                    continue;
                }
                _ => return header::decode(&header, extensions, &self.global, &mut self.input).map(Some),
            };
            if slot.is_some() {
                return Err(self.input.damaged("an extended header is repeated"));
            }
            *slot = Some(self.read_metadata(&header)?);
        }
        if extensions != Extensions::default() {
            return Err(self.input.damaged("an extended header has no entry"));
        }
        self.read_end()?;
        Ok(None)
    }

    pub(crate) fn read_data(&mut self, buffer: &mut [u8]) -> Result<()> {
        self.input.read_exact(buffer)
    }

    /// Returns `None` for the first block of the end marker.
    fn read_header(&mut self) -> Result<Option<Header>> {
        self.input.skip_padding()?;
        let is_first = self.input.position == 0;
        let mut header = Header::new_old();
        let length = self.input.fill(header.as_mut_bytes())?;
        match length {
            BLOCK_SIZE if is_zero(header.as_bytes()) => Ok(None),
            BLOCK_SIZE if header::is_valid(&header) => Ok(Some(header)),
            0 if is_first => Err(Error::invalid("the input is empty; check the command that produced it")),
            _ if is_first => Err(Error::invalid(
                "the input is not a tar archive; if it is compressed, decompress it first",
            )),
            BLOCK_SIZE => Err(self.input.damaged("a header is corrupt")),
            _ => Err(self.input.damaged("it is truncated")),
        }
    }

    fn read_metadata(&mut self, header: &Header) -> Result<Vec<u8>> {
        let size = number::field(&header.as_old().size)
            .filter(|&size| size <= MAX_METADATA_SIZE)
            .ok_or_else(|| {
                self.input.damaged(&format!("an extended header is larger than {MAX_METADATA_SIZE} bytes"))
            })?;
        let mut bytes = vec![0; size];
        self.input.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn read_global(&mut self, header: &Header) -> Result<()> {
        let bytes = self.read_metadata(header)?;
        let records =
            Records::parse(&bytes).ok_or_else(|| self.input.damaged("a global pax header is malformed"))?;
        for (key, value) in records.iter() {
            let describes_one_file = matches!(key, b"path" | b"linkpath" | b"size" | b"GNU.volume.filename")
                || key.starts_with(b"GNU.sparse.")
                || xattrs::is_attribute(key);
            if describes_one_file {
                let key = quote(key);
                return Err(Error::invalid(format_args!(
                    "a global pax header sets {key}; create the archive without it"
                )));
            }
            if matches!(key, b"uid" | b"gid" | b"mtime") {
                self.global.set(key, value);
            }
        }
        Ok(())
    }

    fn read_end(&mut self) -> Result<()> {
        let mut block = [0; BLOCK_SIZE];
        self.input.read_exact(&mut block)?;
        let mut length = BLOCK_SIZE;
        while length == BLOCK_SIZE && is_zero(&block) {
            length = self.input.fill(&mut block)?;
        }
        if !is_zero(&block[..length]) {
            return Err(self.input.damaged("data follows the end marker"));
        }
        // A backup that a crash left full of zeros looks exactly like this.
        if self.input.latest.is_none() {
            return Err(Error::invalid("it has no entries; check the command that produced it"));
        }
        Ok(())
    }
}
