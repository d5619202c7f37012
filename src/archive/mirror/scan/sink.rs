//! Passes the records of a patch to an [`Output`].

use std::io::Write;

use super::Output;
use crate::error::Result;
use crate::mirror::apply::Applier;
use crate::mirror::record::{self, Record};

pub(super) enum Sink<'a> {
    None,
    Stream(&'a mut dyn Write, Vec<u8>),
    Tree(Box<Applier<'a>>),
}

impl<'a> Sink<'a> {
    pub(super) fn new<'b: 'a>(output: Output<'b>) -> Result<Self> {
        Ok(match output {
            Output::None => Self::None,
            Output::Patch(stream) => Self::Stream(stream, Vec::new()),
            Output::Tree(root) => Self::Tree(Box::new(Applier::new(root)?)),
        })
    }

    /// Builds the record only if it is needed.
    pub(super) fn push(&mut self, record: impl FnOnce() -> Record) -> Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Stream(stream, buffer) => record::write(stream, record(), buffer),
            Self::Tree(applier) => applier.feed(record()).map(drop),
        }
    }
}
