//! The passes of a move: some while the tasks run, until one is short, and a last one while they are stopped.

use std::time::Duration;

use quorate_state::{
    State,
    pb::TransferStepKind as Step,
    volume::{VolumeTransfer, VolumeTransferPhase, transfers},
};
use quorate_wire::{
    agent::{MirrorMode, MirrorOrder},
    status::ApiError,
};

use super::Next;
use crate::volumes::{
    Moment,
    mirror::{Mirror, engine_names},
    orders::{Proposal, Work},
    standby::update::{Occasion, Update},
    steps::{self, Attempts},
};

/// After a pass that took no longer, the last one will be about as short.
const SHORT_PASS: Duration = Duration::from_secs(2);
/// A volume that is written as fast as it is copied never gets there. The last pass has no limit on its rate.
const MAX_PASSES: u32 = 4;

/// The part that a mirror has in a move.
#[derive(Debug, Clone)]
pub struct Pass {
    /// The move, as it was when the pass began.
    pub transfer: VolumeTransfer,
    /// Whether the new node has yet to fetch what the tasks need.
    pub is_first: bool,
}

impl Pass {
    /// Whether the tasks are stopped for it. It then waits neither for a permit nor for a silent node.
    #[must_use]
    pub fn is_last(&self) -> bool {
        self.transfer.phase() == VolumeTransferPhase::Finishing
    }

    /// Whether the move still needs it.
    #[must_use]
    pub fn is_wanted(&self, view: &State, at: Moment) -> bool {
        steps::in_same_phase(view, &self.transfer).is_some()
            && (!self.is_last() || super::next(view, &self.transfer, at) == Next::Finish)
    }

    fn mirror(self, view: &State) -> Result<Mirror, ApiError> {
        let transfer = &self.transfer;
        let VolumeTransfer { namespace, source_node, node, .. } = transfer;
        let mirror = if let Some(set) = super::borrowed(view, transfer) {
            // The copy stays consistent, and so can be promoted if the source is lost during the move.
            Update::mirror(view, namespace, &transfers::group(view, transfer), &set, Occasion::Handover)
        } else {
            let mode = if self.is_last() { MirrorMode::Stopped } else { MirrorMode::Live };
            let volumes = engine_names(view, namespace, transfer.names())?;
            let copies = engine_names(view, namespace, transfer.volumes.iter().map(|one| one.copy.as_str()))?;
            let settings = MirrorOrder { mode: mode.into(), ..MirrorOrder::default() };
            Mirror::new([(source_node, volumes), (node, copies)], &settings)
        };
        let limit_rate = if self.is_last() { 0 } else { transfer.limit_rate };
        Ok(Mirror { limit_rate, pass: Some(self), ..mirror })
    }
}

/// What a leader remembers of a move.
#[derive(Debug, Default)]
pub(in crate::volumes) struct Passes {
    /// Those since the tasks were last stopped.
    count: u32,
    attempts: Attempts,
}

impl Passes {
    pub(in crate::volumes) fn next(&mut self, view: &State, transfer: &VolumeTransfer, at: Moment) -> Work {
        let next = match super::next(view, transfer, at) {
            Next::Copy if self.count > 0 => match super::when_copied(view, transfer) {
                // The tasks stop only right after a pass that has caught up.
                Next::Step(Step::Freeze, _) => Next::Copy,
                other => other,
            },
            other => other,
        };
        if let Some(proposal) = proposal(transfer, next) {
            return Work::Propose(proposal);
        }
        let pass = Pass { transfer: transfer.clone(), is_first: self.count == 0 };
        match pass.clone().mirror(view) {
            Ok(mirror) => Work::Mirror(Box::new(mirror)),
            Err(error) => Work::Propose(self.conclude(view, at, &pass, Err(error))),
        }
    }

    /// `result` has the time that the pass took.
    pub(in crate::volumes) fn conclude(
        &mut self,
        view: &State,
        at: Moment,
        pass: &Pass,
        result: Result<Duration, ApiError>,
    ) -> Proposal {
        let transfer = &pass.transfer;
        let next = match result {
            result if pass.is_last() => {
                self.count = 0;
                let switch = |_| Next::Step(Step::Switch, String::new());
                result.map_or_else(|error| super::give_way(transfer, error.message), switch)
            }
            Err(error) => return self.attempts.failed(view, transfer, &error),
            Ok(took) => {
                *self = Self { count: self.count + 1, attempts: Attempts::default() };
                let has_caught_up = took <= SHORT_PASS || self.count >= MAX_PASSES;
                let is_unhindered = |now: &&VolumeTransfer| super::next(view, now, at) == Next::Copy;
                let now = steps::in_same_phase(view, transfer).filter(is_unhindered);
                now.filter(|_| has_caught_up).map_or(Next::Copy, |now| super::when_copied(view, now))
            }
        };
        proposal(transfer, next).unwrap_or_default()
    }
}

/// `None` if a pass is next.
fn proposal(transfer: &VolumeTransfer, next: Next) -> Option<Proposal> {
    match next {
        Next::Copy | Next::Finish => None,
        Next::Step(kind, reason) => Some(steps::step(transfer, kind, &reason).into()),
        Next::Wait(reason) => Some(steps::wait(transfer, &reason)),
    }
}
