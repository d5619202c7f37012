//! The writes of a succession.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{
    Job, JobId,
    task::{MAX_REASON, cut},
};

use super::{is_void, key};
use crate::{
    ErrorKind, Receipt, Rejection, Resource as _, State,
    apply::{Transaction, job},
    network::{handover, service},
    pb::{
        NetworkClaim, RolloutOperation, RolloutRevert, Succession, SuccessionAction as Action,
        SuccessionStep, rollout_operation::Kind,
    },
    rollout::find_job,
    stack_intent::needs_stop,
};

/// Stores what an `up` has planned.
pub(crate) fn replace(tx: &mut Transaction<'_>, record: &Succession) -> Result<Receipt, Rejection> {
    find_job(tx.state, &record.namespace, &record.job)?;
    store(tx, record.clone());
    Ok(Receipt::Done)
}

/// Ends the succession of a job that is about to be forgotten.
pub(crate) fn forget(tx: &mut Transaction<'_>, job: &Job) {
    if let Some(record) = tx.state.succession(job) {
        let ended = ended(record);
        store(tx, ended);
    }
}

pub(crate) fn advance(tx: &mut Transaction<'_>, step: &SuccessionStep) -> Result<Receipt, Rejection> {
    let key = key(&step.namespace, &step.job);
    let Some(mut record) = tx.state.get::<Succession>(&key).cloned() else { return Ok(Receipt::Done) };
    if is_stale(tx.state, &record, step.seen) {
        return Err(Rejection::new(ErrorKind::Conflict, "the stack changed after this was planned"));
    }
    let job = find_job(tx.state, &record.namespace, &record.job)?;
    match step.action() {
        Action::Release => {
            record.claims.retain(|key, _| !step.names.contains(key));
            handover::give_up(tx, &job, &step.names.iter().cloned().collect());
        }
        Action::AddWaiters => {
            record.waiters.extend_from_slice(&step.names);
            record.waiters.sort_unstable();
            record.waiters.dedup();
        }
        Action::Stop => {
            delete(tx, &job, false)?;
            record.stopped = true;
        }
        Action::Restore => record = restore(tx, &job, record, &step.failure),
        Action::Complete => {
            if !record.successors.is_empty() {
                delete(tx, &job, true)?;
            }
            handover::give_up(tx, &job, &record.claims.keys().cloned().collect());
            record = ended(&record);
        }
        Action::Abandon => record = ended(&record),
        Action::Unspecified => return Err(Rejection::new(ErrorKind::Invalid, "the step has no action")),
    }
    store(tx, record);
    Ok(Receipt::Done)
}

fn ended(record: &Succession) -> Succession {
    Succession { namespace: record.namespace.clone(), job: record.job.clone(), ..Succession::default() }
}

fn jobs<'a>(
    state: &State,
    record: &Succession,
    names: impl IntoIterator<Item = &'a String>,
) -> Vec<Arc<Job>> {
    let names: BTreeSet<&String> = names.into_iter().collect();
    names.into_iter().filter_map(|name| state.job_in(record, name)).cloned().collect()
}

fn is_stale(state: &State, record: &Succession, seen: u64) -> bool {
    let names = record.claims.values().chain(&record.successors).chain([&record.job]);
    state.stored(Succession::KIND, &record.key()).is_some_and(|stored| stored.changed.0 > seen)
        || jobs(state, record, names).iter().any(|job| job.edited.0 > seen)
}

fn delete(tx: &mut Transaction<'_>, job: &Job, purge: bool) -> Result<Receipt, Rejection> {
    job::delete(tx, (&job.namespace, &job.name), purge, None)
}

/// Writes a record, and brings the jobs that it concerns or concerned into line with it.
fn store(tx: &mut Transaction<'_>, record: Succession) {
    let old = tx.state.get::<Succession>(&record.key()).cloned().unwrap_or_default();
    // The takers go first: a job that has left the stack still asks for the claims that it has released.
    let takers = jobs(tx.state, &record, old.claims.values());
    let own = jobs(tx.state, &record, [&record.job]);
    let concerned = jobs(tx.state, &record, old.waiters.iter().chain(&record.waiters).chain([&record.job]));
    if is_void(&record) {
        tx.delete::<Succession>(&record.key());
    } else {
        tx.put(record);
    }
    for job in takers.iter().chain(&own) {
        service::sync(tx, job);
    }
    // The leader reconciles only the jobs that have changed.
    let at = tx.edit.at;
    for job in concerned.iter().filter(|job| job.changed < at) {
        job::put_status(tx.state, at, job, job.status, tx.events);
    }
}

/// Puts the job back in the place of its waiters. If it can no longer be started, they keep trying instead.
fn restore(tx: &mut Transaction<'_>, job: &Job, record: Succession, failure: &str) -> Succession {
    let Ok(restored) = tx.atomically(|draft| try_restore(draft, job, record.clone())) else {
        return Succession { stopped: false, ..record };
    };
    let failure = cut(failure, MAX_REASON).to_owned();
    Succession { stopped: false, failure, failed_revision: tx.edit.at.0, ..restored }
}

fn try_restore(tx: &mut Transaction<'_>, job: &Job, mut record: Succession) -> Result<Succession, Rejection> {
    let wanted = job.spec().map(|spec| handover::forwarded(spec)).unwrap_or_default();
    for waiter in jobs(tx.state, &record, &record.waiters) {
        if needs_stop(&waiter) {
            delete(tx, &waiter, false)?;
        }
        let is_taken = |key: &&String| {
            tx.state.get::<NetworkClaim>(key).is_some_and(|claim| JobId(claim.job) == waiter.id)
        };
        let taken: BTreeSet<String> = wanted.iter().filter(is_taken).cloned().collect();
        handover::give_up(tx, &waiter, &taken);
        record.claims.extend(taken.into_iter().map(|key| (key, waiter.name.to_string())));
    }
    if record.stopped {
        let revert = RolloutRevert {
            namespace: record.namespace.clone(),
            job: record.job.clone(),
            version: job.version.0,
            expect: None,
        };
        crate::rollout::apply(tx, &RolloutOperation { kind: Some(Kind::Revert(revert)) })?;
    }
    // At once, or the waiters would get their claims back when the record is stored.
    let restored = find_job(tx.state, &record.namespace, &record.job)?;
    service::sync(tx, &restored);
    Ok(Succession { version: restored.version.0, ..record })
}
