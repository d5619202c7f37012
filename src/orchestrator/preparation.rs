//! The rule that no task is stopped before its successor's node has what the successor needs (ADR 0058).
//!
//! Reconcilers ask `check` before such a stop. The leader has the node carry out each running record, and deletes those that
//! are [`is_obsolete`].

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{JobId, JobSpec, JobVersion, NodeId, RuntimeKind, Task, TaskId};
use quorate_state::{
    Command, State,
    image::preparations::MAX_ATTEMPTS,
    pb::{ImageOperation, Preparation, PreparationState},
};

use crate::Tick;

/// A result that no task has used for this long may no longer be true.
const READY_FOR: Duration = Duration::from_secs(120);
/// After this long, a drain or preemption whose preparation has failed tries again.
const RETRY_AFTER: Duration = Duration::from_secs(30);
const THROTTLED_RETRY_AFTER: Duration = Duration::from_secs(300);
/// The most attempts that one reconciler begins for a job in a pass. Each changes the job, so the next pass continues.
const MAX_BEGUN: usize = 256;

/// Whether a task may be stopped.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Verdict {
    Ready,
    /// The node is to begin an attempt.
    Begin(Preparation),
    /// An attempt is running. Quick ones show no activity.
    Running(Option<String>),
    /// No further attempt is made for now.
    Failed(String),
}

/// The next task of a slot.
#[derive(Clone, Copy)]
pub(crate) struct Successor<'a> {
    /// The task that it replaces, or itself if it is pending.
    pub(crate) waiting: &'a Task,
    pub(crate) version: JobVersion,
    pub(crate) node: NodeId,
}

/// Whether the tasks of `spec` are prepared for.
pub(crate) fn applies(tick: &Tick<'_>, spec: &JobSpec) -> bool {
    !tick.is_simulated && is_needed(spec)
}

/// The same outside a dry run.
pub(crate) fn is_needed(spec: &JobSpec) -> bool {
    spec.containers.values().any(|container| match container.runtime {
        RuntimeKind::Docker => true,
        RuntimeKind::Process | RuntimeKind::Fake => container.references().next().is_some(),
    })
}

/// How far the successor's node is. Failures before `since` are forgiven.
pub(crate) fn check(view: &State, successor: Successor<'_>, since: Timestamp) -> Verdict {
    check_for(view, successor.waiting.job, successor, since)
}

/// The same for a successor in `job`, which need not be the job of the task that it replaces.
pub(crate) fn check_for(view: &State, job: JobId, successor: Successor<'_>, since: Timestamp) -> Verdict {
    let Successor { waiting, version, node } = successor;
    let record = view.preparation_of(job, waiting.slot, version);
    let begin = |failures| {
        Verdict::Begin(Preparation {
            job: job.0,
            slot: waiting.slot.0,
            version: version.0,
            node: node.0,
            task: waiting.id.0,
            attempt: record.map_or(0, |record| record.attempt),
            state: PreparationState::Running.into(),
            failures,
            ..Preparation::default()
        })
    };
    let Some(record) = record else { return begin(Vec::new()) };
    let is_same_node = record.node == node.0;
    match record.state() {
        PreparationState::Ready if is_same_node => Verdict::Ready,
        PreparationState::Running if is_same_node => Verdict::Running(activity(view, record)),
        PreparationState::Failed if record.updated_ms < since.as_millis() => begin(Vec::new()),
        PreparationState::Failed if is_hopeless(record, node) => Verdict::Failed(failure(view, record)),
        _ => begin(record.failures.clone()),
    }
}

fn is_hopeless(record: &Preparation, next: NodeId) -> bool {
    let mut failures = record.failures.iter();
    failures.len() >= MAX_ATTEMPTS
        || failures.any(|one| one.throttled || one.stalled || (one.permanent && one.node == next.0))
}

fn node_name(view: &State, node: u32) -> &str {
    view.node(NodeId(node)).map_or("a removed node", |node| node.name.as_str())
}

fn activity(view: &State, record: &Preparation) -> Option<String> {
    let node = node_name(view, record.node);
    (!record.activity.is_empty()).then(|| format!("preparing {node}: {}", record.activity))
}

fn failure(view: &State, record: &Preparation) -> String {
    // A cause that lasts says more than a node that went away.
    let lasting = record.failures.iter().find(|one| one.permanent || one.throttled);
    let Some(shown) = lasting.or(record.failures.last()) else { return String::new() };
    format!("{} could not prepare: {}", node_name(view, shown.node), shown.reason)
}

/// What a waiting task shows of its preparation: the text, and whether it has failed.
pub(crate) fn status(view: &State, waiting: &Task) -> Option<(String, bool)> {
    let newest = view.job(waiting.job)?.version;
    let record = view.preparation(waiting, newest).or_else(|| view.preparation(waiting, waiting.version))?;
    match record.state() {
        PreparationState::Running => activity(view, record).map(|text| (text, false)),
        PreparationState::Failed => Some((failure(view, record), true)),
        PreparationState::Ready | PreparationState::Unspecified => None,
    }
}

/// The command that begins attempts, if there are any.
pub(crate) fn command(mut begin: Vec<Preparation>) -> Option<Command> {
    begin.truncate(MAX_BEGUN);
    (!begin.is_empty()).then(|| ImageOperation { begin, ..ImageOperation::default() }.into())
}

/// Whether a record has served its purpose, or is too old to be relied on.
#[must_use]
pub fn is_obsolete(view: &State, record: &Preparation, now: Timestamp) -> bool {
    let Some(waiting) = view.task(TaskId(record.task)) else { return true };
    let Some(job) = view.job(JobId(record.job)).filter(|job| job.status.wants_tasks()) else { return true };
    if !waiting.is_live() {
        // The result still leads the successor to its node, however long the old task takes to stop.
        let awaits_node = view.tasks_of_slot(job.id, waiting.slot).any(|task| task.is_unplaced());
        return record.state() != PreparationState::Ready || !awaits_node;
    }
    let age = now.since(Timestamp::from_millis(record.updated_ms));
    match record.state() {
        PreparationState::Ready => age >= READY_FOR,
        PreparationState::Failed if record.failures.iter().any(|one| one.throttled) => {
            age >= THROTTLED_RETRY_AFTER
        }
        PreparationState::Failed | PreparationState::Unspecified => age >= RETRY_AFTER,
        PreparationState::Running => {
            let version = JobVersion(record.version);
            let refresh = view.deployment(job).and_then(|deployment| deployment.unfinished_refresh());
            let is_refreshed = refresh.is_some_and(|one| one.successors.values().any(|to| *to == version.0));
            !(version == waiting.version || version == job.version || is_refreshed)
        }
    }
}
