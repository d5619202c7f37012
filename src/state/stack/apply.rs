//! Applies the writes of a stack together. Each is an ordinary command, with that command's checks.

use std::sync::Arc;

use quorate_model::{JobSpec, Name, Revision};

use super::history;
use crate::{
    Command, ErrorKind, Operation, Receipt, Rejection, Resource as _, State,
    access::audit_log,
    apply::{Transaction, job},
    feature::Feature,
    pb::{
        AuditContext, SecretRecord, StackApply, StackBasis, StackRevision, StackScale, StackWrite,
        stack_write::Command as Write,
    },
};

/// The rejection of writes whose stack has changed since they were planned. It is not cached, so the leader can plan again
/// under the same request ID.
pub const STALE_BASIS: Rejection = Rejection::Gone { what: "the planned state of stack", id: 0 };

/// The basis of writes that are planned on `view`, and have read the secrets and configs with these keys.
#[must_use]
pub fn basis(view: &State, namespace: &Name, stack: &str, data_keys: Vec<String>) -> StackBasis {
    let services = u32::try_from(view.stack_services(namespace, stack).count()).unwrap_or(u32::MAX);
    StackBasis { seen: view.applied().index.0, services, data_keys }
}

/// A command as one write of a stack in its namespace. `None` for the commands of controllers and agents.
#[must_use]
pub fn write_of(command: &Command, audit: Option<AuditContext>) -> Option<StackWrite> {
    let (write, expect) = match command {
        Command::ApplyJob { spec, expect } => (Write::ApplyJob((&**spec).into()), *expect),
        Command::DeleteJob { name, purge: false, expect, .. } => (Write::StopJob(name.to_string()), *expect),
        Command::DeleteJob { name, purge: true, expect, .. } => (Write::PurgeJob(name.to_string()), *expect),
        Command::ScaleJob { name, replicas, expect, .. } => {
            (Write::ScaleJob(StackScale { job: name.to_string(), replicas: *replicas }), *expect)
        }
        Command::Operation(operation) => (Write::Operation(operation.encode().into()), None),
        _ => return None,
    };
    Some(StackWrite { command: Some(write), expect: expect.map(|revision| revision.0), audit })
}

/// The receipt has the number of the stack's revision as its version, and that of the restored one as its key.
pub(super) fn all_or_none(tx: &mut Transaction<'_>, change: &StackApply) -> Result<Receipt, Rejection> {
    let namespace = parse_name("namespace", &change.namespace)?;
    if let Some(origin) = &change.origin {
        crate::source::check_origin(tx.state, &change.namespace, &change.stack, origin)?;
    }
    if change.basis.as_ref().is_some_and(|basis| is_stale(tx.state, &namespace, &change.stack, basis)) {
        return Err(STALE_BASIS);
    }
    // Any write may be rejected.
    let before = tx.atomically(|draft| -> Result<State, Rejection> {
        history::adopt(draft, &namespace, &change.stack);
        let before = draft.state.clone();
        for write in &change.writes {
            let receipt = run(draft, &namespace, write)?;
            if let Receipt::Job { id, .. } = &receipt {
                crate::stack_intent::yield_to_edit(draft, *id);
            }
            if let Some(context) = &write.audit {
                audit_log::record_outcome(draft, context, None, &Ok(receipt));
            }
        }
        history::record(draft, &before, &namespace, change);
        Ok(before)
    })?;
    let number = tx.state.stack_revision(&namespace, &change.stack).map_or(0, |newest| newest.number);
    crate::source::stacks::record_change(tx, &before, change, number);
    Ok(Receipt::Resource { key: change.restores.to_string(), version: number.into(), unchanged: false })
}

fn is_stale(state: &State, namespace: &Name, stack: &str, basis: &StackBasis) -> bool {
    let services = || state.stack_services(namespace, stack);
    let mut data = basis.data_keys.iter().filter_map(|key| state.stored(SecretRecord::KIND, key));
    // One that changes only the files edits no job.
    let has_new_revision = || {
        let newest = state.stack_revision(namespace, stack).map(StackRevision::key);
        let stored = newest.and_then(|key| state.stored(StackRevision::KIND, &key));
        stored.is_some_and(|stored| stored.changed.0 > basis.seen)
    };
    services().count() != basis.services as usize
        || services().any(|job| job.edited.0 > basis.seen)
        || state
            .running_intents_of(namespace.as_str(), stack)
            .any(|intent| intent.recorded_revision > basis.seen)
        || data.any(|record| record.changed.0 > basis.seen)
        || (state.has(Feature::SelectiveDeploys) && has_new_revision())
}

fn run(tx: &mut Transaction<'_>, namespace: &Name, write: &StackWrite) -> Result<Receipt, Rejection> {
    let expect = write.expect.map(Revision);
    let malformed = || Rejection::new(ErrorKind::Invalid, "a write of the stack is malformed");
    let command = write.command.as_ref().ok_or_else(malformed)?;
    match command {
        Write::ApplyJob(sent) => {
            let spec = JobSpec::try_from(sent.clone()).map_err(Rejection::JobInvalid)?;
            job::apply_job(tx, &Arc::new(spec), expect)
        }
        Write::StopJob(name) | Write::PurgeJob(name) => {
            let purge = matches!(command, Write::PurgeJob(_));
            job::delete(tx, (namespace, &parse_name("job", name)?), purge, expect)
        }
        Write::ScaleJob(StackScale { job, replicas }) => {
            job::scale(tx, (namespace, &parse_name("job", job)?), *replicas, expect)
        }
        Write::Operation(bytes) => Operation::decode(bytes).map_err(|_| malformed())?.apply(tx),
    }
}

fn parse_name(field: &str, text: &str) -> Result<Name, Rejection> {
    Name::parse(field, text).map_err(|invalid| Rejection::Invalid(invalid.into()))
}
