//! The encoding of cached receipts.

use quorate_model::{JobId, JobStatus, JobVersion, NodeId, Revision, TaskId};
use quorate_state::{Halt, Receipt};

use super::{
    enums::{number, word},
    pack::{deltas, ids},
    required,
};
use crate::generated::store::{self as pb, receipt::Kind};

impl From<&Receipt> for pb::Receipt {
    fn from(value: &Receipt) -> Self {
        let kind = match value {
            Receipt::Done => Kind::Done(pb::Done {}),
            Receipt::Job { id, version, created, unchanged, edited, status } => Kind::Job(pb::JobReceipt {
                id: id.0,
                version: version.0,
                created: *created,
                unchanged: *unchanged,
                edited: edited.0,
                status: number::<pb::JobStatus, _>(*status),
            }),
            Receipt::Task { id, edited } => Kind::Task(pb::TaskReceipt { id: id.0, edited: edited.0 }),
            Receipt::Tasks { first, count } => {
                Kind::Tasks(pb::TasksReceipt { first: first.0, count: *count })
            }
            Receipt::Changed { changed, refused } => Kind::Changed(pb::ChangedReceipt {
                changed: *changed,
                refused_deltas: deltas(refused.iter().copied()),
            }),
            Receipt::Resource { key, version, unchanged } => Kind::Resource(pb::ResourceReceipt {
                key: key.clone(),
                version: *version,
                unchanged: *unchanged,
            }),
            Receipt::Node { id } => Kind::Node(pb::NodeReceipt { id: id.0 }),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<pb::Receipt> for Receipt {
    type Error = Halt;

    fn try_from(value: pb::Receipt) -> Result<Self, Halt> {
        Ok(match required("receipt", value.kind)? {
            Kind::Done(pb::Done {}) => Self::Done,
            Kind::Job(job) => Self::Job {
                id: JobId(job.id),
                version: JobVersion(job.version),
                created: job.created,
                unchanged: job.unchanged,
                edited: Revision(job.edited),
                status: match job.status {
                    // Written before this field existed.
                    0 => JobStatus::Active,
                    status => word::<pb::JobStatus, _>("job status", status)?,
                },
            },
            Kind::Task(task) => Self::Task { id: TaskId(task.id), edited: Revision(task.edited) },
            Kind::Tasks(tasks) => Self::Tasks { first: TaskId(tasks.first), count: tasks.count },
            Kind::Changed(some) => {
                Self::Changed { changed: some.changed, refused: ids(some.refused_deltas).collect() }
            }
            Kind::Resource(pb::ResourceReceipt { key, version, unchanged }) => {
                Self::Resource { key, version, unchanged }
            }
            Kind::Node(node) => Self::Node { id: NodeId(node.id) },
        })
    }
}
