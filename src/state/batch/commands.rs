//! Dispatching, pausing and ticks.

use std::sync::Arc;

use quorate_base::Timestamp;
use quorate_model::{Job, JobId, Name, task::cut};

use super::{
    launch::{launch, wrong_state},
    stuck::stop_obsolete_runs,
};
use crate::{
    ErrorKind, Receipt, Rejection, State,
    apply::{Transaction, job},
    notification,
    pb::{BatchDispatch, BatchPause, BatchRun, BatchTemplate, BatchTick},
};

const MAX_REASON_BYTES: usize = 512;

fn find(state: &State, namespace: &str, name: &str) -> Result<Arc<Job>, Rejection> {
    let parse = |path, text| Name::parse(path, text).map_err(|invalid| Rejection::Invalid(invalid.into()));
    let job = job::find(state, &parse("namespace", namespace)?, &parse("name", name)?)?;
    job::refuse_purging(&job)?;
    Ok(job)
}

pub(super) fn dispatch(tx: &mut Transaction<'_>, dispatch: &BatchDispatch) -> Result<Receipt, Rejection> {
    let job = find(tx.state, &dispatch.namespace, &dispatch.job)?;
    let input = BatchRun {
        time_ms: dispatch.time_ms,
        parameters: dispatch.parameters.clone(),
        // A slice would keep the whole log entry in memory.
        payload: Some(dispatch.payload.to_vec().into()),
        ..BatchRun::default()
    };
    launch(tx, &job, input, &dispatch.times)
}

pub(super) fn pause(tx: &mut Transaction<'_>, pause: &BatchPause) -> Result<Receipt, Rejection> {
    let job = find(tx.state, &pause.namespace, &pause.job)?;
    let periodic = job.spec().is_some_and(|spec| spec.job_options.periodic.is_some());
    let Some(known) = tx.state.template(job.id).filter(|_| periodic).cloned() else {
        return Err(wrong_state(
            &job,
            "has no schedule: to pause or resume an update, use quorate deployment",
        ));
    };
    if !pause.paused && !job.status.wants_tasks() {
        return Err(wrong_state(&job, "is stopped: submit it again first"));
    }
    let unchanged = known.paused == pause.paused;
    if !unchanged {
        let cursor_ms = known.cursor_ms.max(tx.state.now().as_millis());
        tx.put(BatchTemplate { paused: pause.paused, cursor_ms, ..known });
    }
    Ok(job::receipt(&job, false, unchanged))
}

/// Moves the cursor and starts the run in one step, so no leader can do one without the other.
pub(super) fn tick(tx: &mut Transaction<'_>, tick: &BatchTick) -> Result<Receipt, Rejection> {
    let id = JobId(tick.job);
    let time = Timestamp::from_millis(tick.time_ms);
    let is_from_before_rewind = tx.state.limit_planned(time) < time;
    let is_next = tick.time_ms > tick.cursor_ms
        && !is_from_before_rewind
        && tx.state.template(id).is_some_and(|known| !known.paused && known.cursor_ms == tick.cursor_ms);
    let job =
        tx.state.job(id).filter(|job| is_next && job.version.0 == tick.version && job.status.wants_tasks());
    let Some(job) = job.cloned() else {
        return Err(Rejection::new(ErrorKind::Conflict, "the schedule changed after this was planned"));
    };
    let skip_reason = if tick.skipped > 0 {
        Some(tick.skip_reason.clone())
    } else {
        let input = BatchRun { scheduled: true, time_ms: tick.time_ms, ..BatchRun::default() };
        let active: Vec<_> = tx.state.runs_of(id).filter(|run| run.status.wants_tasks()).cloned().collect();
        let launched = launch(tx, &job, input, &tick.times);
        // After the launch, because a run that forbids overlap must record which runs it waits for.
        stop_obsolete_runs(tx, &job);
        let refusal = launched.err().map(|rejection| rejection.to_string());
        notification::note_tick(tx.state, &job, &active, refusal.as_deref());
        refusal
    };
    let mut template = tx.state.template(id).cloned().unwrap_or_default();
    template.cursor_ms = tick.time_ms;
    if let Some(reason) = skip_reason {
        template.skipped = template.skipped.saturating_add(tick.skipped.max(1));
        template.last_skip_ms = tick.time_ms;
        template.last_skip_reason = cut(&reason, MAX_REASON_BYTES).to_owned();
    }
    tx.put(template);
    Ok(Receipt::Done)
}
