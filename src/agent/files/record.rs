//! The record of what was delivered into a directory. This is a file format.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use prost::Message as _;
use quorate_base::durable;
use quorate_model::files::FileEntry;
use quorate_runtime::Unit;

/// How many earlier uploads a record remembers.
const MAX_EARLIER: usize = 16;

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
    /// The uploads before the last one, oldest first.
    #[prost(string, repeated, tag = "4")]
    earlier: Vec<String>,
    /// Set once a commit was delivered.
    #[prost(message, optional, tag = "5")]
    pub(super) commits: Option<Commits>,
}

/// What the deliveries of commits must remember.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Commits {
    /// Whether the last upload was a commit's.
    #[prost(bool, tag = "1")]
    pub(super) is_last: bool,
    /// Whether the directory was in use before the first commit.
    #[prost(bool, tag = "2")]
    pub(super) is_taken_over: bool,
    /// The paths that other uploads have delivered, and no commit since.
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub(super) foreign: Vec<Vec<u8>>,
    /// The container whose user and group the files get. Empty for root.
    #[prost(string, tag = "4")]
    pub(super) user_of: String,
    #[prost(uint32, tag = "5")]
    pub(super) uid: u32,
    #[prost(uint32, tag = "6")]
    pub(super) gid: u32,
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

    /// Records a delivery.
    pub(super) fn add(&mut self, job: &str, delivery: Delivery) {
        self.earlier.push(std::mem::replace(&mut self.upload, delivery.upload.clone()));
        self.earlier.retain(|upload| *upload != delivery.upload);
        self.earlier.drain(..self.earlier.len().saturating_sub(MAX_EARLIER));
        self.jobs.insert(job.to_owned(), delivery);
    }

    /// Whether a job's return to an earlier upload, as in a rollback, would take the current one away from another job.
    pub(super) fn would_revert_others(&self, job: &str, new: &Delivery) -> bool {
        let mut others =
            self.jobs.iter().filter(|(other, last)| *other != job && last.cluster == new.cluster);
        self.earlier.contains(&new.upload) && others.any(|(_, last)| last.upload == self.upload)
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
