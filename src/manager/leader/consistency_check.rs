//! Periodic consistency checks: a log entry makes every manager compute a digest of its state.

use std::time::Duration;

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::Term;
use quorate_state::Command;
use tracing::debug;

use crate::{
    core::{Core, proposer::WriteError},
    leader::actor,
};

/// Divides the first interval of a term, so that checks still run when terms are short.
const SOONER: u32 = 10;
/// Computing digests may use at most 1/`SHARE` of a core, whatever the size of the state.
const SHARE: u32 = 200;

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, every: Duration, group: &TaskGroup) {
    group.spawn(TaskKind::critical("consistency check"), run(core.clone(), term, every));
}

async fn run(core: Core, term: Term, every: Duration) -> Result<(), WriteError> {
    let mut pause = every / SOONER;
    loop {
        core.clock.sleep(pause).await;
        match core.proposer.submit_fenced(actor(&core.name), term, Command::MarkState).await {
            Err(error @ WriteError::Stopped) => return Err(error),
            Err(error) => debug!(%error, "consistency check postponed"),
            Ok(_) => {}
        }
        let took = core.node.state_check().digests.last().map_or(Duration::ZERO, |last| last.took);
        pause = every.max(took.saturating_mul(SHARE));
    }
}
