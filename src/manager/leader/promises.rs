//! The leader's duty: records which promises of `survive: node-loss` do not hold.

use std::{convert::Infallible, time::Duration};

use quorate_model::Term;
use quorate_orchestrator::promises::watch::{self, Watch};
use quorate_state::pb::{PromiseChanges, stack_operation::Action};
use tracing::warn;

use crate::core::Core;

/// The shortest pause between two passes.
const INTERVAL: Duration = Duration::from_secs(5);
/// The simulations take at most one part in this many of a processor.
const SHARE: u32 = 25;

pub(super) async fn run(core: Core, term: Term) -> Result<(), Infallible> {
    let mut applied = core.node.applied();
    let mut seen = Watch::default();
    let mut pause = INTERVAL;
    loop {
        core.clock.sleep(pause).await;
        if !watch::has_work(&core.node.view()) {
            seen = Watch::default();
            pause = INTERVAL;
            let _stopping = applied.changed().await;
            continue;
        }
        let view = core.node.view();
        let inputs = core.survival_inputs(&view);
        let began = core.clock.monotonic();
        let judged = core.plans.compute(&view, None, move |view| watch::reports(view, &inputs)).await;
        pause = INTERVAL.max(core.clock.monotonic().since(began) * SHARE);
        let Ok(reports) = judged else { continue };
        let changes = seen.changes(&view, &reports, began);
        if changes == PromiseChanges::default() {
            continue;
        }
        let command = Action::RecordPromises(changes).into();
        if let Err(error) = core.proposer.submit_fenced(super::actor(&core.name), term, command).await {
            warn!(%error, "cannot record which promises hold; retrying");
        }
    }
}
