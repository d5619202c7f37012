//! The steps of a move, a backup or a restore, and how often its copies are attempted.

use std::time::Duration;

use quorate_state::{
    Resource as _, State,
    pb::{TransferStep, TransferStepKind, volume_operation::Action},
    volume::{VolumeTransfer, VolumeTransferPhase, transfers::clip},
};
use quorate_wire::status::{ApiError, Reason};

use super::orders::Proposal;

/// How often a transfer that waits looks at the state.
const POLL: Duration = Duration::from_millis(250);
/// The same for a move that has stopped its tasks.
const HURRIED_POLL: Duration = Duration::from_millis(50);
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);
const MAX_ATTEMPTS: u32 = 3;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

/// A step that holds only in the transfer's present phase.
#[must_use]
pub fn step(transfer: &VolumeTransfer, kind: TransferStepKind, message: &str) -> TransferStep {
    TransferStep {
        namespace: transfer.namespace.clone(),
        id: transfer.id.clone(),
        phase_revision: transfer.phase_revision,
        kind: kind.into(),
        message: clip(message),
        ..TransferStep::default()
    }
}

impl From<TransferStep> for Proposal {
    fn from(step: TransferStep) -> Self {
        Self { refusal_pause: REFUSAL_PAUSE, ..Self::of(Action::Step(step)) }
    }
}

/// Shows why a transfer waits, and waits a moment.
#[must_use]
pub fn wait(transfer: &VolumeTransfer, reason: &str) -> Proposal {
    let is_shown = transfer.message == clip(reason);
    let shown = if is_shown {
        Proposal::default()
    } else {
        step(transfer, TransferStepKind::Progress, reason).into()
    };
    let pause = if transfer.phase() == VolumeTransferPhase::Finishing { HURRIED_POLL } else { POLL };
    Proposal { pause, ..shown }
}

/// The transfer as it is now, unless it has left its phase.
#[must_use]
pub fn in_same_phase<'a>(view: &'a State, transfer: &VolumeTransfer) -> Option<&'a VolumeTransfer> {
    let now = view.get::<VolumeTransfer>(&transfer.key())?;
    (now.is_active() && now.phase_revision == transfer.phase_revision).then_some(now)
}

/// Counts the failures of a transfer's copies since the last success.
#[derive(Debug, Default)]
pub struct Attempts(u32);

impl Attempts {
    /// Pauses before the next attempt, or fails the transfer. A node that is away uses up none: see its own deadline.
    pub fn failed(&mut self, view: &State, transfer: &VolumeTransfer, error: &ApiError) -> Proposal {
        if in_same_phase(view, transfer).is_none() {
            return Proposal::default();
        }
        self.0 += u32::from(error.reason != Reason::AgentUnreachable);
        if self.0 >= MAX_ATTEMPTS || error.reason == Reason::TransferFailed {
            return step(transfer, TransferStepKind::Fail, &error.message).into();
        }
        Proposal { pause: ATTEMPT_PAUSE, ..wait(transfer, &format!("{}; retrying", error.message)) }
    }
}
