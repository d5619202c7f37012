//! What the managers record about a task for rollouts and rescheduling. All of it is unset at cluster version 1.

use std::{sync::Arc, time::Duration};

use quorate_base::time::Timestamp;

use crate::{
    NodeId, Revision, control::Control, device::AssignedDevice, preemption::Preemptor, update::MIN_HEALTHY,
};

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
    /// A former primary task whose node went down. It may still be serving, so it stays wanted until the new primary task
    /// is ready, and takes the slot back if its node returns first.
    Displaced,
}

/// A run of this length shows that a task works, so the crash that ends it starts a new streak.
pub const PROVEN_RUN: Duration = Duration::from_secs(60);

/// The crashes of a slot's tasks since one of them was last stable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CrashStreak {
    /// How many there were.
    pub count: u32,
    /// When the last one happened.
    pub at: Timestamp,
    /// How long the task had run before it. Zero if that was a [`PROVEN_RUN`].
    pub last_run: Duration,
}

impl CrashStreak {
    /// The streak after `crashes` further ones, which ended a run of `run` at `now`.
    #[must_use]
    pub fn extended(streak: Option<Self>, crashes: u32, run: Duration, now: Timestamp) -> Self {
        if run >= PROVEN_RUN {
            return Self { count: crashes, at: now, last_run: Duration::ZERO };
        }
        let earlier = streak.map_or(0, |streak| streak.count);
        Self { count: earlier.saturating_add(crashes), at: now, last_run: run }
    }

    /// Whether it is more than a single accident.
    #[must_use]
    pub fn is_loop(self) -> bool {
        self.count > 1
    }

    /// How long a task must stay ready to end the streak. Outlasting the last run keeps a slow loop from passing as stable.
    #[must_use]
    pub fn stable_after(self) -> Duration {
        self.last_run.saturating_mul(2).max(MIN_HEALTHY)
    }
}

/// Records that few tasks have.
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
    /// Whether it or a failed predecessor was placed through preemption, and none of them has proved to work since.
    pub has_preempted: bool,
    /// The recent crashes of a service's slot.
    pub crash_streak: Option<CrashStreak>,
    /// What users have asked of its containers.
    pub control: Control,
    /// The host name of its replica, if that is not [`crate::hostname::of_replica`].
    pub hostname: Option<Arc<str>>,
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
    /// Whether it was assigned with the host name of its replica. Otherwise its job or its node has named it.
    pub has_replica_hostname: bool,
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

    /// See [`PlacementHints::has_preempted`].
    #[must_use]
    pub fn has_preempted(&self) -> bool {
        self.hints.as_ref().is_some_and(|hints| hints.has_preempted)
    }

    /// See [`PlacementHints::crash_streak`].
    #[must_use]
    pub fn crash_streak(&self) -> Option<CrashStreak> {
        self.hints.as_ref()?.crash_streak
    }

    /// Whether the slot has crashed repeatedly and has not been stable since.
    #[must_use]
    pub fn is_crash_looping(&self) -> bool {
        self.crash_streak().is_some_and(CrashStreak::is_loop)
    }

    /// See [`PlacementHints::volume_node`].
    #[must_use]
    pub fn volume_node(&self) -> Option<NodeId> {
        self.hints.as_ref()?.volume_node
    }

    /// See [`PlacementHints::hostname`].
    #[must_use]
    pub fn hostname(&self) -> Option<&str> {
        self.hints.as_ref()?.hostname.as_deref()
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
