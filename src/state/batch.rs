//! Periodic and parameterized jobs, and the deadlines and indexes of batches.
//!
//! Nothing here parses a cron line or looks up a time zone: the leader computes ticks, and `apply` advances a cursor.

mod commands;
mod indexes;
mod launch;
mod lifecycle;
mod records;
mod stuck;

pub(crate) use indexes::count_success;
pub(crate) use launch::note_author;
pub(crate) use lifecycle::{end_runs, forget, refuse_run, sync};

use crate::{
    Command, ErrorKind, Receipt, Rejection,
    apply::Transaction,
    pb::{self, batch_operation::Action},
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<pb::BatchTemplate>(),
    Kind::of::<pb::BatchRun>(),
    Kind::of::<pb::BatchRunLink>(),
    Kind::of::<pb::BatchDeadline>(),
    Kind::of::<pb::BatchIndexes>(),
];

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        pb::BatchOperation { action: Some(action) }.into()
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &pb::BatchOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Dispatch(dispatch)) => commands::dispatch(tx, dispatch),
        Some(Action::Pause(pause)) => commands::pause(tx, pause),
        Some(Action::Tick(tick)) => commands::tick(tx, tick),
        None => Err(Rejection::new(ErrorKind::Invalid, "unknown batch operation")),
    }
}

/// One line for log listings.
pub(crate) fn summary(operation: &pb::BatchOperation) -> String {
    match &operation.action {
        Some(Action::Dispatch(op)) => format!("dispatch job {}/{}", op.namespace, op.job),
        Some(Action::Pause(op)) => {
            format!("{} job {}/{}", if op.paused { "pause" } else { "resume" }, op.namespace, op.job)
        }
        Some(Action::Tick(op)) => format!("advance the schedule of job #{}", op.job),
        None => "unknown batch operation".to_owned(),
    }
}
