//! What the managers record about a task for rollouts and rescheduling. All of it is unset at cluster version 1.

use std::sync::Arc;

use quorate_base::time::Timestamp;

use crate::{NodeId, Revision, device::AssignedDevice, preemption::Preemptor};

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

/// Placement records that few tasks have.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlacementHints {
    /// The node that holds the slot's named volumes.
    pub volume_node: Option<NodeId>,
    /// The node on which a deployment freed capacity for this task.
    pub claim: Option<NodeId>,
    /// The nodes of the slot's consecutive failures, oldest first.
    pub failed_on: Vec<NodeId>,
    /// The devices that it was assigned, by container and kind.
    pub devices: Vec<AssignedDevice>,
    /// The node on which preemption makes room for it.
    pub nominated: Option<NodeId>,
    /// The task that it was stopped for.
    pub preempted_by: Option<Arc<Preemptor>>,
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
    /// Edits the hints, and drops them if they end up empty.
    #[must_use]
    pub fn with_hints(self, edit: impl FnOnce(&mut PlacementHints)) -> Self {
        let mut hints = self.hints.as_deref().cloned().unwrap_or_default();
        edit(&mut hints);
        Self { hints: (hints != PlacementHints::default()).then(|| Arc::new(hints)), ..self }
    }

    /// See [`PlacementHints::devices`].
    #[must_use]
    pub fn devices(&self) -> &[AssignedDevice] {
        self.hints.as_ref().map_or(&[], |hints| &hints.devices)
    }

    /// See [`PlacementHints::nominated`].
    #[must_use]
    pub fn nominated(&self) -> Option<NodeId> {
        self.hints.as_ref()?.nominated
    }

    /// See [`PlacementHints::preempted_by`].
    #[must_use]
    pub fn preempted_by(&self) -> Option<&Preemptor> {
        self.hints.as_ref()?.preempted_by.as_deref()
    }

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
