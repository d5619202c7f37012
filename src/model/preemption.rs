//! The priority rule of preemption, and what a victim records.

use std::fmt;

use crate::TaskId;

/// How much higher a job's priority must be than that of its victims.
pub const PRIORITY_GAP: u8 = 10;

/// Whether a job of `priority` may preempt one of priority `other`.
#[must_use]
pub fn outranks(priority: u8, other: u8) -> bool {
    priority.saturating_sub(other) >= PRIORITY_GAP
}

/// The task that a victim was stopped for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preemptor {
    /// Its ID. It may have been deleted since.
    pub task: TaskId,
    /// Its job, as `NAMESPACE/NAME`.
    pub job: String,
    /// The job's priority at the time.
    pub priority: u8,
}

impl fmt::Display for Preemptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (task {}, priority {})", self.job, self.task, self.priority)
    }
}
