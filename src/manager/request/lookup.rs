//! Finds the task that a request names: `t42`, `web[1]` or `shop/web[1]`.

use std::sync::Arc;

use quorate_model::{Invalid, Job, Name, Slot, SlotRole, Task, TaskId};
use quorate_state::State;
use quorate_wire::{
    api::namespace,
    status::{ApiError, Reason},
};

use crate::request::{invalid, name};

/// Resolves a task reference. A slot resolves to its newest primary task, not to a canary or a discarded successor.
///
/// # Errors
/// `ARGUMENT_INVALID` for a malformed reference, `JOB_NOT_FOUND` or `TASK_NOT_FOUND`.
pub(crate) fn find_task(view: &State, text: &str) -> Result<Arc<Task>, ApiError> {
    let found = match slot_of(view, text)? {
        Some((job, slot)) => {
            view.tasks_of_slot(job.id, slot).max_by_key(|task| task.tracking.role == SlotRole::Primary)
        }
        None => view.task(text.parse::<TaskId>().map_err(|_| no_reference(text))?),
    };
    found.cloned().ok_or_else(|| task_not_found(text))
}

/// Resolves a slot reference. Returns `None` if `text` has no `[`.
fn slot_of<'a>(view: &'a State, text: &str) -> Result<Option<(&'a Arc<Job>, Slot)>, ApiError> {
    let Some((job, rest)) = text.split_once('[') else { return Ok(None) };
    let digits = rest.strip_suffix(']').ok_or_else(|| no_reference(text))?;
    let slot = digits.parse().map(Slot).map_err(|_| no_reference(text))?;
    let (ns, job) = job.split_once('/').unwrap_or(("", job));
    let ns = namespace(ns)?;
    let job = name("task", job)?;
    let found = view.job_named(&ns, &job).ok_or_else(|| job_not_found(&ns, &job))?;
    Ok(Some((found, slot)))
}

fn no_reference(text: &str) -> ApiError {
    let why =
        format!("invalid task {text:?}: use an ID such as t42, or a slot such as web[1] or shop/web[1]");
    invalid(Invalid::new("task", why))
}

fn task_not_found(task: impl std::fmt::Display) -> ApiError {
    ApiError::new(Reason::TaskNotFound, format!("there is no task {task}")).with("task", task)
}

/// The error for a missing job.
pub(crate) fn job_not_found(ns: &Name, job: &Name) -> ApiError {
    ApiError::new(Reason::JobNotFound, format!("there is no job {ns}/{job}"))
        .with("job", format_args!("{ns}/{job}"))
}
