//! How long the client of each one-off job has been away.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;
use quorate_model::JobId;

/// Counts checks instead of time, so that a pause of the leader is not held against a client. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Absences(Arc<Mutex<BTreeMap<JobId, u32>>>);

impl Absences {
    /// Notes a sign of life from a job's client.
    pub(crate) fn reset(&self, job: JobId) {
        lock(&self.0).remove(&job);
    }

    /// Counts one check for each of `jobs`, and forgets all others. Returns those that have missed more than `limit`.
    pub(crate) fn check(&self, jobs: Vec<JobId>, limit: u32) -> Vec<JobId> {
        let mut counts = lock(&self.0);
        let counted = |job| (job, counts.get(&job).map_or(1, |count| count.saturating_add(1)));
        *counts = jobs.into_iter().map(counted).collect();
        counts.iter().filter(|(_, count)| **count > limit).map(|(job, _)| *job).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_checks_count() {
        let absences = Absences::default();
        let jobs = || vec![JobId(1), JobId(2)];
        assert_eq!(absences.check(jobs(), 2), []);
        assert_eq!(absences.check(jobs(), 2), []);
        absences.reset(JobId(1));
        assert_eq!(absences.check(jobs(), 2), [JobId(2)]);
        absences.check(Vec::new(), 2);
        assert_eq!(absences.check(jobs(), 2), []);
    }
}
