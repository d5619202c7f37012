//! Keeps the records of this module in step with their jobs.

use quorate_model::{Job, JobId, JobStatus};

use super::{
    indexes,
    records::{key, pair_key},
};
use crate::{
    ErrorKind, Rejection, State,
    apply::{Transaction, job},
    notification,
    pb::{BatchDeadline, BatchRun, BatchRunLink, BatchTemplate},
};

/// Follows the creation of a job, a new version or a new status.
pub(crate) fn sync(state: &mut State, old: Option<&Job>, job: &Job) {
    let Some(spec) = job.spec().filter(|spec| spec.kind.is_batch()) else { return };
    let id = job.id.0;
    let now = state.now().as_millis();
    let activated = job.status.wants_tasks() && old.is_none_or(|old| !old.status.wants_tasks());
    let restarted = old.is_some_and(|old| old.same_since != job.same_since);
    if restarted {
        indexes::clear(state, job.id);
    }
    let template = || state.template(job.id);
    if spec.is_template() && (activated || template().is_none() || old.and_then(timing) != timing(job)) {
        let known = template().cloned().unwrap_or_default();
        state.put_unwatched(BatchTemplate { job: id, cursor_ms: known.cursor_ms.max(now), ..known });
    }
    let failed = job.status == JobStatus::Failed && old.is_some_and(|old| old.status.wants_tasks());
    match (spec.deadline(), state.batch_record::<BatchDeadline>(job.id).copied()) {
        (None, None) => {}
        (None, Some(_)) => state.delete_unwatched::<BatchDeadline>(&key(id)),
        (Some(_), Some(clock)) if failed => {
            let exceeded = state.deadline_of(job).is_some_and(|at| at <= state.now());
            state.put_unwatched(BatchDeadline { exceeded, ..clock });
        }
        (Some(_), Some(_)) if !activated && !restarted => {}
        (Some(_), _) => state.put_unwatched(BatchDeadline { job: id, started_ms: now, exceeded: false }),
    }
    // After the deadline's record, which says why a run has failed.
    notification::note_run(state, job);
}

/// What determines a job's ticks. After a change, only future ticks run.
fn timing(job: &Job) -> Option<(&[String], &str)> {
    let periodic = job.spec()?.job_options.periodic.as_ref()?;
    Some((periodic.cron.as_slice(), periodic.time_zone.as_str()))
}

/// Refuses to replace the spec of a run.
pub(crate) fn refuse_run(state: &State, job: &Job) -> Result<(), Rejection> {
    let Some(template) = state.run(job.id).and_then(|run| state.job(JobId(run.template))) else {
        return Ok(());
    };
    let message =
        format!("job {} is a run of {}: edit that job, or use another name", job.key(), template.name);
    Err(Rejection::new(ErrorKind::WrongState, message))
}

/// Stops the active runs of a template, or purges all its runs.
pub(crate) fn end_runs(tx: &mut Transaction<'_>, template: JobId, purge: bool) {
    if !tx.state.has_runs(template) {
        return;
    }
    let runs = tx.state.runs_of(template).filter(|run| purge || run.status.wants_tasks());
    for run in runs.cloned().collect::<Vec<_>>() {
        // The run exists and no etag is expected, so this is never rejected.
        let _receipt = job::delete(tx, (&run.namespace, &run.name), purge, None);
    }
}

/// Deletes all records of a job.
pub(crate) fn forget(state: &mut State, job: &Job) {
    if job.spec().is_some_and(|spec| !spec.kind.is_batch()) {
        return;
    }
    if let Some(template) = state.run(job.id).map(|run| run.template) {
        state.delete_unwatched::<BatchRunLink>(&pair_key(template, job.id.0));
        if let Some(known) = state.template(JobId(template)).cloned() {
            state.put_unwatched(BatchTemplate { retained: known.retained.saturating_sub(1), ..known });
        }
    }
    let key = key(job.id.0);
    state.delete_unwatched::<BatchRun>(&key);
    state.delete_unwatched::<BatchTemplate>(&key);
    state.delete_unwatched::<BatchDeadline>(&key);
    notification::forget_runs(state, job.id);
    indexes::clear(state, job.id);
}
