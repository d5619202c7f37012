//! Outcomes of the state machine: receipts, rejections and fatal errors.

use std::sync::Arc;

use quorate_base::{id::RequestId, time::Timestamp};
use quorate_model::{
    ClusterVersion, InvalidList, JobId, JobStatus, JobVersion, Name, NodeId, Revision, TaskId, Term,
};

use crate::{ErrorKind, SeenTask};

/// The result of a successful command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Receipt {
    /// Success without details.
    Done,
    /// The result of a job command.
    Job {
        /// Which job.
        id: JobId,
        /// Its newest version.
        version: JobVersion,
        /// Whether it did not exist before.
        created: bool,
        /// Whether the command changed nothing.
        unchanged: bool,
        /// Revision of its last edit, this one included: its etag after the command.
        edited: Revision,
        /// Its status after the command.
        status: JobStatus,
    },
    /// The result of `OrderTask`.
    Task {
        /// Which task.
        id: TaskId,
        /// The task's edit revision after the command, used as its etag.
        edited: Revision,
    },
    /// The result of `CreateTasks`: a range of ids.
    Tasks {
        /// First new id.
        first: TaskId,
        /// The number of tasks.
        count: u32,
    },
    /// The result of a command on many tasks.
    Changed {
        /// How many were changed.
        changed: u32,
        /// The tasks skipped because the state had changed since the plan.
        refused: Vec<TaskId>,
    },
    /// The result of an operation on a resource.
    Resource {
        /// The resource's key.
        key: String,
        /// Its version after the operation, if the kind has versions.
        version: u64,
        /// Whether the operation changed nothing.
        unchanged: bool,
    },
    /// The result of `RegisterNode`.
    Node {
        /// Which node.
        id: NodeId,
    },
}

impl Receipt {
    /// Whether the command was applied in full.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        !matches!(self, Self::Changed { refused, .. } if !refused.is_empty())
    }
}

/// Why a command was rejected. This is a normal outcome, and nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// An operation is not possible.
    #[error("{message}")]
    Operation {
        /// Selects the API's error reason.
        kind: ErrorKind,
        /// What is wrong and what to do. Stored in the replicated state, so a released message cannot be reworded.
        message: String,
    },
    /// No such job.
    #[error("there is no job {namespace}/{name}")]
    JobNotFound {
        /// Namespace.
        namespace: Name,
        /// Name.
        name: Name,
    },
    /// The name belongs to a job of another type.
    #[error(
        "job {namespace}/{name} is a {stored} and cannot become a {sent}: use another name, or purge the old job first"
    )]
    JobTypeChanged {
        /// Namespace.
        namespace: Name,
        /// Name.
        name: Name,
        /// Type of the stored one.
        stored: &'static str,
        /// Type that was sent.
        sent: &'static str,
    },
    /// The job was edited since the caller read it.
    #[error("job {namespace}/{name} {}", moved(*stored, *sent, by))]
    EtagMismatch {
        /// Namespace.
        namespace: Name,
        /// Name.
        name: Name,
        /// Revision of the stored job; 0 = it does not exist.
        stored: Revision,
        /// Revision that the caller expects.
        sent: Revision,
        /// Who edited it last; empty when it does not exist.
        by: Arc<str>,
        /// When it happened.
        at: Timestamp,
    },
    /// No such task.
    #[error("there is no task {task}")]
    TaskNotFound {
        /// The task id.
        task: TaskId,
    },
    /// The task's state does not allow the operation.
    #[error("task {task} {why}")]
    TaskNotRunning {
        /// The task id.
        task: TaskId,
        /// The operation and why it is not possible. Stored in the replicated state.
        why: String,
    },
    /// The task is not the one that the caller saw, or was ordered to stop or restart since.
    #[error("task {} {}", stored.task, task_moved(*stored, *sent, by))]
    TaskMoved {
        /// The task that the command names.
        stored: SeenTask,
        /// What the caller saw.
        sent: SeenTask,
        /// Who edited the task last.
        by: Arc<str>,
        /// When it happened.
        at: Timestamp,
    },
    /// The job is being purged.
    #[error("job {namespace}/{name} is being purged; submit it again when its tasks are gone")]
    JobPurging {
        /// Namespace.
        namespace: Name,
        /// Name.
        name: Name,
    },
    /// Only services have replicas.
    #[error(
        "job {namespace}/{name} is a batch; only a service can be scaled: set parallelism in its file and run it again"
    )]
    NotScalable {
        /// Namespace.
        namespace: Name,
        /// Name.
        name: Name,
    },
    /// The specification breaks a rule.
    #[error("the job is not valid: {0}")]
    JobInvalid(InvalidList),
    /// The node's facts or the settings break a rule.
    #[error("not valid: {0}")]
    Invalid(InvalidList),
    /// The command names an object that is gone.
    #[error("{what} {id} no longer exists")]
    Gone {
        /// Kind of object.
        what: &'static str,
        /// Its number.
        id: u64,
    },
    /// The job is not in the state that the command needs.
    #[error("job {id} is {status}: {why}")]
    WrongJobStatus {
        /// Number of the job.
        id: JobId,
        /// Its status.
        status: &'static str,
        /// What would be needed.
        why: &'static str,
    },
    /// A ready node with another agent has the name.
    #[error("node name {name} is in use by another live agent: give this agent its own name")]
    NodeNameTaken {
        /// The name.
        name: Name,
    },
    /// Planned in a different term from that of its log entry.
    #[error("planned in term {planned}, but the term is {term}")]
    StaleFence {
        /// Term of the plan.
        planned: Term,
        /// Term of the log entry.
        term: Term,
    },
    /// The request id was used for another body.
    #[error("request id {id} was already used for another request: use a new id")]
    RequestReused {
        /// The id.
        id: RequestId,
    },
    /// The cluster has another identity already.
    #[error("the cluster was already initialised")]
    AlreadyInitialised,
    /// The cluster version does not allow the command yet.
    #[error(
        "this needs cluster version {needs}, and the cluster is at {version} until all of its managers are upgraded"
    )]
    NeedsVersion {
        /// The version that the command requires.
        needs: ClusterVersion,
        /// The cluster's version.
        version: ClusterVersion,
    },
    /// A manager does not support the requested cluster version.
    #[error("manager {manager} supports cluster version {follows} at most, not {version}")]
    ManagerTooOld {
        /// Which manager.
        manager: Name,
        /// The newest version that it supports.
        follows: ClusterVersion,
        /// The version that was asked for.
        version: ClusterVersion,
    },
}

impl Rejection {
    /// A [`Self::Operation`].
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self::Operation { kind, message: message.into() }
    }

    /// Whether this rejection is cached and replayed to retries.
    ///
    /// Not cached: rejections that a new fence, a new id or an upgrade would resolve, and rejections of controller
    /// plans, which have no request id and refer to ids that are never reused.
    #[must_use]
    pub fn is_remembered(&self) -> bool {
        !matches!(
            self,
            Self::StaleFence { .. }
                | Self::RequestReused { .. }
                | Self::Gone { .. }
                | Self::WrongJobStatus { .. }
                | Self::NeedsVersion { .. }
                | Self::ManagerTooOld { .. }
        )
    }
}

/// Describes a job's etag mismatch.
fn moved(stored: Revision, sent: Revision, by: &str) -> String {
    match (stored, sent) {
        (Revision(0), _) => format!("does not exist, but the write expects its revision {sent}"),
        (_, Revision(0)) => {
            format!("already exists: {by} edited it at revision {stored}, but the write expects a new job")
        }
        _ => format!("was edited by {by} at revision {stored}, but the write expects revision {sent}"),
    }
}

/// Describes a task's etag mismatch.
fn task_moved(stored: SeenTask, sent: SeenTask, by: &str) -> String {
    if stored.task != sent.task {
        return format!("has replaced {}, which the write expects", sent.task);
    }
    let at = stored.edited;
    let expected = sent.edited;
    format!("was stopped or restarted by {by} at revision {at}, but the write expects revision {expected}")
}

/// A fatal error: this manager cannot apply the log and must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Halt {
    /// An entry from a newer version.
    #[error(
        "log entry {index} (command kind {kind}, format {format}) needs {}, and this binary supports {known} at most: \
         upgrade this manager; its data is as it was before that entry",
        needed(*needs, *known)
    )]
    NeedsVersion {
        /// Log index.
        index: Revision,
        /// Number of the kind.
        kind: u32,
        /// Its format.
        format: u32,
        /// The required version, as recorded in the entry.
        needs: ClusterVersion,
        /// Newest version known.
        known: ClusterVersion,
    },
    /// A snapshot from a newer version.
    #[error(
        "the state has cluster version {version}, but this binary supports {known} at most: upgrade this manager"
    )]
    NewerState {
        /// The version of the cluster that the state is from.
        version: ClusterVersion,
        /// Newest version known.
        known: ClusterVersion,
    },
    /// A malformed entry or record.
    #[error("cannot decode {what}: {why}")]
    Undecodable {
        /// What was read.
        what: String,
        /// What is wrong with it.
        why: String,
    },
    /// The tables contradict each other.
    #[error("the state is inconsistent: {0}")]
    Inconsistent(String),
}

/// Describes the version that an unknown entry needs. An unreleased build may not have recorded a newer one.
fn needed(needs: ClusterVersion, known: ClusterVersion) -> String {
    if needs > known { format!("cluster version {needs}") } else { "a newer cluster version".to_owned() }
}
