//! Worker machines.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_base::time::Timestamp;

use crate::{Invalid, InvalidList, Name, NodeId, Resources, Revision, RuntimeKind};

/// A node's liveness, as determined by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum NodeStatus {
    /// Its agent holds a session with the leader, or held one within the lease.
    #[default]
    Ready,
    /// Its lease expired, so its tasks are replaced.
    Down,
}

impl NodeStatus {
    /// The lower-case display name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Down => "down",
        }
    }
}

/// An abnormal condition of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum NodeCondition {
    /// The file system of the agent's data or of its containers is nearly full.
    DiskPressure = 1,
    /// Memory is nearly used up.
    MemoryPressure = 2,
    /// A runtime does not respond. Tasks of other runtimes can still be placed.
    RuntimeUnavailable = 3,
    /// The agent is connected, but does not apply its assignments. The leader sets this one.
    Stalled = 4,
    /// The machine is shutting down, and its agent starts no more tasks.
    ShuttingDown = 5,
    /// A disk under pressure has no room even for a task that returns to its data.
    DiskFull = 6,
}

impl NodeCondition {
    /// All of them, by number.
    pub const ALL: [Self; 6] = [
        Self::DiskPressure,
        Self::MemoryPressure,
        Self::RuntimeUnavailable,
        Self::Stalled,
        Self::ShuttingDown,
        Self::DiskFull,
    ];

    /// Whether it prevents all placement on the node.
    #[must_use]
    pub fn is_pressure(self) -> bool {
        self != Self::RuntimeUnavailable
    }

    /// The number that is stored.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }

    /// The condition with that number.
    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|c| u32::from(c.number()) == number)
    }

    /// The name used on the wire and in output.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::DiskPressure => "disk-pressure",
            Self::MemoryPressure => "memory-pressure",
            Self::RuntimeUnavailable => "runtime-unavailable",
            Self::Stalled => "stalled",
            Self::ShuttingDown => "shutting-down",
            Self::DiskFull => "disk-full",
        }
    }

    /// The condition with that name.
    #[must_use]
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|c| c.as_str() == word)
    }
}

/// What an agent reports about its machine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeFacts {
    /// The machine's host name.
    pub hostname: String,
    /// `linux`
    pub os: String,
    /// `x86_64`
    pub arch: String,
    /// The kernel release; empty if the agent does not report it.
    pub kernel: String,
    /// Version of the agent.
    pub agent_version: String,
    /// The operator's labels, from the agent's configuration.
    pub labels: BTreeMap<String, String>,
    /// Available runtimes and their versions.
    pub runtimes: BTreeMap<RuntimeKind, String>,
    /// Total resources.
    pub capacity: Resources,
    /// Resources reserved for the system.
    pub reserved: Resources,
    /// The bytes of memory that the kernel allows all tasks together; 0 means no limit.
    pub task_memory_limit: u64,
    /// Active conditions and their descriptions.
    pub conditions: BTreeMap<NodeCondition, String>,
    /// The maximum number of active tasks; 0 means unlimited.
    pub max_tasks: u32,
    /// What the agent supports; see [`crate::capability`].
    pub capabilities: BTreeSet<String>,
    /// The devices that tasks can ask for.
    pub devices: Vec<crate::device::Device>,
}

impl NodeFacts {
    /// The capacity minus the system reservation.
    #[must_use]
    pub fn unreserved(&self) -> Resources {
        self.capacity.minus(self.reserved)
    }

    /// The resources available to tasks: the unreserved ones, within the memory limit of all tasks.
    #[must_use]
    pub fn allocatable(&self) -> Resources {
        let mut available = self.unreserved();
        if self.task_memory_limit > 0 {
            available.memory_bytes = available.memory_bytes.min(self.task_memory_limit);
        }
        available
    }

    /// Checks lengths and counts, so that a broken agent cannot bloat the state.
    ///
    /// # Errors
    /// All violations.
    pub fn validate(&self) -> Result<(), InvalidList> {
        let mut out = InvalidList::default();
        for (path, text) in [
            ("hostname", &self.hostname),
            ("os", &self.os),
            ("arch", &self.arch),
            ("kernel", &self.kernel),
            ("agent_version", &self.agent_version),
        ] {
            if text.len() > 255 {
                out.push(path, "longer than 255 bytes");
            }
        }
        for (condition, text) in &self.conditions {
            if text.len() > MAX_CONDITION {
                let path = format!("conditions.{}", condition.as_str());
                out.push(path, format!("longer than {MAX_CONDITION} bytes"));
            }
        }
        if self.capabilities.len() > 256 || self.capabilities.iter().any(|name| name.len() > 64) {
            out.push("capabilities", "at most 256 names of up to 64 bytes are allowed");
        }
        if let Err(reason) = crate::device::check(&self.devices) {
            out.push("devices", reason);
        }
        check_labels("labels", &self.labels, &mut out);
        out.into_result()
    }
}

/// The maximum length of a condition's description, in bytes.
pub const MAX_CONDITION: usize = 255;
/// The maximum number of labels on one object.
const MAX_LABELS: usize = 64;

/// Whether a string is a valid label key.
pub(crate) fn legal_label_key(key: &str) -> bool {
    let legal = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    !key.is_empty() && key.len() <= 128 && key.chars().all(legal)
}

/// Checks the number, keys and values of labels.
pub fn check_labels(path: &str, labels: &BTreeMap<String, String>, out: &mut InvalidList) {
    if labels.len() > MAX_LABELS {
        out.push(path, format!("too many labels: {}, at most {MAX_LABELS}", labels.len()));
    }
    for (key, value) in labels {
        if !legal_label_key(key) {
            out.0.push(Invalid::new(
                path,
                format!("invalid label key {key:?}: use 1-128 letters, digits and -_./"),
            ));
        }
        if value.len() > 256 || value.chars().any(char::is_control) {
            out.push(
                format!("{path}.{key}"),
                "a value must have at most 256 bytes and no control characters",
            );
        }
    }
}

/// A request to move all tasks off a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Drain {
    /// When it was requested.
    pub started_at: Timestamp,
    /// When the remaining tasks are stopped regardless of their budgets.
    pub deadline: Option<Timestamp>,
    /// The operator's note.
    pub message: String,
    /// Who requested it.
    pub by: Arc<str>,
    /// Whether the tasks of global jobs stay.
    pub ignore_global: bool,
    /// Whether the deadline passed before it completed.
    pub expired: bool,
    /// Whether only tasks of global jobs are left. They stop last.
    pub evacuated: bool,
    /// When the last task had stopped.
    pub completed_at: Option<Timestamp>,
    /// Whether the node's volumes move too.
    pub move_volumes: bool,
    /// The most bytes per second of each of those moves. 0 means no limit.
    pub move_limit_rate: u64,
    /// Whether tasks may start again beside their volumes until the deadline, so that a failed move causes no outage.
    pub readmits_pinned: bool,
}

impl Drain {
    /// Whether a task that can run nowhere else may be placed on the node.
    #[must_use]
    pub fn admits_pinned_task(&self) -> bool {
        self.readmits_pinned && !self.expired && self.completed_at.is_none()
    }
}

/// A worker machine in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Dense number.
    pub id: NodeId,
    /// The operator's name for it.
    pub name: Name,
    /// Identity of the agent's data directory; another agent may not take the name while this one is ready.
    pub agent: String,
    /// The most recently reported facts.
    pub facts: NodeFacts,
    /// Liveness, as determined by the leader.
    pub status: NodeStatus,
    /// Why it has that status, for users; empty when ready.
    pub reason: String,
    /// Whether the scheduler may place new tasks there.
    pub eligible: bool,
    /// Labels set through the API. They override the agent's.
    pub labels: BTreeMap<String, String>,
    /// The drain in progress, or the completed one until it is lifted.
    pub drain: Option<Drain>,
    /// Whether a manager has the same name. Never set at cluster version 1.
    pub manager: bool,
    /// When the status changed last.
    pub status_since: Timestamp,
    /// Since when it has been ready with an unavailable runtime. Never set below cluster version 5.
    pub runtime_lost_at: Option<Timestamp>,
    /// Revision of creation.
    pub created: Revision,
    /// Revision of the last change.
    pub changed: Revision,
}

impl Node {
    /// Whether new tasks may be placed there.
    #[must_use]
    pub fn takes_tasks(&self) -> bool {
        self.eligible && self.is_healthy()
    }

    /// Whether it is ready and under no pressure.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.status == NodeStatus::Ready && !self.facts.conditions.keys().any(|c| c.is_pressure())
    }

    /// Whether a task that can run nowhere else may be placed there. A cordon does not prevent that.
    #[must_use]
    pub fn takes_pinned_task(&self, global: bool) -> bool {
        let is_spared_by_drain =
            if global { !self.evicts_global_tasks() } else { self.drain_admits_pinned_task() };
        self.is_healthy() && is_spared_by_drain
    }

    /// Whether a task that has stopped may start again beside its data. Unlike a new task, it needs no more disk space.
    #[must_use]
    pub fn takes_returning_task(&self) -> bool {
        let is_obstacle =
            |condition: &NodeCondition| condition.is_pressure() && *condition != NodeCondition::DiskPressure;
        let is_fit = self.status == NodeStatus::Ready && !self.facts.conditions.keys().any(is_obstacle);
        is_fit && self.drain_admits_pinned_task()
    }

    fn drain_admits_pinned_task(&self) -> bool {
        self.drain.as_ref().is_none_or(Drain::admits_pinned_task)
    }

    /// Whether its agent is connected, but has lost this runtime.
    #[must_use]
    pub fn has_lost_runtime(&self, kind: RuntimeKind) -> bool {
        self.status == NodeStatus::Ready
            && self.facts.conditions.contains_key(&NodeCondition::RuntimeUnavailable)
            && !self.facts.runtimes.contains_key(&kind)
    }

    /// Whether it is drained or shutting down.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.drain.is_some() || self.facts.conditions.contains_key(&NodeCondition::ShuttingDown)
    }

    /// Whether a drain has reached the tasks of global jobs.
    #[must_use]
    pub fn evicts_global_tasks(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| drain.evacuated && !drain.ignore_global)
    }

    /// Whether the deadline of a drain has passed.
    #[must_use]
    pub fn drain_expired(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| drain.expired)
    }

    /// The value of a label.
    #[must_use]
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.get(key).or_else(|| self.facts.labels.get(key)).map(String::as_str)
    }

    /// The agent's labels, overridden by those set through the API.
    #[must_use]
    pub fn all_labels(&self) -> BTreeMap<String, String> {
        self.facts.labels.clone().into_iter().chain(self.labels.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_memory(reserved: u64, task_memory_limit: u64) -> NodeFacts {
        NodeFacts {
            capacity: Resources { cpu_millis: 2_000, memory_bytes: 1_000 },
            reserved: Resources { cpu_millis: 0, memory_bytes: reserved },
            task_memory_limit,
            ..NodeFacts::default()
        }
    }

    #[test]
    fn tasks_get_the_lower_of_the_unreserved_memory_and_their_limit() {
        for (reserved, limit, memory_bytes) in
            [(100, 0, 900), (100, 600, 600), (500, 600, 500), (0, u64::MAX, 1_000)]
        {
            let facts = with_memory(reserved, limit);
            assert_eq!(facts.allocatable(), Resources { cpu_millis: 2_000, memory_bytes });
            assert_eq!(facts.unreserved().memory_bytes, 1_000 - reserved);
        }
    }
}
