//! The stored kinds, and queries on them.

use std::sync::Arc;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId};

use crate::{
    Resource, State,
    pb::{BatchDeadline, BatchIndexes, BatchRun, BatchRunLink, BatchTemplate},
};

/// The key of a job's only record of a kind, and the prefix of its [`pair_key`]s.
pub(super) fn key(job: u32) -> String {
    format!("{job:010}")
}

pub(super) fn pair_key(job: u32, item: u32) -> String {
    format!("{job:010}/{item:010}")
}

impl Resource for BatchTemplate {
    const KIND: u32 = 85;

    fn key(&self) -> String {
        key(self.job)
    }
}

impl Resource for BatchRun {
    const KIND: u32 = 86;

    fn key(&self) -> String {
        key(self.job)
    }
}

impl Resource for BatchRunLink {
    const KIND: u32 = 87;

    fn key(&self) -> String {
        pair_key(self.template, self.job)
    }
}

impl Resource for BatchDeadline {
    const KIND: u32 = 88;

    fn key(&self) -> String {
        key(self.job)
    }
}

impl Resource for BatchIndexes {
    const KIND: u32 = 89;

    fn key(&self) -> String {
        pair_key(self.job, self.chunk)
    }
}

impl State {
    pub(super) fn batch_record<T: Resource>(&self, job: JobId) -> Option<&T> {
        if self.count::<T>() == 0 { None } else { self.get(&key(job.0)) }
    }

    /// The cursor and counters of a job that is or was periodic or parameterized.
    #[must_use]
    pub fn template(&self, job: JobId) -> Option<&BatchTemplate> {
        self.batch_record(job)
    }

    /// The origin of a job that is a run.
    #[must_use]
    pub fn run(&self, job: JobId) -> Option<&BatchRun> {
        self.batch_record(job)
    }

    /// The runs of a template, oldest first.
    pub fn runs_of(&self, template: JobId) -> impl DoubleEndedIterator<Item = &Arc<Job>> {
        self.list::<BatchRunLink>(&key(template.0)).filter_map(|link| self.job(JobId(link.job)))
    }

    /// Whether any run of the job still exists.
    #[must_use]
    pub fn has_runs(&self, job: JobId) -> bool {
        self.template(job).is_some_and(|template| template.retained > 0)
    }

    /// The runs that a new one would overlap.
    pub fn unfinished_runs(&self, template: JobId) -> impl Iterator<Item = &Arc<Job>> {
        self.runs_of(template).filter(|run| run.status.wants_tasks() || self.has_tasks_to_stop(run.id))
    }

    /// The replaced run whose tasks must stop before `job` gets its first one.
    #[must_use]
    pub fn awaited_run(&self, job: &Job) -> Option<&Arc<Job>> {
        job.spec().filter(|spec| spec.kind.is_batch() && job.status.wants_tasks())?;
        let run = self.run(job.id).filter(|_| self.tasks_of(job.id).next().is_none())?;
        let mut replaced = run.replaces.iter().filter_map(|id| self.job(JobId(*id)));
        replaced.find(|earlier| self.has_tasks_to_stop(earlier.id))
    }

    fn has_tasks_to_stop(&self, job: JobId) -> bool {
        self.tasks_of(job).any(|task| task.is_live() || self.is_stopping([&**task]))
    }

    /// When a batch fails unless it has completed.
    #[must_use]
    pub fn deadline_of(&self, job: &Job) -> Option<Timestamp> {
        let deadline = job.spec()?.deadline()?;
        let clock = self.batch_record::<BatchDeadline>(job.id)?;
        Some(self.after_running(Timestamp::from_millis(clock.started_ms), deadline))
    }

    /// Whether a global batch has ended and is not reopened for further nodes.
    #[must_use]
    pub fn is_final(&self, job: &Job) -> bool {
        !job.status.wants_tasks() && (self.run(job.id).is_some() || self.exceeded_deadline(job.id))
    }

    /// Whether a batch has failed by its deadline.
    #[must_use]
    pub fn exceeded_deadline(&self, job: JobId) -> bool {
        self.batch_record::<BatchDeadline>(job).is_some_and(|clock| clock.exceeded)
    }
}
