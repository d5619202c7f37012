//! The options and the results of one extraction.

use super::durability::Durability;
use super::mount_points::MountPoints;
use crate::BUFFER_SIZE;
use crate::error::{ErrorKind, Result};
use crate::summary::Report;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Operation {
    /// Into a tree that is in use.
    Unpack,
    /// Into a private, empty directory.
    Restore,
}

pub(super) struct Session {
    pub(super) is_restore: bool,
    pub(super) is_root: bool,
    pub(super) owner: Option<(u32, u32)>,
    /// Whether a device or a FIFO was skipped, so that a hard link may lack its target.
    pub(super) skipped_special: bool,
    pub(super) report: Report,
    pub(super) mount_points: MountPoints,
    pub(super) durability: Durability,
    pub(super) buffer: Vec<u8>,
}

impl Session {
    pub(super) fn new(operation: Operation, owner: Option<(u32, u32)>) -> Self {
        Self {
            is_restore: operation == Operation::Restore,
            is_root: rustix::process::geteuid().is_root(),
            owner,
            skipped_special: false,
            report: Report::default(),
            mount_points: MountPoints::default(),
            durability: Durability::new(operation),
            buffer: vec![0; BUFFER_SIZE],
        }
    }

    /// Handles the result of reproducing metadata. A failure stops a restore, and is otherwise a warning.
    pub(super) fn tolerate(&mut self, result: Result<()>) -> Result<()> {
        match result {
            Err(error) if !self.is_restore && error.kind != ErrorKind::NoSpace => {
                self.report.warn(error.message);
                Ok(())
            }
            result => result,
        }
    }
}
