//! Checkers: pure functions from a recorded history to invariant violations.
//!
//! Each rule has a test with a deliberately incorrect history, to show that the checker can fail.

pub mod availability;
pub mod calls;
pub mod durations;
pub mod leaks;
pub mod orphans;
pub mod overload;
pub mod requests;
pub mod tasks;
pub mod watches;
pub mod writes;

use std::fmt;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// The invariant.
    pub rule: Rule,
    /// The evidence.
    pub detail: String,
}

impl Violation {
    const fn new(rule: Rule, detail: String) -> Self {
        Self { rule, detail }
    }
}

/// The invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rule {
    /// No acknowledged write is lost.
    NoLostWrites,
    /// A write is applied once, however often it is retried.
    DoneOnce,
    /// Every retry of a request gets the original response.
    SameResponse,
    /// A rejected write has no effect.
    RejectedHasNoEffect,
    /// Every change was requested by a client.
    NoUnrequestedChanges,
    /// A write that began after another was acknowledged has a revision that is not lower.
    RevisionsFollowTime,
    /// No task on a healthy agent was restarted, moved or lost.
    TasksUntouched,
    /// The runtime still runs the same containers and processes.
    InstancesUntouched,
    /// After each fault, the managers know the state of every task.
    NoStatusLost,
    /// Every running instance belongs to a task.
    NoOrphans,
    /// A watch has no gap and no duplicate, in the order of revisions.
    WatchesAreComplete,
    /// No call of the client crate fails while a quorum works.
    NoCallFails,
    /// A linearizable read sees every write that was acknowledged before.
    ReadsAreFresh,
    /// A rejoining manager causes no election and sends no assignments unless it leads.
    NoDisruption,
    /// Every ready manager serves a share of the calls.
    ReadsAreSpread,
    /// The balancer's leader port reaches the leader.
    LeaderIsFound,
    /// Third-party clients see the documented behaviour.
    ThirdPartyClientsWork,
    /// A service's responding replicas never fall below its budget.
    BudgetIsKept,
    /// No file that Quorate writes to disk contains a secret.
    NoSecretOnDisk,
    /// Excess work gets `OVERLOADED` with a retry delay, and no call fails otherwise.
    ExcessIsRefused,
    /// Every job that was admitted completes.
    AdmittedWorkCompletes,
    /// A manager's memory stops growing under overload.
    MemoryIsLevel,
    /// Load alone causes no election.
    LoadCausesNoElection,
    /// A service of high priority is repaired about as fast as on an idle cluster.
    RepairsAreOnTime,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoLostWrites => "no acknowledged write is lost",
            Self::DoneOnce => "a write is applied once",
            Self::SameResponse => "every retry gets the original response",
            Self::RejectedHasNoEffect => "a rejected write has no effect",
            Self::NoUnrequestedChanges => "every change was requested",
            Self::RevisionsFollowTime => "revisions follow real time",
            Self::TasksUntouched => "no task was restarted, moved or lost",
            Self::InstancesUntouched => "the same containers and processes run",
            Self::NoStatusLost => "no status is lost",
            Self::NoOrphans => "every running instance belongs to a task",
            Self::WatchesAreComplete => "a watch has no gap, no duplicate and the right order",
            Self::NoCallFails => "no call of the client crate fails",
            Self::ReadsAreFresh => "a linearizable read sees every acknowledged write",
            Self::NoDisruption => "a rejoining manager causes no disruption",
            Self::ReadsAreSpread => "every ready manager serves a share of reads",
            Self::LeaderIsFound => "the leader port reaches the leader",
            Self::ThirdPartyClientsWork => "third-party clients see the documented behaviour",
            Self::BudgetIsKept => "responding replicas stay within the budget",
            Self::NoSecretOnDisk => "no secret is readable on disk",
            Self::ExcessIsRefused => {
                "excess work gets OVERLOADED with a retry delay, and no call fails otherwise"
            }
            Self::AdmittedWorkCompletes => "admitted work completes",
            Self::MemoryIsLevel => "memory stays level",
            Self::LoadCausesNoElection => "load causes no election",
            Self::RepairsAreOnTime => "repairs are on time",
        })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VIOLATION of \"{}\": {}", self.rule, self.detail)
    }
}
