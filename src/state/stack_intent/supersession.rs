//! A later request wins over a running intent, for the services that it names.

use std::collections::BTreeMap;

use quorate_model::{JobId, JobStatus};

use super::{FailureKind, IntentKind, RUNNING, failure, has_ended, is_deletion, save, set_phase, verb};
use crate::{
    apply::Transaction,
    pb::{IntentAction, IntentPhase, IntentStep, StackIntent},
};

/// The most running intents of a stack. Repeated requests would otherwise pile up behind a step that is stuck.
const MAX_RUNNING: usize = 64;

/// What a later request asks for.
struct Claim<'a> {
    kind: IntentKind,
    stack: &'a str,
    /// The containers by job name. None means all.
    jobs: BTreeMap<&'a str, &'a [String]>,
    /// Its steps, if it is an intent.
    steps: Option<&'a [IntentStep]>,
    /// The request in words.
    description: String,
}

pub(super) fn yield_to_intent(tx: &mut Transaction<'_>, later: &StackIntent, claimed_jobs: &[String]) {
    let of_jobs = later.steps.iter().filter(|step| step.job.is_some());
    let mut jobs: BTreeMap<&str, &[String]> = of_jobs.map(|step| (&*step.name, &*step.containers)).collect();
    jobs.extend(claimed_jobs.iter().map(|job| (job.as_str(), &[][..])));
    let description = format!("a later {} by {}", verb(later.kind()), later.author);
    let claim =
        Claim { kind: later.kind(), stack: &later.stack, jobs, steps: Some(&later.steps), description };
    claim.enforce(tx, &later.namespace);

    let running = || tx.state.running_intents_of(&later.namespace, &later.stack);
    let displaced = running().next().filter(|_| running().count() >= MAX_RUNNING).cloned();
    if let Some(oldest) = displaced {
        claim.abandon(tx, &oldest, |_| true);
    }
}

/// Call it after a user's command on a job, even one that changed nothing.
pub(crate) fn yield_to_edit(tx: &mut Transaction<'_>, job: JobId) {
    if tx.state.running_intents().next().is_none() {
        return;
    }
    let Some(job) = tx.state.job(job).cloned() else { return };
    let kind = match job.status {
        JobStatus::Stopped => IntentKind::Stop,
        JobStatus::Purging => IntentKind::Remove,
        JobStatus::Active | JobStatus::Complete | JobStatus::Failed => IntentKind::Up,
    };
    let stack = job.spec().map_or("", |spec| spec.job_options.stack.as_str());
    let jobs = [(job.name.as_str(), &[][..])].into();
    let description = format!("a later change of job {} by {}", job.name, tx.edit.by);
    Claim { kind, stack, jobs, steps: None, description }.enforce(tx, job.namespace.as_str());
}

/// Whether `cancel` ends a step. Most steps make their only write when they begin, and then just await its effect.
#[must_use]
pub fn is_cancellable(intent: &StackIntent, step: &IntentStep) -> bool {
    let is_gradual = step.action() == IntentAction::Restart;
    let has_writes_left = step.phase() == IntentPhase::Unspecified || (is_gradual && !has_ended(step));
    // An `up` that has stopped a service to renew its volumes must start it again.
    let ends_an_outage = intent.kind() == IntentKind::Up && step.action() == IntentAction::Resume;
    has_writes_left && !ends_an_outage
}

/// Whether an operation can go on for a service beside a later one.
fn is_compatible(earlier: IntentKind, later: IntentKind) -> bool {
    use IntentKind::{Down, Kill, Pause, Remove, Restart, Scale, Signal, Start, Stop, Unpause, Up};
    match (earlier, later) {
        (Signal, _)
        | (_, Signal)
        | (Stop | Kill, Stop | Kill | Down | Remove)
        | (Down | Remove, Down | Remove | Kill)
        | (Start | Up | Unpause, Start | Up)
        | (Restart | Scale, Start) => true,
        (_, Pause) => !matches!(earlier, Unpause | Restart | Up),
        (_, Unpause) => earlier != Pause,
        _ => false,
    }
}

impl Claim<'_> {
    /// It covers the namespace, because an edit can move a job to another stack.
    fn enforce(&self, tx: &mut Transaction<'_>, namespace: &str) {
        let before = tx.state.clone();
        for earlier in before.list::<StackIntent>(&format!("{RUNNING}{namespace}/")) {
            if self.kind == IntentKind::Cancel {
                self.abandon(tx, earlier, |step| {
                    earlier.stack == self.stack && is_cancellable(earlier, step)
                });
                continue;
            }
            let conflicts = !is_compatible(earlier.kind(), self.kind);
            let cancels_deletions = self.cancels_deletions(earlier);
            self.abandon(tx, earlier, |step| {
                // A purge or deletion that has begun cannot be undone, and only its end is awaited.
                let has_begun = step.phase() == IntentPhase::Begun;
                match step.action() {
                    action if is_deletion(action) => !has_begun && cancels_deletions && !self.repeats(step),
                    IntentAction::Purge if has_begun => false,
                    _ => conflicts && self.covers(step),
                }
            });
        }
    }

    fn covers(&self, step: &IntentStep) -> bool {
        let Some(claimed) = self.jobs.get(step.name.as_str()).filter(|_| step.job.is_some()) else {
            return false;
        };
        claimed.is_empty()
            || step.containers.is_empty()
            || step.containers.iter().any(|one| claimed.contains(one))
    }

    /// Data is deleted only while that is the last word on all services of the request.
    fn cancels_deletions(&self, earlier: &StackIntent) -> bool {
        match self.kind {
            IntentKind::Signal | IntentKind::Pause | IntentKind::Unpause => false,
            // Purging one job, as `compose run --rm` does at its end, says nothing about data.
            IntentKind::Remove if self.steps.is_none() => false,
            // Even without a common service: the jobs may all be on their way out.
            _ if earlier.whole_stack && earlier.stack == self.stack => true,
            _ => earlier.steps.iter().any(|step| self.covers(step)),
        }
    }

    fn repeats(&self, step: &IntentStep) -> bool {
        self.steps.unwrap_or_default().iter().any(|own| own.action == step.action && own.name == step.name)
    }

    fn abandon(&self, tx: &mut Transaction<'_>, earlier: &StackIntent, loses: impl Fn(&IntentStep) -> bool) {
        let is_lost = |step: &IntentStep| !has_ended(step) && loses(step);
        if !earlier.steps.iter().any(is_lost) {
            return;
        }
        let mut intent = earlier.clone();
        for step in intent.steps.iter_mut().filter(|step| is_lost(step)) {
            set_phase(step, IntentPhase::Abandoned);
            let message = match step.action() {
                IntentAction::DeleteVolume => {
                    format!("volume {} was left to {}", step.name, self.description)
                }
                // Pruning is housekeeping, and its `up` has taken effect without it.
                action if is_deletion(action) && earlier.kind() == IntentKind::Up => continue,
                action if is_deletion(action) => format!("{} was left to {}", step.name, self.description),
                _ => format!("service {} was taken over by {}", step.service, self.description),
            };
            let failure = failure(step, FailureKind::Superseded, &message);
            if !intent.failures.contains(&failure) {
                intent.failures.push(failure);
            }
        }
        save(tx, intent);
    }
}
