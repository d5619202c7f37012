//! The leader's duty: opens and resolves alerts, and sends them to the webhooks.
//!
//! Both halves run beside the controller and share nothing with it, so a slow webhook delays no deployment.

mod delivery;
mod detection;

use quorate_base::{TaskGroup, TaskKind};
use quorate_model::Term;
use quorate_state::{Command, pb::notification_operation::Action};

use crate::{
    agents::dispatcher::Dispatcher,
    core::{Core, proposer::WriteError},
};

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, dispatcher: &Dispatcher, term: Term, group: &TaskGroup) {
    group.spawn(TaskKind::best_effort("alerts"), detection::run(core.clone(), dispatcher.clone(), term));
    group.spawn(TaskKind::best_effort("webhooks"), delivery::run(core.clone(), term));
}

async fn submit(core: &Core, term: Term, action: Action) -> Result<(), WriteError> {
    core.proposer.submit_fenced(super::actor(&core.name), term, Command::from(action)).await.map(drop)
}
