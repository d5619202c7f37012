//! Lets a job serve until others of its stack can take over: its ports and routes, or its place if it has left the stack.
//!
//! An `up` records what [`plan`] finds, and the leader takes the steps. The record outlives the operation of that `up`,
//! because a release that has failed may still recover.

mod overlap;
mod planning;
mod steps;

use std::sync::Arc;

use quorate_model::{Job, JobVersion, Task, recorded::dependencies::awaited};

pub(crate) use self::steps::{advance, forget, replace};
pub use self::{
    overlap::{Need, need_of_orphan, written_data},
    planning::{Release, plan},
};
use crate::{Resource, State, pb::Succession};

impl Resource for Succession {
    const KIND: u32 = 122;

    fn key(&self) -> String {
        key(&self.namespace, &self.job)
    }
}

fn key(namespace: &str, job: &str) -> String {
    [namespace, "/", job].concat()
}

/// Whether a record leaves nothing to do, and so is not stored.
fn is_void(record: &Succession) -> bool {
    record.claims.is_empty() && record.successors.is_empty() && record.waiters.is_empty()
}

impl State {
    /// What a job has yet to pass on.
    #[must_use]
    pub fn succession(&self, job: &Job) -> Option<&Succession> {
        // Nearly every state has none, and the key costs an allocation.
        let has_any = self.count::<Succession>() > 0;
        has_any.then(|| self.get(&key(job.namespace.as_str(), job.name.as_str()))).flatten()
    }

    /// The successions of a namespace.
    pub fn successions_in<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Succession> + use<'a> {
        let has_any = self.count::<Succession>() > 0;
        has_any.then(|| self.list::<Succession>(&key(namespace, ""))).into_iter().flatten()
    }

    /// A job that a record names.
    #[must_use]
    pub fn job_in(&self, record: &Succession, name: &str) -> Option<&Arc<Job>> {
        self.job_named(&record.namespace.parse().ok()?, &name.parse().ok()?)
    }

    /// Whether a job has left its stack, and stays only until its successors are healthy.
    #[must_use]
    pub fn is_retiring(&self, job: &Job) -> bool {
        self.succession(job).is_some_and(|record| !record.successors.is_empty())
    }

    /// Whether a job still has a ready task for the claims of its record.
    #[must_use]
    pub fn serves_claims(&self, job: &Job, record: &Succession) -> bool {
        let version = JobVersion(record.version);
        let has_claims = |task: &Task| task.version <= version || job.is_current(version);
        self.tasks_of(job.id).any(|task| self.is_ready(task) && has_claims(task))
    }

    /// The names of the jobs whose tasks can hold this one back in a succession.
    #[must_use]
    pub fn rivals(&self, job: &Job) -> Vec<&str> {
        let waiters = self.succession(job).into_iter().flat_map(|record| &record.waiters);
        let predecessors = self.awaited_successions(job).map(|record| &record.job);
        waiters.chain(predecessors).map(String::as_str).collect()
    }

    fn awaited_successions<'a, 'b>(
        &'a self,
        job: &'b Job,
    ) -> impl Iterator<Item = &'a Succession> + use<'a, 'b> {
        let all = self.successions_in(job.namespace.as_str());
        all.filter(move |record| record.waiters.iter().any(|name| name == job.name.as_str()))
    }

    /// What keeps a job from getting new tasks, in the form of [`Self::unmet_dependencies`].
    pub(crate) fn succession_waits(&self, job: &Job) -> Vec<String> {
        if self.count::<Succession>() == 0 || !job.status.wants_tasks() {
            return Vec::new();
        }
        let mut waits = Vec::new();
        for record in self.awaited_successions(job) {
            let predecessor = self.job_in(record, &record.job);
            if predecessor.is_some_and(|one| one.status.wants_tasks() || self.may_still_run(one)) {
                waits.push(awaited(&record.job, "stop"));
            }
        }
        let Some(record) = self.succession(job) else { return waits };
        if !self.tasks_of(job.id).any(|task| task.is_live()) {
            let may_run =
                |name: &&String| self.job_in(record, name).is_some_and(|one| self.may_still_run(one));
            waits.extend(record.waiters.iter().filter(may_run).map(|name| awaited(name, "stop")));
        }
        let is_being_updated = !job.is_current(JobVersion(record.version));
        if record.holds_update && is_being_updated && self.serves_claims(job, record) {
            waits.extend(record.claims.values().map(|name| awaited(name, "take over its traffic")));
        }
        waits.sort_unstable();
        waits.dedup();
        waits
    }

    /// A node that is down keeps its own data from any successor, so only a fenced task is awaited there.
    fn may_still_run(&self, job: &Job) -> bool {
        self.tasks_of(job.id)
            .any(|task| task.holds_resources() && (!self.is_lost(task) || self.is_fenced(task)))
    }
}
