//! Runs that make no progress, and so must not hold up other work.

use std::sync::Arc;

use quorate_model::{Job, JobId, JobSpec, JobStatus, JobVersion, Task};

use crate::{
    State,
    apply::{Transaction, job},
    feature::Feature,
};

impl State {
    /// Whether a run cannot start and its template has been corrected since. A run that is working, or may be working on a
    /// node that is down, is never obsolete.
    #[must_use]
    pub fn is_obsolete_run(&self, template: &Job, run: &Job) -> bool {
        self.has(Feature::RunOrigins)
            && run.status.wants_tasks()
            && self.is_outdated(template, run)
            && self.is_stuck(run)
    }

    /// Whether the template has changed since it made the run, in a way that could let a new run start.
    fn is_outdated(&self, template: &Job, run: &Job) -> bool {
        let version = JobVersion(self.run(run.id).map_or(0, |record| record.template_version));
        match template.specs.get(&version).zip(template.spec()) {
            Some((then, now)) => !starts_like(then, now),
            // The version was not recorded, or has left the history.
            None => run.created < template.edited,
        }
    }

    fn is_stuck(&self, run: &Job) -> bool {
        let cannot_start = |task: &Arc<Task>| {
            let has_failed = task.attempt > 0 || task.status.restarts > 0;
            !task.is_up() && !self.is_lost(task) && (has_failed || task.explanation.is_some())
        };
        let mut live = self.tasks_of(run.id).filter(|task| task.is_live()).peekable();
        if live.peek().is_none() {
            let waits_for_dependency =
                self.awaited_run(run).is_none() && !self.unmet_dependencies(run).is_empty();
            return waits_for_dependency;
        }
        live.all(cannot_start)
    }

    /// Whether an earlier run of the same template preempted and then failed, and neither a success nor a correction of the
    /// template has followed.
    pub(crate) fn earlier_run_preempted_in_vain(&self, job: JobId) -> bool {
        let Some(template) = self.run(job).and_then(|run| self.job(JobId(run.template))) else {
            return false;
        };
        let earlier = self.runs_of(template.id).rev().filter(|run| run.id < job);
        let mut failing =
            earlier.take_while(|run| run.status != JobStatus::Complete && !self.is_outdated(template, run));
        let failed_after_preempting =
            |task: &Arc<Task>| task.tracking.has_preempted() && task.tracking.crashed.0 > 0;
        failing.any(|run| self.tasks_of(run.id).any(failed_after_preempting))
    }
}

fn starts_like(one: &JobSpec, other: &JobSpec) -> bool {
    one.runs_like(other)
        && one.placement == other.placement
        && one.priority == other.priority
        && one.job_options.placement == other.job_options.placement
        && one.job_options.depends_on == other.job_options.depends_on
}

/// Stops the template's obsolete scheduled runs, which would otherwise fill its run limit and quota. A dispatched run carries
/// a user's input, so it stays.
pub(super) fn stop_obsolete_runs(tx: &mut Transaction<'_>, template: &Job) {
    let state = &*tx.state;
    let is_scheduled = |run: &Job| state.run(run.id).is_some_and(|record| record.scheduled);
    let obsolete =
        state.runs_of(template.id).filter(|run| is_scheduled(run) && state.is_obsolete_run(template, run));
    for run in obsolete.cloned().collect::<Vec<_>>() {
        // The run exists and no etag is expected, so this is never rejected.
        let _receipt = job::delete(tx, (&run.namespace, &run.name), false, None);
    }
}
