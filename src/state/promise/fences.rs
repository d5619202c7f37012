//! What the promise asks of tasks: a fence if they mount promised data, and a limit on the delay of their restarts.
//!
//! A spec does not show the volumes of its images, nor who else mounts its data. So both are part of a task's control, which
//! can change while it runs.

use std::time::Duration;

use quorate_model::{
    Job, Task, TaskState,
    control::{ContainerControl, TaskControl},
    group,
    protection::promotion_limit,
};

use crate::{
    Change, Object, State,
    apply::Transaction,
    feature::{AgentFeatures as _, Feature},
    pb::FenceSync,
    tables::event,
    volume::{
        groups::{self, Group},
        mounted_by, policies,
    },
};

impl State {
    /// Whether the agent of a task is asked to stop it without a lease.
    #[must_use]
    pub fn needs_lease(&self, task: &Task) -> bool {
        task.control().is_fenced() || self.is_single_instance(task)
    }

    /// Whether a task is certain to stop without a lease.
    #[must_use]
    pub fn is_fenced(&self, task: &Task) -> bool {
        if self.is_single_instance(task) || is_confirmed(task) {
            return true;
        }
        if !task.is_unplaced() || !self.has(Feature::Fences) {
            return false;
        }
        // A task without a node stands for its predecessor, which may still run on a node that is cut off.
        let predecessor = self.tasks_of_slot(task.job, task.slot).rfind(|other| other.node.is_some());
        let may_run = |state: TaskState| state == TaskState::Orphaned || !state.is_terminal();
        match predecessor {
            Some(other) if may_run(other.status.state) => is_confirmed(other),
            _ => starts_fenced(self, task),
        }
    }

    fn is_single_instance(&self, task: &Task) -> bool {
        self.spec_of(task).is_some_and(|spec| spec.single_instance())
    }
}

pub(crate) fn is_confirmed(task: &Task) -> bool {
    task.control().fenced_since().is_some_and(|generation| task.status.control_done >= generation)
}

/// Whether the promise fences the tasks of a group. Without a copy that could take over, that would only add outages.
#[must_use]
pub fn are_required<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> bool {
    policies::is_promised(state, group)
        && promotion_limit(&policies::standby(state, namespace, group)).is_some()
        && group.immovable(state).is_none()
}

/// Reads only the task's own stack, so that an assignment stays cheap. [`sync`] covers data that is shared beyond it.
fn starts_fenced(state: &State, task: &Task) -> bool {
    let Some(job) = state.job(task.job) else { return false };
    let mounted: Vec<String> = mounted_by(state, task).collect();
    if mounted.is_empty() {
        return false;
    }
    let jobs = state.with_stack_jobs(job);
    if !jobs.iter().filter_map(|job| job.spec()).any(|spec| spec.promises_data()) {
        return false;
    }
    let namespace = job.namespace.as_str();
    let is_mounted = |group: &&Group<'_>| group.names().any(|name| mounted.iter().any(|own| own == name));
    groups::of_jobs(state, namespace, &jobs)
        .iter()
        .filter(is_mounted)
        .any(|group| are_required(state, namespace, group))
}

fn has_current_agent(state: &State, task: &Task) -> bool {
    state.node_of(task).is_some_and(|node| node.facts.has(Feature::Fences))
}

fn millis(limit: Option<Duration>) -> u64 {
    limit.map_or(0, |limit| u64::try_from(limit.as_millis()).unwrap_or(u64::MAX))
}

fn with_control(task: Task, control: TaskControl) -> Task {
    Task { tracking: task.tracking.with_hints(|hints| hints.control = Some(control).into()), ..task }
}

/// Completes a task that is being assigned. Its agent cannot have it without this, and so need not confirm it.
pub(crate) fn assigned(state: &State, task: Task) -> Task {
    if !state.has(Feature::Fences) || !has_current_agent(state, &task) {
        return task;
    }
    let limit = state.placement_spec(&task).and_then(|spec| spec.restart_delay_limit());
    let fenced_since = starts_fenced(state, &task).then_some(0);
    if limit.is_none() && fenced_since.is_none() {
        return task;
    }
    let inherited = task.control().to_message().unwrap_or_default();
    let control = TaskControl {
        fenced_since,
        max_restart_delay_ms: millis(limit),
        has_brief_fence: false,
        ..inherited
    };
    let task = with_control(task, control.clone());
    if fenced_since.is_some() && crate::fencing::suffices_briefly(state, &task) {
        return with_control(task, TaskControl { has_brief_fence: true, ..control });
    }
    task
}

/// The tasks of a group that lack their fence, or have one that they no longer need.
#[must_use]
pub fn outdated<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> Vec<&'a Task> {
    // The tasks of these are in a second group too, which decides.
    if group.is_split || group.is_shared() {
        return Vec::new();
    }
    let is_required = are_required(state, namespace, group);
    let mut tasks = group.placed_tasks(state);
    tasks.retain(|task| {
        task.is_live() && task.control().is_fenced() != is_required && has_current_agent(state, task)
    });
    tasks
}

pub(crate) fn sync(tx: &mut Transaction<'_>, FenceSync { namespace, name }: &FenceSync) {
    let view = tx.state.clone();
    for task in outdated(&view, namespace, &Group::containing(&view, namespace, name)) {
        let lacks_fence = !task.control().is_fenced();
        amend(tx, task, |control| {
            control.fenced_since = lacks_fence.then_some(control.generation);
            control.has_brief_fence = false;
        });
    }
}

/// Gives the tasks that stay under a job's new version its limit on restart delays.
pub(crate) fn limit_restart_delays(tx: &mut Transaction<'_>, job: &Job) {
    let view = tx.state.clone();
    let limit = job.spec().and_then(|spec| spec.restart_delay_limit());
    let staying = view.tasks_of(job.id).filter(|task| task.is_live() && job.is_current(task.version));
    for task in
        staying.filter(|task| task.control().max_restart_delay() != limit && has_current_agent(&view, task))
    {
        amend(tx, task, |control| control.max_restart_delay_ms = millis(limit));
    }
}

/// Changes the control of a placed task in a new generation, which its main container confirms.
fn amend(tx: &mut Transaction<'_>, task: &Task, edit: impl FnOnce(&mut TaskControl)) {
    let Some((main, _)) = tx.state.spec_of(task).and_then(|spec| group::main(&spec.containers)) else {
        return;
    };
    let mut control = task.control().to_message().unwrap_or_default();
    control.generation = control.generation.max(task.status.control_done).saturating_add(1);
    let request = control.containers.entry(main.to_string()).or_default();
    request.generation = control.generation;
    // A new generation would bring back the signal and the grace period of a request that is done.
    if !task.is_control_pending() {
        *request = ContainerControl { signal: String::new(), grace_ms: None, ..*request };
    }
    edit(&mut control);
    let task = tx.state.put_task(with_control(Task { changed: tx.edit.at, ..task.clone() }, control));
    tx.events.push(event(tx.edit.at, Change::Updated, Object::Task(task)));
}
