//! Waits for several jobs at once, with one line of progress for each.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use quorate_wire::api::outcome::{MAX_FAILURES, broken_replica};
use quorate_wire::api::{Job, Task};
use tokio::sync::watch::{Receiver, channel};

use super::deployment::Follower;
use super::display::Display;
use super::verdict::{Judge, STABLE};
use super::{Goal, Waiting, watch};
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::render::progress::Observation;
use crate::render::style::Tint;
use crate::render::{job, task, words};

/// How often the table is redrawn, and the dependencies are checked.
const TICK: Duration = Duration::from_millis(200);
/// How long a container that is restarted in place may keep exiting. Many programs do so until their database is up.
const RESTART_PATIENCE: Duration = Duration::from_secs(15);

/// One job of the group.
pub(crate) struct Member {
    pub(crate) key: JobKey,
    pub(crate) goal: Goal,
    /// As in [`Waiting`].
    pub(crate) version: Option<u32>,
    /// How long its tasks must stay up.
    pub(crate) stable: Duration,
    /// Whether a service may end with exit code 0.
    pub(crate) may_exit: bool,
    /// The jobs that it depends on.
    pub(crate) after: Vec<String>,
}

impl Member {
    pub(crate) fn settled(key: JobKey) -> Self {
        Self { key, goal: Goal::Settled, version: None, stable: STABLE, may_exit: false, after: Vec::new() }
    }

    pub(crate) fn purged(key: JobKey) -> Self {
        Self { goal: Goal::Purged, ..Self::settled(key) }
    }
}

/// The progress of one member.
struct Row<'a> {
    member: &'a Member,
    observed: Receiver<Observation>,
    end: RefCell<Option<Result<Option<Job>, Failure>>>,
}

/// Waits until every member has reached its goal or failed, and returns the jobs that still exist.
pub(crate) async fn wait(context: &Context, members: &[Member], revision: u64) -> Result<Vec<Job>, Failure> {
    let start = context.clock.monotonic();
    let deadline = &Cell::new(start.saturating_add(context.wait_timeout()));
    let mut rows = Vec::new();
    let mut displays = Vec::new();
    for member in members {
        let (sender, observed) = channel(Observation::default());
        rows.push(Row { member, observed, end: RefCell::default() });
        displays.push(Display::row(context, sender));
    }
    let all = rows.as_slice();
    let waits = all.iter().zip(displays).map(|(row, mut display)| async move {
        let Member { ref key, goal, version, stable, may_exit, .. } = *row.member;
        let waiting = Waiting { key, revision, goal, start, version, deadline };
        let mut follower = Follower::new(&waiting);
        let judge = Judge::new(goal).with(stable, may_exit);
        let end = tokio::select! {
            end = Box::pin(watch(context, &waiting, &mut display, &mut follower, judge)) => end,
            failure = hopeless(context, row, all, revision) => Err(failure),
        };
        row.end.replace(Some(follower.conclude(end)));
    });
    let mut table = Display::new(context);
    let redraw = async {
        loop {
            table.frame(context, frame(context, all));
            context.clock.sleep(TICK).await;
        }
    };
    tokio::select! {
        _ = join_all(waits) => {}
        () = redraw => {}
        Ok(()) = tokio::signal::ctrl_c() => {
            let failure = Failure::new(exit::INTERRUPTED, "stopped waiting; the operation continues");
            return Err(failure.hint("quorate compose ps    check progress"));
        }
    }
    table.frame(context, frame(context, all));
    let mut jobs = Vec::new();
    let mut failures = Vec::new();
    for end in all.iter().filter_map(|row| row.end.take()) {
        match end {
            Ok(job) => jobs.extend(job),
            Err(failure) => failures.push(failure),
        }
    }
    Failure::of_all(failures).map_or(Ok(jobs), Err)
}

/// Resolves once further waiting is pointless: the job is unhealthy or keeps failing, or it waits for one that has failed.
async fn hopeless(context: &Context, row: &Row<'_>, all: &[Row<'_>], revision: u64) -> Failure {
    let name = format!("{}/{}", row.member.key.namespace, row.member.key.name);
    let is_failed_dependency = |other: &&Row<'_>| {
        let is_dependency = row.member.after.contains(&other.member.key.name);
        let has_failed = matches!(*other.end.borrow(), Some(Err(_)));
        // A job that was rolled back is healthy again.
        is_dependency && has_failed && !is_serving(&other.observed.borrow().job)
    };
    let must_become_healthy = row.member.goal == Goal::Settled;
    let began = context.clock.monotonic();
    let mut restarts = Restarts::default();
    loop {
        context.clock.sleep(TICK).await;
        let observed = row.observed.borrow();
        let looping = restarts.looping(&observed, context.clock.monotonic().since(began));
        let is_blocked = !observed.job.waiting_for.is_empty();
        if is_blocked && let Some(failed) = all.iter().find(is_failed_dependency) {
            return Failure::new(
                exit::FAILED,
                format!("job {name} is waiting for {}", failed.member.key.name),
            );
        }
        if must_become_healthy && let Some(one) = broken(&observed, revision).or(looping) {
            return Failure::new(
                exit::FAILED,
                format!("job {name} did not become healthy; the cluster keeps trying"),
            )
            .detail(format!("{} {}", task::name(one), task::summary(one, context.now())))
            .hint(format!("quorate logs {}    show its output", one.id));
        }
    }
}

/// Updates and batches have their own policies for giving up.
fn gives_up_by_itself(observed: &Observation) -> bool {
    observed.update().is_some() || job::completions(&observed.job).is_some()
}

/// The restarts of each task, when the wait first saw it and when it last did.
#[derive(Default)]
struct Restarts(BTreeMap<String, (u32, u32)>);

impl Restarts {
    /// A task that has just exited yet again, although it has had its time.
    fn looping<'o>(&mut self, observed: &'o Observation, waited: Duration) -> Option<&'o Task> {
        let mut looping = None;
        for one in &observed.tasks {
            let (first, last) = self.0.entry(one.id.clone()).or_insert((one.restarts, one.restarts));
            let has_just_restarted = one.restarts > *last;
            let has_failed_too_often = one.restarts >= *first + MAX_FAILURES;
            if has_just_restarted && has_failed_too_often {
                looping = Some(one);
            }
            *last = one.restarts;
        }
        looping.filter(|_| waited >= RESTART_PATIENCE && !gives_up_by_itself(observed))
    }
}

/// The task that shows why a service does not come up.
fn broken(observed: &Observation, revision: u64) -> Option<&Task> {
    if gives_up_by_itself(observed) {
        return None;
    }
    // A first deployment replaces nothing, so older tasks are left over from an earlier run of the job.
    let first_deployment = observed.deployment().filter(|one| one.previous_version == 0);
    let min_version = first_deployment.map_or(0, |one| one.version);
    let mut unsettled = observed.unsettled().into_iter().filter(|live| live.job_version >= min_version);
    unsettled.find_map(|live| broken_replica(live, &observed.tasks, revision))
}

fn is_serving(job: &Job) -> bool {
    job.settled && job.counts.is_some_and(|counts| counts.ready > 0 && counts.ready >= counts.desired)
}

/// One line for each job. If the terminal is too short, finished jobs give way.
fn frame(context: &Context, all: &[Row<'_>]) -> Vec<String> {
    let style = context.global.style();
    let height =
        terminal_size::terminal_size_of(std::io::stderr()).map_or(24, |(_, height)| usize::from(height.0));
    let room = height.saturating_sub(2);
    let mut rows = all.iter().collect::<Vec<_>>();
    if rows.len() > room {
        rows.sort_by_key(|row| matches!(*row.end.borrow(), Some(Ok(_))));
    }
    let width = all.iter().map(|row| row.member.key.name.len()).max().unwrap_or(0);
    let line = |row: &&Row<'_>| {
        let observed = row.observed.borrow();
        let (sign, text) = match &*row.end.borrow() {
            Some(Ok(None)) => (style.good("✔"), "removed".to_owned()),
            Some(Ok(Some(done))) => (style.good("✔"), job::tasks(done)),
            Some(Err(failure)) => (style.tint(Tint::Bad, "✘"), failure.message().to_owned()),
            None => (style.dim("…"), activity(context, &observed)),
        };
        format!("{sign} {:<width$}  {}", row.member.key.name, words::printable(&text))
    };
    let more = (rows.len() > room).then(|| format!("  and {} more", rows.len() - room));
    rows.iter().take(room).map(line).chain(more).collect()
}

fn activity(context: &Context, observed: &Observation) -> String {
    if !observed.job.waiting_for.is_empty() {
        return format!("waiting for {}", observed.job.waiting_for.join(" and "));
    }
    let mut parts = vec![job::tasks(&observed.job)];
    parts.extend(
        observed.update().map(|one| if one.rollback_of > 0 { "rolling back" } else { "updating" }.to_owned()),
    );
    parts.extend(observed.update_obstacle().map(str::to_owned));
    parts.extend(observed.unsettled().first().map(|one| task::summary(one, context.now())));
    parts.join(" · ")
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::{TaskHealth, TaskState};

    use super::*;

    #[test]
    fn a_container_that_restarts_in_place_ends_the_wait_only_by_exiting_after_its_time() {
        let mut restarts = Restarts::default();
        let mut is_looping = |count, seconds| {
            let tasks = vec![Task { id: "t1".into(), restarts: count, ..Task::default() }];
            restarts
                .looping(&Observation { tasks, ..Observation::default() }, Duration::from_secs(seconds))
                .is_some()
        };
        let seen = [(40, 0), (47, 14), (47, 20), (48, 26)].map(|(count, seconds)| is_looping(count, seconds));
        assert_eq!(seen, [false, false, false, true]);
    }

    #[test]
    fn only_failures_during_the_wait_make_a_service_broken() {
        let one = |id: &str, state: TaskState, restarts| Task {
            id: id.into(),
            state: state.into(),
            restarts,
            revision: 10,
            ..Task::default()
        };
        let culprit = |tasks: &[Task], revision| {
            broken(&Observation { job: Job::default(), tasks: tasks.to_vec() }, revision)
                .map(|task| task.id.clone())
        };
        let crashed = [one("t1", TaskState::Failed, 3), one("t2", TaskState::Pending, 0)];
        assert_eq!([culprit(&crashed, 9), culprit(&crashed, 10)], [Some("t1".into()), None]);
        assert_eq!(culprit(&[one("t1", TaskState::Rejected, 0), one("t2", TaskState::Pending, 0)], 9), None);
        let sick = Task { health: TaskHealth::Unhealthy.into(), ..one("t3", TaskState::Running, 0) };
        assert_eq!(culprit(&[sick], 9), Some("t3".into()));
    }
}
