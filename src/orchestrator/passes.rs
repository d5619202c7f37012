//! Incremental reconciler passes.
//!
//! The leader runs a pass after every change. Each covers only the jobs touched since the last one, so the cost of
//! a write does not grow with the number of jobs.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::NodeId;
use quorate_state::State;

use crate::{Outcome, Tick, registry};

/// The interval between full passes.
const FULL_PASS_INTERVAL: Duration = Duration::from_secs(5);

/// The passes of one leader in one term.
#[derive(Debug, Default)]
pub struct Passes {
    last: Option<Last>,
}

#[derive(Debug)]
struct Last {
    view: State,
    /// The earliest wakeup requested so far.
    wake_at: Option<Timestamp>,
    all_at: Timestamp,
}

impl Passes {
    /// Runs all reconcilers in order. See [`Tick`] for `now` and `overdue`.
    ///
    /// Propose every command before the next pass. If any is skipped or rejected, call [`Passes::reset`].
    pub fn pass(&mut self, view: &State, now: Timestamp, overdue: &[NodeId]) -> Outcome {
        let moment = now.max(view.now());
        let last =
            self.last.take().filter(|last| last.wake_at.is_none_or(|at| moment < at) && moment < last.all_at);
        let touched = last.as_ref().and_then(|last| view.touched_since(&last.view));
        let tick = Tick { now, overdue, jobs: touched.as_ref() };
        let mut all = Outcome::default();
        for reconciler in registry() {
            let mut one = reconciler.reconcile(view, &tick);
            all.commands.append(&mut one.commands);
            one.wake_at.into_iter().for_each(|at| all.wake(at));
        }
        let mut all_at = moment.saturating_add(FULL_PASS_INTERVAL);
        if let Some(last) = last.filter(|_| touched.is_some()) {
            last.wake_at.into_iter().for_each(|at| all.wake(at));
            all_at = last.all_at;
        }
        self.last = Some(Last { view: view.clone(), wake_at: all.wake_at, all_at });
        all
    }

    /// Makes the next pass cover every job.
    pub fn reset(&mut self) {
        self.last = None;
    }
}
