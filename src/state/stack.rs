//! Stacks: the index of their jobs, their revisions, and the command that changes one in a single step.

mod apply;
mod contents;
mod fingerprints;
mod health;
mod history;
mod index;
mod repin;
pub mod succession;
#[cfg(test)]
mod tests;
mod transfers;

pub(crate) use self::contents::changed_jobs;
pub(crate) use self::history::{adopt, adopt_all};
pub(crate) use self::repin::record_pin;
pub use self::{
    apply::{STALE_BASIS, basis, write_of},
    contents::{decode_spec, is_recorded, route_secrets, snapshot, versions},
    health::{has_been_healthy, has_exited, is_held_by_user, was_healthy},
    history::{MAX_REVISIONS, rollback_target},
    transfers::{awaited_restore, transfers_started_at},
};
pub use crate::network::handover::handovers;
use crate::{
    Command, ErrorKind, Receipt, Rejection,
    apply::Transaction,
    network::handover,
    pb::{BrokenPromise, StackOperation, StackRevision, Succession, stack_operation::Action},
    resource::Kind,
    rollout::{dependencies, find_job},
};

pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<StackRevision>(), Kind::of::<BrokenPromise>(), Kind::of::<Succession>()];

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        StackOperation { action: Some(action) }.into()
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &StackOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Apply(change)) => apply::all_or_none(tx, change),
        Some(Action::HandOver(given)) => handover::apply(tx, given),
        Some(Action::SkipDependencies(skip)) => {
            let job = find_job(tx.state, &skip.namespace, &skip.job)?;
            let has_changed = dependencies::skip(tx.state, &job, &skip.dependencies);
            Ok(crate::apply::job::receipt(&job, false, !has_changed))
        }
        Some(Action::StartTransfers(start)) => transfers::start(tx, start),
        Some(Action::RecordPromises(changes)) => Ok(crate::promise::record(tx, changes)),
        Some(Action::PlanSuccession(record)) => succession::replace(tx, record),
        Some(Action::AdvanceSuccession(step)) => succession::advance(tx, step),
        None => Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
}

/// One line for log listings.
pub(crate) fn summary(operation: &StackOperation) -> String {
    match &operation.action {
        Some(Action::Apply(change)) => {
            let verb = if change.restores == 0 { "apply" } else { "roll back" };
            format!("{verb} stack {}/{} (writes: {})", change.namespace, change.stack, change.writes.len())
        }
        Some(Action::HandOver(given)) => format!("release ports and routes of job #{}", given.job),
        Some(Action::SkipDependencies(skip)) => {
            format!("start job {}/{} without its dependencies", skip.namespace, skip.job)
        }
        Some(Action::StartTransfers(start)) => {
            let verb = if start.restores.is_empty() { "back up" } else { "restore" };
            format!("{verb} stack {}/{}", start.namespace, start.stack)
        }
        Some(Action::RecordPromises(changes)) => {
            format!("record promises (broken: {}, ended: {})", changes.broken.len(), changes.ended.len())
        }
        Some(Action::PlanSuccession(record)) => {
            format!("plan the succession of job {}/{}", record.namespace, record.job)
        }
        Some(Action::AdvanceSuccession(step)) => {
            format!("advance the succession of job {}/{}", step.namespace, step.job)
        }
        None => String::new(),
    }
}
