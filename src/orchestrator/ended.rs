//! Reconciles stopped, finished and purging jobs.

use quorate_model::{JobStatus, TaskId, TaskState};
use quorate_state::{Command, State};

use crate::{Outcome, Reconciler, Tick, bounds};

/// Stops the tasks of jobs that are not active and forgets purged jobs.
pub(crate) struct Ended;

impl Reconciler for Ended {
    fn name(&self) -> &'static str {
        "ended"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        let mut stop = Vec::<TaskId>::new();
        let mut purge = Vec::<TaskId>::new();
        for job in tick.jobs(view) {
            match job.status {
                JobStatus::Active => {}
                JobStatus::Complete | JobStatus::Failed | JobStatus::Stopped => {
                    // A global batch ends without its down nodes, and is reopened for a task that returns with one.
                    let may_reopen = job.status != JobStatus::Stopped
                        && job.spec().is_some_and(|spec| spec.kind.is_global())
                        && !view.is_final(job);
                    if !may_reopen {
                        stop.extend(view.tasks_of(job.id).filter(|task| task.is_live()).map(|task| task.id));
                    }
                }
                JobStatus::Purging if view.tasks_of(job.id).next().is_none() && !view.has_runs(job.id) => {
                    outcome.commands.push(Command::ForgetJob { job: job.id });
                }
                JobStatus::Purging => {
                    let remaining = view.tasks_of(job.id).filter(|task| task.desired < TaskState::Remove);
                    purge.extend(remaining.map(|task| task.id));
                }
            }
        }
        bounds::postpone_excess(view, tick, &mut stop, &mut outcome);
        bounds::postpone_excess(view, tick, &mut purge, &mut outcome);
        outcome.commands.extend(bounds::desire(TaskState::Shutdown, &stop));
        outcome.commands.extend(bounds::desire(TaskState::Remove, &purge));
        outcome
    }
}
