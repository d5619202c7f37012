//! What the managers record about a task for rollouts and rescheduling. All of it is unset at cluster version 1.

use std::sync::Arc;

use quorate_base::time::Timestamp;

use crate::{NodeId, Revision};

/// The role of a task in its slot. A slot has at most one live task per role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SlotRole {
    /// The replica itself. The newest such task determines the slot's version and backoff.
    #[default]
    Primary,
    /// A canary or replacement that runs beside the primary task.
    Surge,
    /// History that determines nothing.
    Retired,
}

/// What a task's predecessors mean for its placement.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlacementHints {
    /// The node that holds the slot's named volumes.
    pub volume_node: Option<NodeId>,
    /// The node on which a deployment freed capacity for this task.
    pub claim: Option<NodeId>,
    /// The nodes of the slot's consecutive failures, oldest first.
    pub failed_on: Vec<NodeId>,
}

/// The managers' records of one task. Times are replicated time, never the agent's clock.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tracking {
    /// Its role in the slot.
    pub role: SlotRole,
    /// When it was assigned, or last started or stopped running.
    pub running_changed: Timestamp,
    /// When it was assigned, or last became or stopped being ready.
    pub ready_changed: Timestamp,
    /// When it, or a predecessor of the same version, last ended or restarted without being asked to; 0 if never.
    pub crashed: Revision,
    /// Unset for most tasks.
    pub hints: Option<Arc<PlacementHints>>,
}

impl Tracking {
    /// See [`PlacementHints::volume_node`].
    #[must_use]
    pub fn volume_node(&self) -> Option<NodeId> {
        self.hints.as_ref()?.volume_node
    }

    /// See [`PlacementHints::claim`].
    #[must_use]
    pub fn claim(&self) -> Option<NodeId> {
        self.hints.as_ref()?.claim
    }

    /// See [`PlacementHints::failed_on`].
    #[must_use]
    pub fn failed_on(&self) -> &[NodeId] {
        self.hints.as_ref().map_or(&[], |hints| &hints.failed_on)
    }
}
