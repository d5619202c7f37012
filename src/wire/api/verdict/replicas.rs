//! What the tasks of one job show.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{STABLE, Window, hooks, words::completions};
use crate::api::outcome::{MAX_FAILURES, could_not_start, ended_badly, has_run};
use crate::common::moment;
use crate::generated::api::{
    Deployment, DeploymentStatus, Job, JobStatus, Task, TaskCounts, TaskEventKind, TaskHealth, TaskState,
};

/// How long a container that is restarted in place may keep exiting. Many programs do so until their database is up.
const RESTART_PATIENCE: Duration = Duration::from_secs(15);

pub(super) struct Replicas<'a> {
    pub(super) job: &'a Job,
    pub(super) counts: TaskCounts,
    pub(super) window: Window,
    tasks: &'a [Task],
    /// The tasks of the latest deployment that have ended by themselves within the window, or for good.
    ended: Vec<&'a Task>,
}

fn has_ended(task: &Task) -> bool {
    task.state() > TaskState::Running
}

fn is_live(task: &Task) -> bool {
    !has_ended(task) && task.desired_state() <= TaskState::Running
}

fn is_unknown(task: &Task) -> bool {
    task.node_down || task.runtime_down
}

/// A task that waits for a restart in place keeps its state.
pub(super) fn is_restarting(task: &Task) -> bool {
    task.state() == TaskState::Running && task.running_since.is_none()
}

pub(super) fn crashes(task: &Task) -> u32 {
    task.restarts.saturating_sub(task.restarts_asked)
}

fn is_of_deployment(job: &Job, task: &Task) -> bool {
    job.deployment.as_ref().is_none_or(|deployment| task.job_version >= deployment.version)
}

impl<'a> Replicas<'a> {
    pub(super) fn new(job: &'a Job, tasks: &'a [Task], window: Window) -> Self {
        let counts = job.counts.unwrap_or_default();
        let newest: BTreeMap<u32, &str> = tasks.iter().map(|task| (task.slot, task.id.as_str())).collect();
        let has_given_up = counts.given_up > 0 || job.status() == JobStatus::Failed;
        let is_relevant = |task: &&Task| {
            let is_final = has_given_up && newest.get(&task.slot) == Some(&task.id.as_str());
            let is_recent = task.revision > window.since_revision && is_of_deployment(job, task);
            task.desired_state() != TaskState::Remove && (is_recent || is_final)
        };
        let ended = tasks.iter().filter(|task| has_ended(task) && task.state() != TaskState::Shutdown);
        Self { job, counts, window, tasks, ended: ended.filter(is_relevant).collect() }
    }

    pub(super) fn is_batch(&self) -> bool {
        completions(self.job).is_some()
    }

    /// `NAMESPACE/NAME`, for commands.
    pub(super) fn job_key(&self) -> String {
        format!("{}/{}", self.job.namespace, self.job.name)
    }

    /// The tasks that should run, and whose state is known.
    pub(super) fn live(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.tasks.iter().filter(|task| is_live(task) && !is_unknown(task))
    }

    /// Those of them that no running deployment is about to replace.
    pub(super) fn current(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        let job = self.job;
        let is_deploying = self.running_deployment().is_some();
        self.live().filter(move |task| !is_deploying || is_of_deployment(job, task))
    }

    /// A task that may or may not run.
    pub(super) fn unknown(&self) -> Option<&'a Task> {
        self.tasks.iter().find(|task| !has_ended(task) && is_unknown(task))
    }

    pub(super) fn stopping(&self) -> impl Iterator<Item = &'a Task> + use<'a> {
        self.tasks.iter().filter(|task| !has_ended(task) && !is_live(task) && !task.node_down)
    }

    pub(super) fn running_deployment(&self) -> Option<&'a Deployment> {
        self.job.deployment.as_ref().filter(|deployment| deployment.status() == DeploymentStatus::Running)
    }

    pub(super) fn running_update(&self) -> Option<&'a Deployment> {
        self.running_deployment().filter(|deployment| deployment.previous_version > 0)
    }

    pub(super) fn is_pulling(&self) -> bool {
        self.live().any(|task| task.events.last().is_some_and(|event| event.kind() == TaskEventKind::Pulling))
    }

    /// The ended tasks of the slots in which no successor runs.
    fn unreplaced(&self) -> impl Iterator<Item = &'a Task> {
        let running = self.current().filter(|task| task.running_since.is_some());
        let slots: BTreeSet<u32> = running.map(|task| task.slot).collect();
        self.ended.iter().copied().filter(move |task| !slots.contains(&task.slot))
    }

    pub(super) fn last_failure(&self) -> Option<&'a Task> {
        self.unreplaced().filter(|task| ended_badly(task)).max_by_key(|task| task.revision)
    }

    pub(super) fn last_exit(&self) -> Option<&'a Task> {
        self.unreplaced().max_by_key(|task| task.revision)
    }

    pub(super) fn unable_to_start(&self) -> Option<&'a Task> {
        self.last_failure().filter(|task| could_not_start(task))
    }

    /// Whether the slot of this failed task has had all its chances.
    pub(super) fn has_failed_too_often(&self, last: &Task) -> bool {
        let failed = self.ended.iter().filter(|task| task.slot == last.slot && ended_badly(task));
        // Each restart in place was a failure too.
        let failures = failed.map(|task| crashes(task).saturating_add(1)).fold(0, u32::saturating_add);
        failures >= MAX_FAILURES
    }

    /// Whether a container that has crashed in place this often has also had its time.
    pub(super) fn is_looping(&self, task: &Task, crashes: u32) -> bool {
        // An edit of another service, such as its database, may be the fix.
        let began = task.create_time.as_ref().map(moment).unwrap_or_default().max(self.window.edited_at);
        let crashed_at = task.state_time.as_ref().map(moment).unwrap_or_default();
        crashes >= MAX_FAILURES && crashed_at.since(began) >= RESTART_PATIENCE
    }

    /// Whether the tasks that have no health check have stayed up for long enough.
    pub(super) fn are_stable(&self) -> bool {
        let mut unchecked = self.live().filter(|task| task.health() == TaskHealth::Unspecified);
        unchecked.all(|task| {
            // A start that a wrong clock has dated ahead must not hold the verdict back.
            let distance =
                |since| self.window.now.since(moment(since)).max(moment(since).since(self.window.now));
            let has_lasted = task.running_since.as_ref().is_some_and(|since| distance(since) >= STABLE);
            // The leader watches a new job for longer, to catch a program that fails after a moment.
            has_lasted && self.running_deployment().is_none()
        })
    }

    /// As for Docker Compose, a container that has exited since has started all the same.
    pub(super) fn have_started(&self) -> bool {
        if self.current().any(hooks::are_due) || self.unreplaced().any(hooks::has_failed_after_start) {
            return false;
        }
        let restarting = self.current().filter(|task| is_restarting(task));
        let exited = self.unreplaced().chain(restarting).filter(|task| has_run(task));
        let exited = exited.map(|task| task.slot).collect::<BTreeSet<u32>>().len();
        if self.job.status() != JobStatus::Active {
            return self.job.status() == JobStatus::Failed && exited > 0;
        }
        let started = (self.counts.running + self.held_back()) as usize + exited;
        started >= self.counts.desired as usize && !self.has_surplus()
    }

    pub(super) fn failed_hook(&self) -> Option<String> {
        self.current().chain(self.unreplaced()).find_map(hooks::failure)
    }

    /// The outdated replicas of a job that was scaled while its deployment waits for a user.
    fn held_back(&self) -> u32 {
        let was_scaled = self.job.deployment.as_ref().is_some_and(|one| one.version < self.job.version);
        if was_scaled && self.running_deployment().is_none() { self.counts.outdated } else { 0 }
    }

    fn has_surplus(&self) -> bool {
        let wanted: BTreeSet<u32> = self.live().map(|task| task.slot).collect();
        let are_too_many = wanted.len().max(self.counts.running as usize) > self.counts.desired as usize;
        are_too_many || self.stopping().any(|task| !wanted.contains(&task.slot))
    }
}
