//! Templates and runs as clients see them.

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, JobStatus, batch::Schedule};
use quorate_state::State;

use super::job_status;
use crate::{common::timestamp, generated::api as pb};

/// The maximum number of failed indexes that a reason names.
const NAMED_INDEXES: usize = 10;

/// The schedule and counters of a periodic or parameterized job.
#[must_use]
pub fn template_status(state: &State, job: &Job) -> Option<pb::TemplateStatus> {
    let spec = job.spec().filter(|spec| spec.is_template())?;
    let known = state.template(job.id)?;
    let schedule = Schedule::of(spec);
    let running = schedule.as_ref().ok().filter(|_| job.status.wants_tasks() && !known.paused);
    let next = running.and_then(|schedule| schedule.ticks(Timestamp::from_millis(known.cursor_ms)).next());
    Some(pb::TemplateStatus {
        paused: known.paused && spec.job_options.periodic.is_some(),
        next_time: next.map(timestamp),
        started: known.started,
        skipped: known.skipped,
        last_skip_time: (known.skipped > 0).then(|| timestamp(Timestamp::from_millis(known.last_skip_ms))),
        last_skip_reason: known.last_skip_reason.clone(),
        error: schedule.err().map(|error| error.invalid.to_string()).unwrap_or_default(),
    })
}

/// A job as a run; `None` if it is not one.
#[must_use]
pub fn run(state: &State, job: &Job) -> Option<pb::Run> {
    let run = state.run(job.id)?;
    Some(pb::Run {
        namespace: job.namespace.to_string(),
        name: job.name.to_string(),
        number: run.number,
        status: job_status(job.status).into(),
        scheduled: run.scheduled,
        time: Some(timestamp(Timestamp::from_millis(run.time_ms))),
        create_time: Some(timestamp(job.created_at)),
        end_time: (!job.status.wants_tasks()).then(|| timestamp(job.changed_at)),
        parameters: run.parameters.clone(),
        payload_bytes: run.payload.as_ref().map_or(0, |payload| payload.len() as u32),
        succeeded: job.succeeded,
        failed: job.failed,
        failure_reason: failure_reason(state, job).unwrap_or_default(),
    })
}

/// Adds the fields that only batches have.
pub(super) fn with_batch(state: &State, job: &Job, mut shown: pb::Job) -> pb::Job {
    if job.spec().is_some_and(|spec| spec.kind.is_batch()) {
        let template = state.run(job.id).and_then(|run| state.job(JobId(run.template)));
        shown.run_of = template.map(|template| template.name.to_string()).unwrap_or_default();
        shown.template = template_status(state, job).map(Box::new);
        shown.failure_reason = failure_reason(state, job).unwrap_or_default();
    }
    shown
}

fn failure_reason(state: &State, job: &Job) -> Option<String> {
    let spec = job.spec().filter(|_| job.status == JobStatus::Failed)?;
    if state.exceeded_deadline(job.id) {
        return Some(format!("deadline of {} exceeded", spec.job_options.deadline));
    }
    let count = spec.job_options.indexed.then(|| spec.batch_slots())?;
    let named: Vec<_> =
        state.open_indexes(job.id, count).take(NAMED_INDEXES).map(|one| one.0.to_string()).collect();
    let more = (count.saturating_sub(job.succeeded) as usize).saturating_sub(named.len());
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    Some(format!("failed indexes: {}{more}", named.join(", ")))
}
