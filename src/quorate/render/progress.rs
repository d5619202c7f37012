//! Progress of a job while a command waits.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_wire::api::outcome::{ended_badly, keeps_failing};
use quorate_wire::api::{Deployment, DeploymentStatus, Job, JobStatus, Task, TaskState};
use quorate_wire::common::TaskProgress;
use serde_json::{Value, json};

use super::deployment;
use super::job::{completions, others, tasks};
use super::task::{is_ended, is_ready, last_of_idle_slots, name, state, summary};
use super::usage::describe_progress;
use super::words::or_none;

/// Width of the progress bar.
const BAR: u32 = 20;
/// Maximum number of tasks listed individually.
const SHOWN: usize = 6;

/// One observation of a job and its tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Observation {
    pub(crate) job: Job,
    /// Includes finished tasks. Truncated for large jobs.
    pub(crate) tasks: Vec<Task>,
}

impl Observation {
    /// The latest deployment of an active job.
    pub(crate) fn deployment(&self) -> Option<&Deployment> {
        self.job.deployment.as_ref().filter(|_| self.job.status() == JobStatus::Active)
    }

    /// The deployment, if it replaces an earlier version and has not succeeded yet.
    pub(crate) fn update(&self) -> Option<&Deployment> {
        self.deployment()
            .filter(|one| one.previous_version > 0 && one.status() != DeploymentStatus::Successful)
    }

    /// What a running update waits for while no task is on its way, such as a pull before the old task stops.
    pub(crate) fn update_obstacle(&self) -> Option<&str> {
        let update = self.update().filter(|one| one.status() == DeploymentStatus::Running)?;
        // The reason of a rollback is the failure that caused it.
        let is_waiting = update.rollback_of == 0 && !update.reason.is_empty() && self.unsettled().is_empty();
        is_waiting.then_some(update.reason.as_str())
    }

    /// Wanted tasks that are not ready yet, least advanced first.
    pub(crate) fn unsettled(&self) -> Vec<&Task> {
        let mut out: Vec<&Task> = self
            .tasks
            .iter()
            .filter(|task| task.desired_state() <= TaskState::Running && !is_ended(task) && !is_ready(task))
            .collect();
        out.sort_by_key(|task| (task.state, task.slot));
        out
    }

    /// Returns a copy with startup progress as the tasks' reasons.
    pub(crate) fn busy_with(&self, progress: &[TaskProgress]) -> Self {
        let mut summary = self.clone();
        for task in &mut summary.tasks {
            if let Some(one) = progress.iter().find(|one| task.id == format!("t{}", one.task_id)) {
                task.reason = describe_progress(one);
            }
        }
        summary
    }

    /// Tasks that cannot be placed. There are none while surplus tasks await removal, since those may be the ones.
    pub(crate) fn unplaced(&self) -> Vec<&Task> {
        let counts = self.job.counts.unwrap_or_default();
        if counts.pending + counts.running > counts.desired {
            return Vec::new();
        }
        self.unsettled().into_iter().filter(|task| task.placement_failure.is_some()).collect()
    }

    /// Whether a task, or the successor of one that keeps running, fits on no node.
    pub(crate) fn lacks_room(&self) -> bool {
        !self.unplaced().is_empty() || self.update().is_some_and(|update| update.unplaceable)
    }

    /// Whether any replica has exhausted its retries.
    pub(crate) fn gave_up(&self) -> bool {
        self.job.counts.is_some_and(|counts| counts.given_up > 0)
    }

    /// The last task of each empty slot, if it failed.
    pub(crate) fn missing(&self) -> Vec<&Task> {
        last_of_idle_slots(&self.tasks).into_iter().filter(|task| ended_badly(task)).collect()
    }

    /// Whether the current version has failed in a slot that is still not running, and placement is not the
    /// cause.
    pub(crate) fn keeps_failing(&self) -> bool {
        keeps_failing(&self.job, &self.tasks) && self.unplaced().is_empty()
    }

    /// The running task that has changed last, of those that were restarted in place without a request.
    pub(crate) fn last_restarted(&self) -> Option<&Task> {
        let restarted =
            self.tasks.iter().filter(|task| !is_ended(task) && task.restarts > task.restarts_asked);
        restarted.max_by_key(|task| task.revision)
    }

    /// The most recently failed task, not counting versions before the latest deployment.
    pub(crate) fn last_failure(&self) -> Option<&Task> {
        let since = self.deployment().map_or(0, |deployment| deployment.version);
        self.tasks
            .iter()
            .filter(|task| ended_badly(task) && task.job_version >= since)
            .max_by_key(|task| task.revision)
    }
}

/// A line with a progress bar and the elapsed time.
pub(super) fn bar(name: &str, (done, wanted): (u32, u32), text: &str, elapsed: Duration) -> String {
    let filled = (done.min(wanted) * BAR).checked_div(wanted).unwrap_or(BAR);
    let bar: String = (0..BAR).map(|cell| if cell < filled { '▰' } else { '▱' }).collect();
    let seconds = elapsed.as_secs();
    format!("  {name}  {bar}  {text}   {:02}:{:02}", seconds / 60, seconds % 60)
}

/// Renders the lines of the terminal display.
pub(crate) fn frame(
    observed: &Observation,
    verifying: bool,
    elapsed: Duration,
    now: Timestamp,
) -> Vec<String> {
    let job = &observed.job;
    let counts = job.counts.unwrap_or_default();
    let (text, (done, wanted)) = match observed.update() {
        Some(update) => (
            format!("{} · tasks {}", deployment::counts(update), tasks(job)),
            (update.healthy, update.desired),
        ),
        None if counts.failed > 0 => {
            (format!("{}, {} failed so far", tasks(job), counts.failed), progress(job))
        }
        None => (tasks(job), progress(job)),
    };
    let mut lines = vec![bar(&job.name, (done, wanted), &text, elapsed)];
    lines.extend(job.waiting_for.iter().map(|dependency| format!("    waiting for {dependency}")));
    lines.extend(observed.update_obstacle().map(|obstacle| format!("    {obstacle}")));
    let unsettled = observed.unsettled();
    for task in unsettled.iter().take(SHOWN) {
        lines.push(format!("    {}  {}  {}", name(task), or_none(&task.node), summary(task, now)));
    }
    if unsettled.len() > SHOWN {
        lines.push(format!("    and {} more", unsettled.len() - SHOWN));
    }
    if let Some(failed) = observed.last_failure() {
        let name = name(failed);
        let node = or_none(&failed.node);
        lines.push(format!("    last failure: {name} on {node} {}", summary(failed, now)));
    }
    if verifying {
        lines.push("    verifying that the tasks stay up".to_owned());
    }
    lines
}

/// Renders progress as a `key=value` line.
pub(crate) fn line(observed: &Observation) -> String {
    let job = &observed.job;
    let (done, wanted) = progress(job);
    let what = if completions(job).is_some() { "succeeded" } else { "running" };
    let mut out =
        format!("job={}/{} version={} {what}={done} desired={wanted}", job.namespace, job.name, job.version);
    let counts = job.counts.unwrap_or_default();
    for (count, what) in others(&counts) {
        // Keys must not contain spaces.
        out.push_str(&format!(" {}={count}", what.replace(' ', "_")));
    }
    out.push_str(&format!(" failed={}", counts.failed));
    if let Some(update) = observed.update() {
        out.push_str(&format!(" deployment={} healthy={}", deployment::status(update), update.healthy));
    }
    if let Some(obstacle) = observed.update_obstacle() {
        out.push_str(&format!(" reason={obstacle:?}"));
    }
    if !job.waiting_for.is_empty() {
        out.push_str(&format!(" waiting_for={:?}", job.waiting_for.join("; ")));
    }
    if let Some(unplaced) = observed.unplaced().first() {
        let why = unplaced.placement_failure.as_ref().map_or("", |failure| failure.summary.as_str());
        out.push_str(&format!(" unplaced={:?}", format!("{}: {why}", name(unplaced))));
    }
    out
}

/// Renders progress as JSON.
pub(crate) fn document(observed: &Observation, verifying: bool) -> Value {
    let job = &observed.job;
    let (done, wanted) = progress(job);
    let task = |task: &Task| {
        json!({
            "id": task.id,
            "task": name(task),
            "node": task.node,
            "state": state(task),
            "reason": task.placement_failure.as_ref().map_or(&task.reason, |failure| &failure.summary),
        })
    };
    let unsettled: Vec<Value> = observed.unsettled().into_iter().take(SHOWN).map(task).collect();
    json!({
        "job": format!("{}/{}", job.namespace, job.name),
        "version": job.version,
        "done": done,
        "desired": wanted,
        "counts": job.counts,
        "converged": job.converged,
        "verifying": verifying,
        "deployment": job.deployment,
        "waitingFor": job.waiting_for,
        "unsettled": unsettled,
    })
}

/// The current and desired task counts.
fn progress(job: &Job) -> (u32, u32) {
    let counts = job.counts.unwrap_or_default();
    match completions(job) {
        _ if super::run::template_options(job).is_some() => (0, 0),
        Some(completions) => (counts.succeeded, completions),
        None => (counts.running + counts.outdated, counts.desired),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::job::tests::{batch, service};
    use crate::render::task::tests::{NOW, task};
    use quorate_wire::api::{PlacementFailure, TaskCounts};

    fn observed() -> Observation {
        let counts = TaskCounts {
            desired: 6,
            running: 4,
            starting: 1,
            pending: 1,
            failed: 2,
            ..TaskCounts::default()
        };
        let starting = task(5, 4, TaskState::Preparing);
        let summary = "3 of 3 nodes: need 64GiB, best free 3GiB".to_owned();
        let pending = Task {
            node: String::new(),
            placement_failure: Some(PlacementFailure { summary, ..Default::default() }),
            ..task(6, 5, TaskState::Pending)
        };
        let failed =
            Task { exit_code: Some(1), reason: "port 80 is taken".into(), ..task(3, 5, TaskState::Failed) };
        let running = task(1, 0, TaskState::Running);
        Observation { job: service("web", counts), tasks: vec![pending, starting, running, failed] }
    }

    #[test]
    fn a_terminal_shows_the_bar_and_what_is_not_settled() {
        assert_eq!(
            frame(&observed(), false, Duration::from_secs(101), NOW),
            [
                "  web  ▰▰▰▰▰▰▰▰▰▰▰▰▰▱▱▱▱▱▱▱  4/6, 1 pending, 1 starting, 2 failed so far   01:41",
                "    web[5]  –  pending: 3 of 3 nodes: need 64GiB, best free 3GiB",
                "    web[4]  n01  preparing",
                "    last failure: web[5] on n01 failed: port 80 is taken",
            ]
        );
        let pull = TaskProgress {
            task_id: 5,
            activity: "pulling nginx:1.27".into(),
            done_bytes: 382 << 17,
            total_bytes: 541 << 17,
        };
        let summary = observed().busy_with(&[pull, TaskProgress::default()]);
        let lines = frame(&summary, false, Duration::ZERO, NOW);
        assert_eq!(lines[2], "    web[4]  n01  preparing: pulling nginx:1.27  47.7MiB/67.6MiB");
    }

    #[test]
    fn old_tasks_count_as_running_and_only_failures_of_the_new_version_count_against_it() {
        let counts = TaskCounts { desired: 4, running: 1, outdated: 2, ..TaskCounts::default() };
        let failed = |version| Task { job_version: version, ..task(1, 0, TaskState::Failed) };
        let mut observed = Observation { job: service("web", counts), tasks: vec![failed(7)] };
        assert_eq!(line(&observed), "job=default/web version=8 running=3 desired=4 outdated=2 failed=0");
        assert!(!observed.keeps_failing());
        observed.tasks.push(failed(8));
        assert!(observed.keeps_failing());
        let next = |state| Task { job_version: 8, ..task(2, 0, state) };
        observed.tasks.push(next(TaskState::Starting));
        assert!(observed.keeps_failing(), "nobody knows how this one ends");
        observed.tasks[2] = next(TaskState::Running);
        assert!(!observed.keeps_failing(), "one failure that was made good");
    }

    #[test]
    fn an_update_shows_the_pull_that_it_waits_for() {
        let pull = "preparing n01: pulling db:2 (1MiB of 4MiB)";
        let mut job = service("db", TaskCounts { desired: 1, outdated: 1, ..TaskCounts::default() });
        job.deployment = Some(Deployment {
            previous_version: 7,
            status: DeploymentStatus::Running.into(),
            reason: pull.to_owned(),
            ..Deployment::default()
        });
        let observed = Observation { job, tasks: vec![task(1, 0, TaskState::Running)] };
        assert_eq!(frame(&observed, false, Duration::ZERO, NOW)[1..], [format!("    {pull}")]);
        assert!(line(&observed).ends_with(&format!(" reason=\"{pull}\"")), "{}", line(&observed));
    }

    #[test]
    fn restarting_tasks_are_unsettled() {
        let mut observed = observed();
        observed.tasks = vec![
            Task { running_since: None, reason: "exit 1".into(), ..task(1, 0, TaskState::Running) },
            task(2, 1, TaskState::Running),
        ];
        let lines = frame(&observed, true, Duration::ZERO, NOW);
        assert_eq!(
            lines[1..],
            ["    web[0]  n01  restarting: exit 1", "    verifying that the tasks stay up"]
        );
    }

    #[test]
    fn missing_are_slots_without_a_live_task_whose_last_one_ended_badly() {
        let observed = Observation {
            tasks: vec![
                task(1, 0, TaskState::Failed),
                task(2, 0, TaskState::Rejected),
                task(3, 1, TaskState::Failed),
                task(4, 1, TaskState::Running),
                task(5, 2, TaskState::Shutdown),
            ],
            ..Observation::default()
        };
        let ids: Vec<&str> = observed.missing().iter().map(|task| task.id.as_str()).collect();
        assert_eq!(ids, ["t2"]);
    }

    #[test]
    fn many_tasks_are_counted_instead_of_shown() {
        let mut observed = observed();
        observed.tasks = (0..50).map(|n| task(n, n as u32, TaskState::Starting)).collect();
        let lines = frame(&observed, false, Duration::ZERO, NOW);
        assert_eq!((lines.len(), lines[7].as_str()), (8, "    and 44 more"));
    }

    #[test]
    fn a_log_gets_one_line() {
        assert_eq!(
            line(&observed()),
            "job=default/web version=8 running=4 desired=6 pending=1 starting=1 failed=2 \
             unplaced=\"web[5]: 3 of 3 nodes: need 64GiB, best free 3GiB\""
        );
        let value = document(&observed(), true);
        assert_eq!(
            (&value["done"], &value["desired"], &value["verifying"]),
            (&json!(4), &json!(6), &json!(true))
        );
        assert_eq!(value["unsettled"][0]["reason"], "3 of 3 nodes: need 64GiB, best free 3GiB");
        let batch = Observation { job: batch(), tasks: Vec::new() };
        assert_eq!(line(&batch), "job=shop/thumbs version=8 succeeded=3 desired=5 failed=0");
    }
}
