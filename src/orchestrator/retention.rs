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
                let stays = job.status == JobStatus::Stopped && run.is_none();
                if !stays && let Some(keep) = spec.keep_finished() {
                    expiring.insert(job.id, (job, keep.max(MIN_RETENTION)));
                }
            }
        }
        for job in templates.into_iter().flat_map(|template| surplus(view, template)) {
            let scheduled = view.run(job.id).is_some_and(|run| run.scheduled);
            let keep = if scheduled { Duration::ZERO } else { MIN_RETENTION };
            expiring.insert(job.id, (job, keep));
        }
        let mut outcome = Outcome::default();
        let now = tick.moment(view);
        for (job, keep) in expiring.into_values() {
            let at = view.after_running(job.changed_at, keep);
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
    let lower_limit = policy.keep_successful.min(policy.keep_failed);
    let may_have_surplus = view.template(template).is_some_and(|record| record.retained > lower_limit);
    if !may_have_surplus {
        return Vec::new();
    }
    let newest_first = view.runs_of(template).rev().filter(|run| has_ended(run));
    let (successful, failed): (Vec<_>, Vec<_>) =
        newest_first.partition(|run| run.status == JobStatus::Complete);
    let old_successful = successful.into_iter().skip(policy.keep_successful as usize);
    let old_failed = failed.into_iter().skip(policy.keep_failed as usize);
    old_successful.chain(old_failed).collect()
}
