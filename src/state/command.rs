//! The commands stored in log entries.

use std::sync::Arc;

use quorate_base::{
    id::{ClusterId, RequestId},
    time::Timestamp,
};
use quorate_model::{
    ClusterVersion, Epoch, Explanation, JobId, JobSpec, JobStatus, JobVersion, Manager, Name, NodeFacts,
    NodeId, NodeStatus, Revision, Settings, Slot, TaskId, TaskState, TaskStatus, Term, TraceContext,
};

/// The originator of a command.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Actor {
    /// A client of the API, by principal.
    User(Arc<str>),
    /// The control plane itself, by manager name.
    Manager(Name),
    /// An agent, by node name.
    Agent(Name),
}

impl Actor {
    /// The principal's display name. It is stored in the replicated state, so the wording must not change.
    #[must_use]
    pub fn display_name(&self) -> Arc<str> {
        match self {
            Self::User(principal) => principal.clone(),
            Self::Manager(name) => quorate_model::recorded::authors::manager(name).into(),
            Self::Agent(name) => format!("agent {name}").into(),
        }
    }
}

/// A write's idempotency key, which makes retries take effect at most once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Chosen by the caller; kept over retries.
    pub id: RequestId,
    /// Hash of the encoded command: the same id with another body is refused.
    pub fingerprint: u64,
}

/// A command and its proposer's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The proposer's clock. Replicated time advances to it.
    pub proposed_at: Timestamp,
    /// The term in which a controller planned; the command is refused in any other.
    pub fence: Option<Term>,
    /// The originator of a command.
    pub actor: Actor,
    /// The idempotency key of a client write.
    pub request: Option<Request>,
    /// Trace that the request belongs to.
    pub trace: Option<TraceContext>,
    /// Set if the outcome belongs in the audit log. Needs cluster version 2.
    pub audit: Option<Arc<crate::pb::AuditContext>>,
    /// The command.
    pub command: Command,
}

/// Identical new tasks in consecutive slots, so that a thousand tasks encode in a few bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewTasks {
    /// First slot.
    pub first: Slot,
    /// The number of slots.
    pub count: u32,
    /// The number of consecutive earlier failures in each slot.
    pub attempt: u32,
    /// Not to be started earlier.
    pub not_before: Timestamp,
}

/// An agent's status report for one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Which task.
    pub task: TaskId,
    /// The observed status.
    pub status: TaskStatus,
}

/// A user's operation on one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TaskOrder {
    /// Stop it; the job gets a replacement.
    Stop,
    /// Restart it in place.
    Restart,
    /// Send it the named signal. The state only records the target; the leader delivers the signal.
    Signal(String),
}

/// The task and edit revision that a caller expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeenTask {
    /// Which task.
    pub task: TaskId,
    /// Its [`quorate_model::Task::edited`].
    pub edited: Revision,
}

/// A change of the state. Numbers of the kinds are fixed, see [`CommandKind`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Creates a job or replaces its specification.
    ApplyJob {
        /// The new specification.
        spec: Arc<JobSpec>,
        /// Refused unless the stored job was last changed at this revision; 0 = must not exist.
        expect: Option<Revision>,
    },
    /// Sets the replicas of a service.
    ScaleJob {
        /// Namespace.
        namespace: Name,
        /// Name.
        name: Name,
        /// New number of replicas.
        replicas: u32,
        /// As in `ApplyJob`.
        expect: Option<Revision>,
    },
    /// Stops a job.
    DeleteJob {
        /// Namespace.
        namespace: Name,
        /// Name.
        name: Name,
        /// Whether the job is deleted once its tasks are gone.
        purge: bool,
        /// As in `ApplyJob`.
        expect: Option<Revision>,
    },
    /// Marks a job as complete or failed; from the leader.
    SetJobStatus {
        /// Which job.
        job: JobId,
        /// The version that finished; rejected if the job has a newer one.
        version: JobVersion,
        /// `Complete` or `Failed`.
        status: JobStatus,
    },
    /// Deletes the record of a purged job without tasks; from the leader.
    ForgetJob {
        /// Which job.
        job: JobId,
    },
    /// Creates tasks; from the leader.
    CreateTasks {
        /// The owning job.
        job: JobId,
        /// The job version to run.
        version: JobVersion,
        /// The slot ranges.
        groups: Vec<NewTasks>,
    },
    /// Assigns tasks to nodes; from the leader. Apply checks again that each fits.
    AssignTasks {
        /// Task and node, by task id.
        placements: Vec<(TaskId, NodeId)>,
    },
    /// Advances the desired state of tasks; from the leader.
    SetDesired {
        /// The new desired state.
        desired: TaskState,
        /// Which tasks.
        tasks: Vec<TaskId>,
    },
    /// Records why tasks cannot be placed; from the leader.
    ExplainTasks {
        /// Reasons by shared explanation: many tasks usually have the same one.
        groups: Vec<(Arc<Explanation>, Vec<TaskId>)>,
    },
    /// Records an agent's status reports.
    ReportStatuses {
        /// The reporting node.
        node: NodeId,
        /// The latest report per task.
        reports: Vec<Report>,
    },
    /// Treats tasks of lost nodes as gone; from the leader.
    OrphanTasks {
        /// Which tasks.
        tasks: Vec<TaskId>,
    },
    /// Deletes ended tasks; from the leader.
    RemoveTasks {
        /// Which tasks.
        tasks: Vec<TaskId>,
    },
    /// Requests in-place restarts. Users restart a single task with [`Command::OrderTask`].
    RestartTasks {
        /// Which tasks.
        tasks: Vec<TaskId>,
    },
    /// Stops, restarts or signals one task. The receipt names the task, so that a retry refers to the same one.
    OrderTask {
        /// Which task.
        task: TaskId,
        /// The kind.
        order: TaskOrder,
        /// Rejected unless the task and its edit revision match.
        expect: Option<SeenTask>,
    },
    /// Adds a node or renews its facts; from the dispatcher when an agent opens a session.
    RegisterNode {
        /// Name of the node.
        name: Name,
        /// Identity of the agent's data directory.
        agent: String,
        /// The facts that the agent reports.
        facts: Arc<NodeFacts>,
    },
    /// Marks a node as ready or down; from the leader.
    SetNodeStatus {
        /// Which node.
        node: NodeId,
        /// Its new status.
        status: NodeStatus,
        /// The cause.
        reason: String,
    },
    /// Adds a manager or renews its addresses.
    UpsertManager {
        /// The record; `changed` is set by apply.
        manager: Manager,
    },
    /// Deletes the record of a manager that left.
    RemoveManager {
        /// The id of its data directory.
        id: quorate_model::RaftId,
    },
    /// Replaces the cluster's settings, all but its version.
    UpdateSettings {
        /// The complete settings.
        settings: Settings,
    },
    /// Sets the cluster id; the first command of the first leader.
    InitCluster {
        /// Random, never changes.
        cluster: ClusterId,
        /// Raised by disaster recovery.
        epoch: Epoch,
    },
    /// Raises the cluster version; from the leader, once every manager supports it.
    RaiseVersion {
        /// The new version.
        version: ClusterVersion,
    },
    /// A consistency check. Changes nothing: the managers compute and compare their state digests at this entry.
    MarkState,
    /// A command defined in `quorate.state.v1`.
    Operation(crate::Operation),
}

/// Number of a command in the log: fixed, never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
#[allow(missing_docs, reason = "each is the command of the same name")]
pub enum CommandKind {
    ApplyJob = 1,
    ScaleJob = 2,
    DeleteJob = 3,
    SetJobStatus = 4,
    ForgetJob = 5,
    CreateTasks = 16,
    AssignTasks = 17,
    SetDesired = 18,
    ExplainTasks = 19,
    ReportStatuses = 20,
    OrphanTasks = 21,
    RemoveTasks = 22,
    RestartTasks = 23,
    OrderTask = 24,
    RegisterNode = 32,
    SetNodeStatus = 33,
    UpsertManager = 48,
    RemoveManager = 49,
    UpdateSettings = 50,
    InitCluster = 51,
    RaiseVersion = 54,
    MarkState = 55,
    Operation = 64,
}

impl CommandKind {
    /// All kinds.
    pub const ALL: [Self; 23] = [
        Self::ApplyJob,
        Self::ScaleJob,
        Self::DeleteJob,
        Self::SetJobStatus,
        Self::ForgetJob,
        Self::CreateTasks,
        Self::AssignTasks,
        Self::SetDesired,
        Self::ExplainTasks,
        Self::ReportStatuses,
        Self::OrphanTasks,
        Self::RemoveTasks,
        Self::RestartTasks,
        Self::OrderTask,
        Self::RegisterNode,
        Self::SetNodeStatus,
        Self::UpsertManager,
        Self::RemoveManager,
        Self::UpdateSettings,
        Self::InitCluster,
        Self::RaiseVersion,
        Self::MarkState,
        Self::Operation,
    ];

    /// The number in the log.
    #[must_use]
    pub fn number(self) -> u16 {
        self as u16
    }

    /// The kind with that number; `None` = from a newer version.
    #[must_use]
    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|k| k.number() == number)
    }
}

impl Command {
    /// Its kind.
    #[must_use]
    pub fn kind(&self) -> CommandKind {
        match self {
            Self::ApplyJob { .. } => CommandKind::ApplyJob,
            Self::ScaleJob { .. } => CommandKind::ScaleJob,
            Self::DeleteJob { .. } => CommandKind::DeleteJob,
            Self::SetJobStatus { .. } => CommandKind::SetJobStatus,
            Self::ForgetJob { .. } => CommandKind::ForgetJob,
            Self::CreateTasks { .. } => CommandKind::CreateTasks,
            Self::AssignTasks { .. } => CommandKind::AssignTasks,
            Self::SetDesired { .. } => CommandKind::SetDesired,
            Self::ExplainTasks { .. } => CommandKind::ExplainTasks,
            Self::ReportStatuses { .. } => CommandKind::ReportStatuses,
            Self::OrphanTasks { .. } => CommandKind::OrphanTasks,
            Self::RemoveTasks { .. } => CommandKind::RemoveTasks,
            Self::RestartTasks { .. } => CommandKind::RestartTasks,
            Self::OrderTask { .. } => CommandKind::OrderTask,
            Self::RegisterNode { .. } => CommandKind::RegisterNode,
            Self::SetNodeStatus { .. } => CommandKind::SetNodeStatus,
            Self::UpsertManager { .. } => CommandKind::UpsertManager,
            Self::RemoveManager { .. } => CommandKind::RemoveManager,
            Self::UpdateSettings { .. } => CommandKind::UpdateSettings,
            Self::InitCluster { .. } => CommandKind::InitCluster,
            Self::RaiseVersion { .. } => CommandKind::RaiseVersion,
            Self::MarkState => CommandKind::MarkState,
            Self::Operation(_) => CommandKind::Operation,
        }
    }

    /// The cluster version of its newest field, if that is above the floor. Older entries need no check when they are
    /// replayed, because every release has checked them before it proposed them.
    pub(crate) fn fields_version(&self) -> Option<ClusterVersion> {
        let Self::ApplyJob { spec, .. } = self else { return None };
        Some(spec.required_version()).filter(|version| *version > ClusterVersion::FLOOR)
    }

    /// The cluster version that a manager must support to apply it, if the log entry has to record one. An older manager
    /// stops at that entry.
    #[must_use]
    pub fn needs(&self) -> Option<ClusterVersion> {
        if let Self::RaiseVersion { version } = self { Some(*version) } else { self.fields_version() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_have_distinct_fixed_numbers() {
        let numbers: Vec<u16> = CommandKind::ALL.into_iter().map(CommandKind::number).collect();
        assert_eq!(
            numbers,
            [1, 2, 3, 4, 5, 16, 17, 18, 19, 20, 21, 22, 23, 24, 32, 33, 48, 49, 50, 51, 54, 55, 64]
        );
        for kind in CommandKind::ALL {
            assert_eq!(CommandKind::from_number(kind.number()), Some(kind));
        }
        assert_eq!(CommandKind::from_number(9999), None);
    }
}
