//! Who has promised to survive the loss of a machine, and which promises the leader has found broken (ADR 0065).

pub mod fences;

use quorate_model::{Job, JobSpec};

use crate::{
    Receipt, Resource, State,
    apply::Transaction,
    pb::{BrokenPromise, PromiseChanges},
};

impl Resource for BrokenPromise {
    const KIND: u32 = 121;

    fn key(&self) -> String {
        key(&self.namespace, &self.subject)
    }
}

fn key(namespace: &str, subject: &str) -> String {
    format!("{namespace}/{subject}")
}

fn stack_subject(stack: &str) -> String {
    format!("stack {stack}")
}

/// What makes the promise of a job: its stack, or else the job itself.
#[must_use]
pub fn subject(spec: &JobSpec) -> String {
    match spec.job_options.stack.as_str() {
        "" => format!("job {}", spec.name),
        stack => stack_subject(stack),
    }
}

/// Whether a job makes the promise and is meant to run.
#[must_use]
pub fn is_made_by(job: &Job) -> bool {
    job.status.wants_tasks() && job.spec().is_some_and(|spec| spec.survives_node_loss())
}

/// The record of a promise that does not hold.
#[must_use]
pub fn broken<'a>(state: &'a State, namespace: &str, subject: &str) -> Option<&'a BrokenPromise> {
    state.get(&key(namespace, subject))
}

/// The same for a stack, by name.
#[must_use]
pub fn broken_by_stack<'a>(state: &'a State, namespace: &str, stack: &str) -> Option<&'a BrokenPromise> {
    broken(state, namespace, &stack_subject(stack))
}

/// A stack that is deployed again must not inherit the record.
pub(crate) fn forget_stack(state: &mut State, namespace: &str, stack: &str) {
    state.delete_unwatched::<BrokenPromise>(&key(namespace, &stack_subject(stack)));
}

pub(crate) fn record(tx: &mut Transaction<'_>, changes: &PromiseChanges) -> Receipt {
    for promise in &changes.broken {
        tx.put(promise.clone());
    }
    for promise in &changes.ended {
        tx.delete::<BrokenPromise>(&promise.key());
    }
    Receipt::Done
}
