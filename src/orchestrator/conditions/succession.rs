//! Corrects the verdicts on the jobs of a succession, whose own tasks do not tell the whole story.

use quorate_model::{JobStatus, Name};
use quorate_state::{State, pb::Succession};
use quorate_wire::api::{
    ServiceVerdict::{Failed, Healthy, Paused, Progressing, Stalled, Started, Stopped},
    StackServiceStatus,
    verdict::reason,
};

pub(super) fn annotate(view: &State, namespace: &Name, statuses: &mut [StackServiceStatus]) {
    for record in view.successions_in(namespace.as_str()) {
        let is_taker = |status: &StackServiceStatus| record.claims.values().any(|name| *name == status.job);
        let is_stuck =
            |status: &StackServiceStatus| matches!(status.verdict(), Failed | Stalled | Stopped | Paused);
        let has_stuck_taker = statuses.iter().any(|status| is_taker(status) && is_stuck(status));
        for status in &mut *statuses {
            let is_own = status.job == record.job;
            if was_stopped_for_failing(view, record, &status.job) {
                status.set_verdict(Failed);
                status.started = false;
                reason::EXITED.clone_into(&mut status.reason);
                status.message =
                    format!("it was stopped, and job {} stays in its place: {}", record.job, record.failure);
                "fix the cause and deploy again, or go back with quorate compose rollback"
                    .clone_into(&mut status.remedy);
            } else if is_taker(status) && status.verdict() == Healthy {
                status.set_verdict(Started);
                status.message = format!("taking over the traffic of job {}", record.job);
            } else if is_own && record.stopped && status.verdict() == Stopped && status.reason.is_empty() {
                status.set_verdict(Progressing);
                status.message = format!("stopped for {}", record.waiters.join(" and "));
            } else if is_own
                && has_stuck_taker
                && status.reason == reason::DEPENDENCY
                && status.verdict() == Progressing
            {
                status.set_verdict(Stalled);
                "fix that job, or go back with quorate compose rollback".clone_into(&mut status.remedy);
            }
        }
    }
}

fn was_stopped_for_failing(view: &State, record: &Succession, name: &str) -> bool {
    let job = view.job_in(record, name).filter(|_| record.waiters.iter().any(|waiter| waiter == name));
    job.is_some_and(|job| job.status == JobStatus::Stopped && job.edited.0 == record.failed_revision)
}
