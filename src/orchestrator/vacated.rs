//! The tasks that ended during an update and are about to get a successor. The scheduler keeps their room.

use std::collections::BTreeSet;

use quorate_model::{Job, Task, TaskId};
use quorate_state::{Replacement, State, pb::Deployment};

use crate::{Tick, slot};

/// Those of the pass's jobs, and those that [`Tick::vacated`] names.
pub(crate) fn in_pass(view: &State, tick: &Tick<'_>) -> Vec<TaskId> {
    let mut found: BTreeSet<TaskId> = tick.vacated.iter().copied().collect();
    for job in tick.jobs(view).filter(|job| update(view, job).is_some()) {
        found.extend(among(view, job, &slot::tasks(view, job.id)));
    }
    found.into_iter().collect()
}

/// Whether a task is one of them.
pub(crate) fn includes(view: &State, id: TaskId) -> bool {
    let Some(task) = view.task(id).filter(|task| !task.is_live()) else { return false };
    let Some(job) = view.job(task.job).filter(|job| update(view, job).is_some()) else { return false };
    let of_slot: Vec<&Task> = view.tasks_of_slot(job.id, task.slot).map(AsRef::as_ref).collect();
    among(view, job, &of_slot).contains(&id)
}

fn update<'a>(view: &'a State, job: &Job) -> Option<&'a Deployment> {
    let may_have_one = job.status.wants_tasks() && job.version.0 > 1;
    may_have_one
        .then(|| view.deployment(job))?
        .filter(|deployment| deployment.is_open() && !deployment.initial)
}

/// `tasks` are whole slots of `job`, in order.
fn among(view: &State, job: &Job, tasks: &[&Task]) -> Vec<TaskId> {
    let (Some(update), Some(spec)) = (update(view, job), job.spec()) else { return Vec::new() };
    let awaits_successor = |task: &&Task| {
        // A new task that gives up fails its deployment, and a rollback then needs its room.
        let may_roll_back = update.in_progress() && task.version.0 >= update.version;
        !task.is_live() && (may_roll_back || view.retry(spec, task) != Replacement::GivenUp)
    };
    let primaries = slot::slots(tasks).filter(|slot| slot.is_open()).map(|slot| slot.heads().primary);
    primaries.filter(awaits_successor).map(|task| task.id).collect()
}
