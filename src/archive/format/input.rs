//! The caller's input. Distinguishes a stream that failed from an archive that ends early.

use std::io::{self, Read};

use super::{BLOCK_SIZE, padding};
use crate::error::{Error, Result, quote};

pub(super) struct Input<'a> {
    stream: &'a mut dyn Read,
    pub(super) position: u64,
    /// The name of the latest entry, for messages.
    pub(super) latest: Option<Vec<u8>>,
}

impl<'a> Input<'a> {
    pub(super) fn new(stream: &'a mut dyn Read) -> Self {
        Self { stream, position: 0, latest: None }
    }

    /// Fills the buffer unless the input ends, and returns the length read.
    pub(super) fn fill(&mut self, buffer: &mut [u8]) -> Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.stream.read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(length) => filled += length,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(Error::stream(error)),
            }
        }
        self.position += filled as u64;
        Ok(filled)
    }

    pub(super) fn read_exact(&mut self, buffer: &mut [u8]) -> Result<()> {
        if self.fill(buffer)? < buffer.len() {
            return Err(self.damaged("it is truncated"));
        }
        Ok(())
    }

    pub(super) fn skip_padding(&mut self) -> Result<()> {
        self.read_exact(&mut [0; BLOCK_SIZE][..padding(self.position)])
    }

    pub(super) fn damaged(&self, problem: &str) -> Error {
        let position = self.position;
        let entry =
            self.latest.as_ref().map(|name| format!(", in or after {}", quote(name))).unwrap_or_default();
        Error::invalid(format_args!("{problem} (at byte {position}{entry}); create or transfer it again"))
    }
}
