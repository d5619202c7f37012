//! Why a standby copy is not made, updated or promoted.

use std::{fmt, time::Duration};

use quorate_base::time::format_duration;
use quorate_model::{Name, TaskId};
use quorate_state::notification::with_reason;

/// What prevents the step that is due. A string in a variant is a detail for users, which nothing decides by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Blocker {
    /// The data cannot leave its node.
    Immovable(String),
    /// The copy cannot be written now.
    CopyUnavailable(String),
    /// The last update before a shutdown has used up its attempts, with this error.
    LastChangesUnsent(String),
    /// The copy is held, because a volume was emptied.
    Emptied,
    /// A copy has just failed on the only node that could take another.
    CopyFailed(FailedCopy),
    /// No node can take a copy.
    NoNode {
        /// The copy that is to be replaced, if it has failed.
        failed: Option<FailedCopy>,
        /// What the nodes lack.
        why: String,
    },
    /// The data cannot be moved onto a synchronous disk, or off one.
    NotConverted(String),
    /// The data is lost, and its copy does not take over.
    NotPromoted(Obstacle),
}

/// A copy that must be made anew.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedCopy {
    pub(super) node: String,
    pub(super) fault: String,
}

/// Why a copy is not promoted without a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// There is no complete copy on a node that is up.
    NoUsableCopy(String),
    /// The copy leaves out this volume.
    LacksVolume(String),
    /// The copy lacks the writes of this span, which is more than `maxAge`.
    TooOld(Duration),
    /// The data is synchronous, but the copy is stale.
    Behind,
    /// All jobs that mount the data are stopped.
    JobsStopped,
    /// The node of the copy cannot run the tasks.
    NodeUnfit {
        /// Its name.
        node: Name,
        /// What it lacks.
        why: String,
    },
    /// Nothing makes sure that this task has stopped writing.
    Unfenced(TaskId),
    /// No task needs the data at the moment.
    AwaitsTask,
    /// The lease of this task has not run out yet.
    AwaitsFence(TaskId),
    /// This task's `replaceAfter` has not passed yet.
    AwaitsReplaceAfter(TaskId),
    /// A node that was shut down with unsent changes may be rebooting.
    AwaitsReboot {
        /// Its name.
        node: Name,
        /// How long it may take.
        patience: Duration,
    },
    /// The node's engine may be restarting, or its agent is still sending the last changes.
    AwaitsHandover,
    /// The standby still gets the node's writes, so only its agent may be away.
    AwaitsAgent,
    /// An older copy on the same node goes first.
    AwaitsRoom,
}

impl Obstacle {
    /// Whether it passes by itself. Otherwise the copy is not promoted unless something changes.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::NoUsableCopy(_)
            | Self::LacksVolume(_)
            | Self::TooOld(_)
            | Self::Behind
            | Self::JobsStopped
            | Self::NodeUnfit { .. }
            | Self::Unfenced(_) => false,
            Self::AwaitsTask
            | Self::AwaitsFence(_)
            | Self::AwaitsReplaceAfter(_)
            | Self::AwaitsReboot { .. }
            | Self::AwaitsHandover
            | Self::AwaitsAgent
            | Self::AwaitsRoom => true,
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Immovable(why) | Self::CopyUnavailable(why) | Self::NoNode { failed: None, why } => {
                f.write_str(why)
            }
            Self::LastChangesUnsent(error) => {
                f.write_str(&with_reason("the last changes before the shutdown were not copied", error))
            }
            Self::Emptied => f.write_str("it is not updated, because a volume was emptied"),
            Self::CopyFailed(failed) => write!(f, "{failed}"),
            Self::NoNode { failed: Some(failed), why } => write!(f, "{failed}; {why}"),
            Self::NotConverted(why) => write!(f, "the data cannot be converted for standby.sync: {why}"),
            Self::NotPromoted(obstacle) => write!(f, "not promoted automatically: {obstacle}"),
        }
    }
}

impl fmt::Display for FailedCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the copy on {} has failed: {}", self.node, self.fault)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoUsableCopy(why) => f.write_str(why),
            Self::LacksVolume(name) => write!(f, "volume {name} has no copy"),
            Self::TooOld(age) => {
                let age = format_duration(Duration::from_secs(age.as_secs()));
                write!(f, "the copy lacks the writes of {age}, which is more than maxAge")
            }
            Self::JobsStopped | Self::AwaitsTask => f.write_str("no task is waiting for it"),
            Self::NodeUnfit { node, why } => write!(f, "node {node} {why}"),
            Self::Unfenced(task) => {
                write!(f, "task {task} may still run, because its job does not set onNodeLoss.singleInstance")
            }
            Self::AwaitsFence(task) => write!(f, "waiting until task {task} has certainly stopped"),
            Self::AwaitsReplaceAfter(task) => write!(f, "waiting for onNodeLoss.replaceAfter of task {task}"),
            Self::AwaitsReboot { node, patience } => {
                let patience = format_duration(*patience);
                write!(
                    f,
                    "{node} was shut down without sending its last changes, so it gets {patience} to return"
                )
            }
            Self::AwaitsHandover => f.write_str("waiting for its node to send the last changes"),
            Self::Behind => f.write_str("the copy is stale, so it lacks synced writes"),
            Self::AwaitsAgent => {
                f.write_str("its node still writes to the copy, and may only be restarting its agent")
            }
            Self::AwaitsRoom => f.write_str("another copy on its node needs the room"),
        }
    }
}
