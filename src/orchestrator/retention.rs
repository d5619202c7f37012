//! Purges finished batches after `keepFinished`, and the runs beyond their template's `keep`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_model::{Job, JobId, JobStatus};
use quorate_state::{Command, State};

use crate::{Outcome, Reconciler, Tick};

/// Lets a client that waits for a job see how it ended.
const MIN_RETENTION: Duration = Duration::from_secs(5);
/// The maximum number of jobs that one pass purges. The next pass continues.
const MAX_PURGES: usize = 256;

/// Bounds the state that finished batches occupy.
pub(crate) struct Retention;

impl Reconciler for Retention {
    fn name(&self) -> &'static str {
        "retention"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut expiring = BTreeMap::new();
        let mut templates = BTreeSet::new();
        for job in tick.jobs(view) {
            let Some(spec) = job.spec().filter(|spec| spec.kind.is_batch()) else { continue };
            if spec.is_template() {
                templates.insert(job.id);
            } else if has_ended(job) {
                let run = view.run(job.id);
                templates.extend(run.map(|run| JobId(run.template)));
                // A stopped batch stays until its user submits or removes it.
                let keep = spec.keep_finished().filter(|_| run.is_some() || job.status != JobStatus::Stopped);
                expiring.extend(keep.map(|keep| (job.id, (job, keep.max(MIN_RETENTION)))));
            }
        }
        for job in templates.into_iter().flat_map(|template| surplus(view, template)) {
            let scheduled = view.run(job.id).is_some_and(|run| run.scheduled);
            expiring.insert(job.id, (job, if scheduled { Duration::ZERO } else { MIN_RETENTION }));
        }
        let mut outcome = Outcome::default();
        let now = tick.moment(view);
        for (job, keep) in expiring.into_values() {
            let at = job.changed_at.saturating_add(keep);
            if at > now || outcome.commands.len() >= MAX_PURGES {
                outcome.wake_job(job.id, at.max(now));
            } else {
                let namespace = job.namespace.clone();
                let name = job.name.clone();
                let expect = Some(job.edited);
                outcome.commands.push(Command::DeleteJob { namespace, name, purge: true, expect });
            }
        }
        outcome
    }
}

fn has_ended(job: &Job) -> bool {
    matches!(job.status, JobStatus::Complete | JobStatus::Failed | JobStatus::Stopped)
}

/// The ended runs of a template, except the newest ones of each outcome.
fn surplus(view: &State, template: JobId) -> Vec<&Arc<Job>> {
    let Some(spec) = view.job(template).and_then(|job| job.spec()) else { return Vec::new() };
    let policy = spec.run_policy();
    let successful = policy.keep_successful;
    let failed = policy.keep_failed;
    if view.template(template).is_none_or(|known| known.retained <= successful.min(failed)) {
        return Vec::new();
    }
    let ended = view.runs_of(template).rev().filter(|run| has_ended(run));
    let (complete, others): (Vec<_>, Vec<_>) = ended.partition(|run| run.status == JobStatus::Complete);
    complete.into_iter().skip(successful as usize).chain(others.into_iter().skip(failed as usize)).collect()
}
