//! Keeps the one-shots of a stack, which are its batch services and one-off commands, in step with its standby copies (ADR 0077).
//!
//! A migration writes through another service, so every volume of its stack may have its writes. A copy has them if its
//! update was ordered after the success was recorded.

use std::{collections::BTreeSet, fmt, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::{
    Job, JobKind, JobStatus, Revision, Task, TaskState,
    protection::{promotion_limit, standby_interval},
};

use crate::{
    State,
    apply::{Transaction, job::put_status},
    feature::Feature,
    notification::with_reason,
    pb::{DependencyProgress, PromotionCause, VolumePromote, VolumeRecord},
    rollout::dependencies::progress_of,
    stack::awaited_restore,
    volume::{
        self,
        groups::{self, Group},
        policies,
        standby::{self, Set},
    },
};

/// How long a copy that cannot be updated is awaited, from the success or from when its update was due. That outlasts a failover.
const PATIENCE: Duration = Duration::from_secs(90);

/// A standby copy that lacks the writes of a one-shot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedCopy<'a> {
    /// The first volume of its group.
    pub volume: &'a str,
    /// The node of the copy.
    pub node: &'a str,
    /// Why it is not being updated.
    pub obstacle: Option<String>,
}

impl fmt::Display for AwaitedCopy<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let goal = format!("the standby copy of {} on {} to have its writes", self.volume, self.node);
        f.write_str(&with_reason(&goal, self.obstacle.as_deref().unwrap_or_default()))
    }
}

/// The number of successes that a job needs, if it is a one-shot of a stack.
fn completions(state: &State, job: &Job) -> Option<u32> {
    let spec = job.spec()?;
    let JobKind::Batch { completions, .. } = spec.kind else { return None };
    let is_one_shot = !spec.job_options.stack.is_empty()
        && !spec.job_options.indexed
        && !spec.is_template()
        && state.run(job.id).is_none();
    (is_one_shot && state.has(Feature::CopiedOneShots)).then_some(completions)
}

/// A one-off command is never repeated, so it fails where a service would run again.
fn is_one_off(job: &Job) -> bool {
    job.spec().is_some_and(|spec| spec.task_options.one_off.is_some())
}

/// The revision of the last success of a one-shot that has had all of them, and is not complete yet.
fn unconfirmed_since(state: &State, job: &Job) -> Option<u64> {
    let has_succeeded = job.status == JobStatus::Active && job.succeeded >= completions(state, job)?;
    has_succeeded.then(|| progress_of(state, job).succeeded_revision)
}

/// Whether a one-shot has succeeded, and is not complete yet.
#[must_use]
pub fn is_unconfirmed(state: &State, job: &Job) -> bool {
    unconfirmed_since(state, job).is_some()
}

/// The one-shots of the stacks that mount a group.
fn beside<'a>(state: &'a State, group: &Group<'a>) -> Vec<&'a Job> {
    let specs = group.jobs.iter().filter_map(|job| job.spec());
    let stacks: BTreeSet<_> = specs.map(|spec| (&spec.namespace, spec.job_options.stack.as_str())).collect();
    let jobs = stacks.into_iter().flat_map(|(namespace, stack)| state.stack_jobs(namespace, stack));
    jobs.map(AsRef::as_ref).filter(|job: &&Job| completions(state, job).is_some()).collect()
}

fn lacks(set: &Set<'_>, revision: u64) -> bool {
    !set.is_in_sync() && set.copies.iter().any(|copy| copy.copied_revision < revision)
}

fn fails_over<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> bool {
    promotion_limit(&policies::standby(state, namespace, group)).is_some()
}

/// Whether a one-shot waits for an update of this set.
#[must_use]
pub fn awaits<'a>(state: &'a State, group: &Group<'a>, set: &Set<'_>) -> bool {
    let mut successes = beside(state, group).into_iter().filter_map(|job| unconfirmed_since(state, job));
    successes.any(|revision| lacks(set, revision))
}

/// The copies that keep a one-shot from being complete, although its tasks have succeeded.
#[must_use]
pub fn awaited_copies<'a>(state: &'a State, job: &'a Job, now: Timestamp) -> Vec<AwaitedCopy<'a>> {
    let Some(revision) = unconfirmed_since(state, job) else { return Vec::new() };
    let namespace = job.namespace.as_str();
    let successes = state.tasks_of(job.id).filter(|task| task.status.state == TaskState::Complete);
    let succeeded_at = successes.map(|task| task.status.at).max().unwrap_or(now);
    let awaited = |group: &Group<'a>| {
        let name = group.volumes.first().copied()?.spec().name.as_str();
        let set = standby::promotable(state, group, name).ok().filter(|set| lacks(set, revision))?;
        let can_be_updated = set.matches(group)
            && !set.is_synchronous()
            && set.fault().is_none()
            && set.emptied_ms().is_none()
            && group.immovable(state).is_none();
        let obstacle = obstacle(state, group, &set);
        let interval = standby_interval(&policies::standby(state, namespace, group))?;
        let due_at = Timestamp::from_millis(set.copied_ms()?).saturating_add(interval);
        let is_given_up = obstacle.is_some() && now.since(due_at.min(succeeded_at)) >= PATIENCE;
        (can_be_updated && !is_given_up).then(|| AwaitedCopy { volume: name, node: set.node(), obstacle })
    };
    let groups = groups::of_jobs(state, namespace, &state.with_stack_jobs(job));
    groups.iter().filter(|group| fails_over(state, namespace, group)).filter_map(awaited).collect()
}

fn obstacle(state: &State, group: &Group<'_>, set: &Set<'_>) -> Option<String> {
    let of_volume = |record: &&VolumeRecord| {
        let failed_disk = || standby::has_failed_disk(record).then(|| standby::DISK_FAILED.to_owned());
        volume::unavailable(state, record).or_else(failed_disk).or_else(|| awaited_restore(state, record))
    };
    let error = || set.copies.iter().map(|copy| copy.copy_error.clone()).find(|error| !error.is_empty());
    group.volumes.iter().find_map(of_volume).or_else(error)
}

/// Records the success of a task. Returns false if it does not count, because a promotion has lost writes during its run.
pub(crate) fn count_success(state: &mut State, at: Revision, job: &Job, task: &Task) -> bool {
    if completions(state, job).is_none() {
        return true;
    }
    let progress = progress_of(state, job);
    let counts = task.id.0 >= progress.first_counted_task;
    if counts {
        state.put_unwatched(DependencyProgress { succeeded_revision: at.0, ..progress });
    }
    counts
}

/// Whether a promotion has taken a success from a job, which it has yet to make up for.
pub(crate) fn is_repeating(state: &State, job: &Job) -> bool {
    completions(state, job).is_some_and(|completions| job.succeeded < completions)
        && progress_of(state, job).first_counted_task > 0
}

/// Takes their successes from the one-shots whose writes a promotion is about to lose.
pub(crate) fn repeat_lost(tx: &mut Transaction<'_>, promote: &VolumePromote) {
    for (job, has_lost_success) in undone_by(tx.state, promote) {
        let runs_again = !is_one_off(&job);
        let mut progress = progress_of(tx.state, &job);
        progress.first_counted_task = tx.state.meta.next_task;
        if runs_again {
            // The wait for its dependencies begins again.
            progress.started_version = 0;
        }
        tx.state.put_unwatched(progress);
        if has_lost_success {
            let status = if runs_again { JobStatus::Active } else { JobStatus::Failed };
            put_status(tx.state, tx.edit.at, &Job { succeeded: 0, ..job }, status, tx.events);
        }
    }
}

/// The one-shots that are running, or whose success the copies lack. Each comes with whether it is the latter.
fn undone_by(state: &State, promote: &VolumePromote) -> Vec<(Job, bool)> {
    let group = Group::containing(state, &promote.namespace, &promote.name);
    // Any other promotion goes back on purpose, perhaps to before a one-shot that did harm.
    let is_failover = promote.copy.is_empty()
        && standby::automatic_cause(state, &group).is_some_and(|cause| cause != PromotionCause::Emptied);
    if !is_failover || !fails_over(state, &promote.namespace, &group) || standby::is_lossless(state, promote)
    {
        return Vec::new();
    }
    let planned = standby::plan(state, promote).unwrap_or_default();
    let set = Set { copies: planned.into_iter().map(|(_, copy)| copy).collect() };
    if set.is_in_sync() {
        return Vec::new();
    }
    let undone = |job: &Job| {
        let has_lost_success = job.succeeded > 0 && lacks(&set, progress_of(state, job).succeeded_revision);
        let is_running = state.tasks_of(job.id).any(|task| task.is_live() && task.node.is_some());
        let is_wanted =
            job.status == JobStatus::Active || (job.status == JobStatus::Complete && !is_one_off(job));
        (is_wanted && (has_lost_success || is_running)).then(|| (job.clone(), has_lost_success))
    };
    beside(state, &group).into_iter().filter_map(undone).collect()
}
