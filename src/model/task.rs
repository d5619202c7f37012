//! Tasks and their states. As in SwarmKit, states only advance.

use std::{fmt, sync::Arc};

use quorate_base::time::Timestamp;

use crate::control::Suspension;
use crate::group::ContainerStatuses;
use crate::port::OpenPorts;
use crate::{Explanation, JobId, JobVersion, NodeId, Revision, Slot, TaskId, Tracking};

/// State of a task, as desired by the leader or as observed.
///
/// The numbers are SwarmKit's, spaced so that new ones fit between. An
/// observed state never goes down. Up to [`TaskState::Assigned`] the managers
/// write it, above the agent does, except [`TaskState::Orphaned`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u16)]
pub enum TaskState {
    /// Created, resources not allocated.
    New = 0,
    /// Waiting for a node.
    Pending = 64,
    /// A node was chosen; the last state written by a manager.
    Assigned = 192,
    /// The agent accepted it.
    Accepted = 256,
    /// Pulling the image, creating the container.
    Preparing = 320,
    /// Ready to start.
    Ready = 384,
    /// Starting.
    Starting = 448,
    /// Running.
    Running = 512,
    /// Ended by itself with exit code 0.
    Complete = 576,
    /// Stopped on request.
    Shutdown = 640,
    /// Failed at or after starting.
    Failed = 704,
    /// Refused or failed before starting.
    Rejected = 768,
    /// Desired only: delete after it stopped.
    Remove = 800,
    /// Its node has been down for too long; treated as gone.
    Orphaned = 832,
}

impl TaskState {
    /// All states in order.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// The number that is stored and sent.
    #[must_use]
    pub fn number(self) -> u16 {
        self as u16
    }

    /// The state with that number.
    #[must_use]
    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|s| s.number() == number)
    }

    /// Whether the task has ended for good.
    #[must_use]
    pub fn is_terminal(self) -> bool {
        self >= Self::Complete
    }

    /// Whether it ended in a way that a user would call a failure.
    #[must_use]
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Rejected | Self::Orphaned)
    }

    /// Whether it is valid as a desired state.
    #[must_use]
    pub fn may_be_desired(self) -> bool {
        matches!(self, Self::Ready | Self::Running | Self::Complete | Self::Shutdown | Self::Remove)
    }

    /// Whether an agent may report it.
    #[must_use]
    pub fn may_be_reported(self) -> bool {
        self > Self::Assigned && self != Self::Remove && self != Self::Orphaned
    }

    /// The lower-case display name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The maximum length of a task's reason, in bytes; longer ones are truncated.
pub const MAX_REASON: usize = 512;

/// The maximum number of events stored per task.
pub const MAX_EVENTS: usize = 10;
/// The maximum length of an event's detail, in bytes; longer ones are truncated.
pub const MAX_DETAIL: usize = 128;

/// What happened to a task on its node. The numbers are stored and sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum TaskEventKind {
    /// The agent accepted it.
    Received = 1,
    /// The pull of its image began.
    Pulling = 2,
    /// The image was pulled.
    Pulled = 3,
    /// Its container was created.
    Created = 4,
    /// Its container was started.
    Started = 5,
    /// The image's health check passed.
    Healthy = 6,
    /// It ended by itself; the code is its exit code.
    Exited = 7,
    /// The kernel ended it for lack of memory.
    OutOfMemory = 8,
    /// It was ended by a signal; the code is the signal's number.
    Killed = 9,
    /// A signal was sent to it; the code is the signal's number.
    Signaled = 10,
    /// It waits to be restarted in place.
    Restarting = 11,
    /// It was asked to stop.
    Stopping = 12,
    /// A step failed; the detail says which and why.
    Fault = 13,
    /// A restarted agent adopted it.
    Adopted = 14,
    /// The image's health check failed; the detail is its output.
    Unhealthy = 15,
    /// Project files were not delivered, because a container has changed them too; the detail names them.
    Conflict = 16,
}

impl TaskEventKind {
    /// All kinds, by number.
    pub const ALL: [Self; 16] = [
        Self::Received,
        Self::Pulling,
        Self::Pulled,
        Self::Created,
        Self::Started,
        Self::Healthy,
        Self::Exited,
        Self::OutOfMemory,
        Self::Killed,
        Self::Signaled,
        Self::Restarting,
        Self::Stopping,
        Self::Fault,
        Self::Adopted,
        Self::Unhealthy,
        Self::Conflict,
    ];

    /// The number that is stored and sent.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The kind with that number.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| u32::from(kind.number()) == number)
    }
}

/// One event of a task's history, by the node's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskEvent {
    /// The kind.
    pub kind: TaskEventKind,
    /// When it happened.
    pub at: Timestamp,
    /// Exit code or number of a signal.
    pub code: Option<i32>,
    /// An optional description of at most [`MAX_DETAIL`] bytes.
    pub detail: Option<EventDetail>,
}

/// Shared text behind one thin pointer. Every task has several events, and few have a detail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventDetail(Arc<String>);

impl<T: Into<String>> From<T> for EventDetail {
    fn from(text: T) -> Self {
        Self(Arc::new(text.into()))
    }
}

impl std::ops::Deref for EventDetail {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

/// The result of a task's health checks. The numbers are stored and sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum HealthState {
    /// The checks have neither passed nor failed since the start.
    Starting = 1,
    /// They pass.
    Healthy = 2,
    /// They fail.
    Unhealthy = 3,
}

impl HealthState {
    /// All states, by number.
    pub const ALL: [Self; 3] = [Self::Starting, Self::Healthy, Self::Unhealthy];

    /// The number that is stored and sent.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The state with that number.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|state| u32::from(state.number()) == number)
    }

    /// The lower-case display name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// The health of a task that has checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskHealth {
    /// The current result.
    pub state: HealthState,
    /// The output of the last failed check; at most [`MAX_REASON`] bytes.
    pub output: Arc<str>,
    /// How often it stopped being healthy. This reveals a failure between two reports.
    pub lapses: u32,
}

/// A task's observed status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskStatus {
    /// Observed state.
    pub state: TaskState,
    /// The report's per-task sequence number; older reports are ignored. 0 if written by a manager.
    pub seq: u64,
    /// When the agent (or manager) saw it.
    pub at: Timestamp,
    /// When it last started; unset while it waits for an in-place restart.
    pub running_since: Option<Timestamp>,
    /// The most recent exit code.
    pub exit_code: Option<i32>,
    /// Restarts in place by the agent.
    pub restarts: u32,
    /// What runs it: container id, or `pid:start time`; empty while there is none.
    pub instance: Arc<str>,
    /// Why it is in that state, for users; at most [`MAX_REASON`] bytes.
    pub reason: Arc<str>,
    /// What happened on its node, oldest first; at most the newest [`MAX_EVENTS`].
    pub events: Arc<[TaskEvent]>,
    /// Unset if the task has no checks, or its agent reports none.
    pub health: Option<Arc<TaskHealth>>,
    /// Whether the agent cannot reach the runtime, and does not see the task run. The other fields are then the last known
    /// values, but `running_since` is unset if the kernel shows that the run has ended.
    pub unknown: bool,
    /// The containers in start order, if there are several.
    pub containers: ContainerStatuses,
    /// How the main container is suspended.
    pub suspension: Suspension,
    /// The generation of the task's control that the agent has carried out.
    pub control_done: u32,
    /// The routed and published ports that have accepted a connection.
    pub open_ports: OpenPorts,
    /// Whether it has stopped taking the requests that no other task can, and is about to be signalled.
    pub is_closing: bool,
}

impl TaskStatus {
    /// A status written by a manager, without the agent's fields.
    #[must_use]
    pub fn by_manager(state: TaskState, at: Timestamp) -> Self {
        Self {
            state,
            seq: 0,
            at,
            running_since: None,
            exit_code: None,
            restarts: 0,
            instance: Arc::default(),
            reason: Arc::default(),
            events: Arc::default(),
            health: None,
            unknown: false,
            containers: ContainerStatuses::default(),
            suspension: Suspension::Unspecified,
            control_done: 0,
            open_ports: OpenPorts::default(),
            is_closing: false,
        }
    }

    /// Whether it is known to be running now.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_up() && !self.unknown
    }

    /// Whether it is known to be running, is not suspended, and passes its checks, if it has any.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_running()
            && !self.is_suspended()
            && self.health.as_ref().is_none_or(|health| health.state == HealthState::Healthy)
    }

    /// Whether it is running now. Observed states never regress, so a task awaiting an in-place restart stays
    /// [`TaskState::Running`] but has no start time.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.state == TaskState::Running && self.running_since.is_some()
    }

    /// The state used in task counts: a task awaiting an in-place restart counts as starting.
    #[must_use]
    pub fn counted_state(&self) -> TaskState {
        if self.state == TaskState::Running && !self.is_up() { TaskState::Starting } else { self.state }
    }

    /// Appends an event, dropping the oldest at the limit.
    #[must_use]
    pub fn with_event(mut self, event: TaskEvent) -> Self {
        let detail = event.detail.map(|text| EventDetail::from(cut(&text, MAX_DETAIL)));
        let from = (self.events.len() + 1).saturating_sub(MAX_EVENTS);
        let kept = self.events.iter().skip(from).cloned();
        self.events = kept.chain([TaskEvent { detail, ..event }]).collect();
        self
    }

    /// Sets the reason, truncated to the limit at a character boundary.
    #[must_use]
    pub fn with_reason(mut self, reason: &str) -> Self {
        // The default does not allocate.
        self.reason = if reason.is_empty() { Arc::default() } else { Arc::from(cut(reason, MAX_REASON)) };
        self
    }
}

/// The longest prefix of `text` with at most `most` bytes.
#[must_use]
pub fn cut(text: &str, most: usize) -> &str {
    &text[..text.floor_char_boundary(most)]
}

/// A request to stop or restart a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskEdit {
    /// Revision of the change.
    pub revision: Revision,
    /// Who asked for it.
    pub by: Arc<str>,
    /// When it happened.
    pub at: Timestamp,
}

/// One scheduled instance of a job: one slot, one node, never moved, never reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// Dense number.
    pub id: TaskId,
    /// The owning job.
    pub job: JobId,
    /// Which version of the job's specification it runs.
    pub version: JobVersion,
    /// Which replica it is.
    pub slot: Slot,
    /// The number of consecutive failures in the slot before this task.
    pub attempt: u32,
    /// Where it runs; set once.
    pub node: Option<NodeId>,
    /// The desired state.
    pub desired: TaskState,
    /// The number of in-place restarts that users requested. The agent restarts the task when it increases.
    pub restarts_asked: u32,
    /// Not to be started earlier (back-off after a failure).
    pub not_before: Timestamp,
    /// The observed status.
    pub status: TaskStatus,
    /// Why it cannot be placed, while pending.
    pub explanation: Option<Arc<Explanation>>,
    /// Revision of creation.
    pub created: Revision,
    /// When it was created.
    pub created_at: Timestamp,
    /// Revision of the last change.
    pub changed: Revision,
    /// The last stop or restart request, if any.
    pub edit: Option<Arc<TaskEdit>>,
    /// The managers' records for rollouts and rescheduling.
    pub tracking: Tracking,
}

impl Task {
    /// Since when it has been ready without interruption, if it is.
    #[must_use]
    pub fn ready_since(&self) -> Option<Timestamp> {
        self.status.is_ready().then(|| self.tracking.ready_changed.max(self.created_at))
    }

    /// The revision of its last edit, or of its creation. Status reports do not change it.
    #[must_use]
    pub fn edited(&self) -> Revision {
        self.edit.as_ref().map_or(self.created, |edit| edit.revision)
    }

    /// Whether it occupies, or will occupy, resources on its node.
    #[must_use]
    pub fn holds_resources(&self) -> bool {
        self.node.is_some() && !self.status.state.is_terminal()
    }

    /// Whether it waits for a node.
    #[must_use]
    pub fn is_unplaced(&self) -> bool {
        self.node.is_none() && !self.status.state.is_terminal() && self.desired <= TaskState::Running
    }

    /// Whether it runs at this moment: see [`TaskStatus::is_up`].
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.status.is_up()
    }

    /// Whether it should run and has not ended.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.desired <= TaskState::Running && !self.status.state.is_terminal()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_grow_and_read_back() {
        assert!(TaskState::ALL.is_sorted());
        for state in TaskState::ALL {
            assert_eq!(TaskState::from_number(state.number()), Some(state));
        }
        assert_eq!(TaskState::from_number(1), None);
    }

    #[test]
    fn event_kinds_read_back_and_the_newest_events_are_kept() {
        for kind in TaskEventKind::ALL {
            assert_eq!(TaskEventKind::from_number(kind.number().into()), Some(kind));
        }
        assert_eq!(TaskEventKind::from_number(99), None);
        let mut status = TaskStatus::by_manager(TaskState::Running, Timestamp::EPOCH);
        for i in 0..15 {
            let kind = TaskEventKind::Exited;
            let at = Timestamp::from_millis(i);
            status = status.with_event(TaskEvent { kind, at, code: Some(1), detail: None });
        }
        let times: Vec<u64> = status.events.iter().map(|e| e.at.as_millis()).collect();
        assert_eq!(times, (5..15).collect::<Vec<_>>());
    }

    #[test]
    fn a_long_reason_is_cut_at_a_character() {
        let status = TaskStatus::by_manager(TaskState::Failed, Timestamp::from_millis(0))
            .with_reason(&"ä".repeat(400));
        assert_eq!(status.reason.len(), MAX_REASON);
        assert_eq!(cut("aä", 2), "a");
    }
}
