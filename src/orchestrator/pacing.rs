//! Defers passes over large services whose tasks are only starting.
//!
//! A pass reads every task of a job, so one pass per status report would make starting a service quadratic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{JobId, JobKind, SlotRole, Task, TaskState};
use quorate_state::State;

/// Smaller services are reconciled after every change.
const MIN_REPLICAS: u32 = 5_000;
const DELAY_PER_REPLICA: Duration = Duration::from_micros(20);
const MAX_DELAY: Duration = Duration::from_secs(10);

/// The `touched` jobs whose changes since `before` can wait, and for how long.
pub(crate) fn deferrable(
    before: &State,
    view: &State,
    touched: &BTreeSet<JobId>,
) -> BTreeMap<JobId, Duration> {
    let mut jobs: BTreeMap<_, _> =
        touched.iter().filter_map(|id| Some((*id, delay(before, view, *id)?))).collect();
    if jobs.is_empty() || view.nodes_changed_since(before).next().is_some() {
        return BTreeMap::new();
    }
    for id in view.tasks_changed_since(before) {
        let old = before.task(id);
        let new = view.task(id);
        if !old.zip(new).is_some_and(|(old, new)| is_startup_step(old, new))
            && let Some(task) = new.or(old)
            && jobs.remove(&task.job).is_some()
            && jobs.is_empty()
        {
            break;
        }
    }
    jobs
}

/// When a timer that a pass at `now` asked for is to fire. While a large service first starts, one of its tasks is always about
/// to have been healthy for long enough, so its timers are deferred like its changes. A pass that is to continue at once is not.
pub(crate) fn deferred_timer(view: &State, id: JobId, at: Timestamp, now: Timestamp) -> Timestamp {
    let deployment = view.job(id).and_then(|job| view.deployment(job));
    let is_starting = deployment.is_some_and(|deployment| deployment.initial && deployment.is_open());
    let delay = delay(view, view, id).filter(|_| is_starting && at > now);
    delay.map_or(at, |delay| at.max(now.saturating_add(delay)))
}

/// `None` unless the job is a large service that is unchanged and not being updated.
fn delay(before: &State, view: &State, id: JobId) -> Option<Duration> {
    let job = view.job(id)?;
    let JobKind::Service { replicas: replicas @ MIN_REPLICAS.. } = job.spec()?.kind else { return None };
    let old = before.deployment(job)?;
    let new = view.deployment(job)?;
    let unchanged = Arc::ptr_eq(before.job(id)?, job) && old.status == new.status;
    (unchanged && (new.initial || !new.is_open())).then_some((DELAY_PER_REPLICA * replicas).min(MAX_DELAY))
}

fn is_startup_step(old: &Task, new: &Task) -> bool {
    old.node.is_some()
        && old.status.state < TaskState::Running
        && new.is_live()
        && new.tracking.role == SlotRole::Primary
}
