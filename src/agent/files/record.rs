//! The record of what was delivered into a directory. This is a file format.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use prost::Message as _;
use quorate_model::files::FileEntry;

use crate::durable;
use crate::runtime::Unit;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    /// The user's version of each path when it was last delivered or settled.
    #[prost(message, repeated, tag = "1")]
    pub(super) entries: Vec<FileEntry>,
    /// The upload that was delivered last.
    #[prost(string, tag = "2")]
    pub(super) upload: String,
    /// The last delivery of each job.
    #[prost(btree_map = "string, message", tag = "3")]
    pub(super) jobs: BTreeMap<String, Delivery>,
}

/// An upload, and the task that brings it.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Delivery {
    #[prost(string, tag = "1")]
    pub(super) upload: String,
    #[prost(string, tag = "2")]
    pub(super) cluster: String,
    #[prost(uint64, tag = "3")]
    pub(super) epoch: u64,
    #[prost(uint64, tag = "4")]
    pub(super) task: u64,
}

impl Delivery {
    pub(super) fn new(unit: &Unit, upload: String) -> Self {
        Self { upload, cluster: unit.owner.cluster.to_string(), epoch: unit.epoch.0, task: unit.task.0 }
    }
}

impl Record {
    /// `None` if there is none. A damaged one counts as missing, which overwrites nothing.
    pub(super) fn load(file: &Path) -> io::Result<Option<Self>> {
        match fs::read(file) {
            Ok(bytes) => Ok(Self::decode(bytes.as_slice()).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn save(&self, file: &Path) -> io::Result<()> {
        durable::replace(file, &self.encode_to_vec())
    }

    /// Whether a job's task is to deliver its upload. Several jobs and versions share a volume, and none may undo what a newer
    /// one has brought.
    pub(super) fn is_due(&self, job: &str, new: &Delivery) -> bool {
        let Some(last) = self.jobs.get(job).filter(|last| last.cluster == new.cluster) else { return true };
        let is_newer_task = (new.epoch, new.task) > (last.epoch, last.task);
        // Repeating the current upload tries its conflicts again.
        is_newer_task && (new.upload != last.upload || new.upload == self.upload)
    }
}
