//! The disruption budget, as the state machine enforces it.
//!
//! The leader plans within the budget, but tasks can fail before its plan is committed. So each change is checked again
//! against the slots that are ready now (ADR 0015).

use quorate_model::{Job, JobSpec, NodeId, Task, update::UpdatePolicy};

use super::SlotHeads;
use crate::{State, feature::Feature, pb::SlotAction};

/// The ready slots that one step may take away.
pub(super) struct Budget<'a> {
    job: &'a Job,
    spec: &'a JobSpec,
    policy: UpdatePolicy,
    desired: u32,
    /// The number of changes in the step.
    changes: usize,
    /// A lower bound of the ready slots, counted on first use.
    ready: Option<usize>,
}

/// What the budget says about one action on one slot.
enum Ruling {
    /// It takes away no ready slot that counts.
    Free,
    Refused,
    /// A drain's deadline has passed, which overrides the budget.
    Forced,
    /// It takes away a ready slot, and at least this many must remain.
    MustLeave(u32),
}

impl Ruling {
    fn free_if(condition: bool) -> Self {
        if condition { Self::Free } else { Self::Refused }
    }
}

impl<'a> Budget<'a> {
    /// The budget of a step with `changes` changes. `spec` is the job's newest.
    pub(super) fn new(state: &State, job: &'a Job, spec: &'a JobSpec, changes: usize) -> Self {
        let policy = state.update_policy(job, spec);
        Self { job, spec, policy, desired: state.desired_count(job), changes, ready: None }
    }

    /// Returns whether the action is allowed, and accounts for it.
    pub(super) fn take(&mut self, state: &State, heads: SlotHeads<'_>, action: SlotAction) -> bool {
        match self.ruling(state, heads, action) {
            Ruling::Free => true,
            Ruling::Refused => false,
            Ruling::Forced => {
                // It may have taken a ready slot, so the next change counts again.
                self.ready = None;
                true
            }
            Ruling::MustLeave(minimum) => {
                let ready = self.ready.unwrap_or_else(|| self.count_ready(state));
                let has_spare = ready > minimum as usize;
                self.ready = Some(if has_spare { ready - 1 } else { ready });
                has_spare
            }
        }
    }

    fn ruling(&self, state: &State, heads: SlotHeads<'_>, action: SlotAction) -> Ruling {
        let is_ready = |task: &Task| state.is_available(task, self.policy.checks);
        let primary_is_ready = is_ready(heads.primary);
        let surge_is_ready = heads.surge.is_some_and(is_ready);
        let displaced_is_ready = heads.displaced.is_some_and(is_ready);
        let has_returned = heads.displaced.is_some_and(|displaced| !state.is_lost(displaced));
        let is_global = self.spec.kind.is_global();
        let missed_drain_deadline =
            !is_global && state.node_of(heads.primary).is_some_and(|node| node.drain_expired());
        match action {
            SlotAction::Unspecified => Ruling::Refused,
            SlotAction::Evict | SlotAction::Promote if missed_drain_deadline => Ruling::Forced,
            SlotAction::Evict => Ruling::Refused,

            // These may stop a ready task only if the slot keeps another.
            SlotAction::Refill => Ruling::free_if(!primary_is_ready),
            SlotAction::Promote => Ruling::free_if(surge_is_ready || !primary_is_ready),
            SlotAction::Surge | SlotAction::Cancel => Ruling::free_if(primary_is_ready || !surge_is_ready),
            SlotAction::Release => Ruling::free_if(primary_is_ready || !displaced_is_ready),

            // These need their cause to hold still.
            // `Displace` stops an earlier displaced task, which may be all that serves once its node is back.
            SlotAction::Displace if has_returned && state.has(Feature::LateReturns) => Ruling::Refused,
            SlotAction::Displace => Ruling::free_if(heads.primary.is_live() && state.is_lost(heads.primary)),
            SlotAction::Adopt => Ruling::free_if(has_returned && !primary_is_ready),
            SlotAction::ConfirmStable => Ruling::free_if(primary_is_ready),

            // These stop the whole slot, except that `Replace` keeps a displaced task.
            SlotAction::Replace if !primary_is_ready && !surge_is_ready => Ruling::Free,
            SlotAction::Close if !primary_is_ready && !surge_is_ready && !displaced_is_ready => Ruling::Free,
            SlotAction::Close if is_global => {
                let node = state.node(NodeId(heads.primary.slot.0));
                Ruling::free_if(node.is_none_or(|node| !state.hosts(self.job, node)))
            }
            SlotAction::Close => Ruling::MustLeave(self.desired),
            SlotAction::Replace => {
                // A single instance must stop first, whatever the policy says.
                let starts_first = self.policy.start_first && state.fencing_delay(heads.primary).is_none();
                let may_be_unavailable = if starts_first { 0 } else { self.policy.budget(self.desired) };
                Ruling::MustLeave(self.desired.saturating_sub(may_be_unavailable))
            }
        }
    }

    /// The ready slots, counted no further than the step could need. Those that a global job is leaving do not count.
    fn count_ready(&self, state: &State) -> usize {
        let enough = self.desired as usize + self.changes;
        let is_global = self.spec.kind.is_global();
        let stays =
            |task: &Task| !is_global || state.node_of(task).is_some_and(|node| state.hosts(self.job, node));
        state
            .count_slots(self.job, enough, |task| state.is_available(task, self.policy.checks) && stays(task))
    }
}
