//! Commands on tasks.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{
    Explanation, Job, JobId, JobKind, JobSpec, JobVersion, Node, NodeId, NodeStatus, Revision, Slot,
    SlotRole, Task, TaskEdit, TaskId, TaskState, TaskStatus, Tracking,
};

use crate::{
    Change, Event, NewTasks, Object, Receipt, Rejection, Report, SeenTask, State, TaskOrder,
    apply::Edit,
    feature::Feature,
    rollout::{SlotHeads, dependencies, tracking},
    tables::event,
    volume::hostnames,
};

/// Creates tasks only in slots without a live one, so that concurrent plans cannot fill a slot twice.
pub(super) fn create(
    state: &mut State,
    at: Revision,
    job: JobId,
    version: JobVersion,
    groups: &[NewTasks],
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    let Some(record) = state.job(job).cloned() else {
        return Err(Rejection::Gone { what: "job", id: u64::from(job.0) });
    };
    if !record.specs.contains_key(&version) {
        return Err(Rejection::Gone { what: "job version", id: u64::from(version.0) });
    }
    if !record.status.wants_tasks() {
        let why = "tasks are created for active jobs only";
        return Err(Rejection::WrongJobStatus { id: job, status: record.status.as_str(), why });
    }
    let first = TaskId(state.meta.next_task);
    let mut count = 0;
    for group in groups {
        for offset in 0..group.count {
            let slot = Slot(group.first.0.saturating_add(offset));
            let earlier: Vec<&Task> = state.tasks_of_slot(job, slot).map(AsRef::as_ref).collect();
            if earlier.iter().any(|t| t.is_live()) || !state.is_granted(&record, slot) {
                continue;
            }
            let heads = SlotHeads::of(&earlier).filter(|_| state.has(Feature::Deployments));
            let tracking = heads
                .map(|heads| tracking::inherit(state, heads, SlotRole::Primary, version, group.attempt))
                .unwrap_or_default();
            let task = Task { tracking, ..new_task(state, at, job, version, slot, group) };
            let task = state.put_task(task);
            events.push(event(at, Change::Created, Object::Task(task)));
            count += 1;
        }
    }
    if count > 0 {
        dependencies::record_start(state, job, version);
    }
    Ok(Receipt::Tasks { first, count })
}

pub(crate) fn new_task(
    state: &mut State,
    at: Revision,
    job: JobId,
    version: JobVersion,
    slot: Slot,
    group: &NewTasks,
) -> Task {
    let id = TaskId(state.meta.next_task);
    state.meta.next_task += 1;
    let now = state.now();
    Task {
        id,
        job,
        version,
        slot,
        attempt: group.attempt,
        node: None,
        desired: TaskState::Running,
        restarts_asked: 0,
        not_before: state.limit_planned(group.not_before),
        status: TaskStatus::by_manager(TaskState::Pending, now),
        explanation: None,
        created: at,
        created_at: now,
        changed: at,
        edit: None,
        tracking: Tracking::default(),
    }
}

/// Assigns tasks to nodes. Placements that no longer fit are refused individually.
pub(crate) fn assign(
    state: &mut State,
    at: Revision,
    placements: &[(TaskId, NodeId)],
    events: &mut Vec<Event>,
) -> Receipt {
    let mut refused = Vec::new();
    let mut changed = 0;
    let mut neighbors = crate::Neighbors::default();
    for (id, node) in placements {
        let placed = placeable(state, &mut neighbors, *id, *node)
            .and_then(|task| Some((state.allocate_network(&task, *node)?, task)));
        let placed = placed
            .and_then(|(allocation, task)| Some((allocation, state.choose_devices(&task, *node)?, task)));
        let Some((allocation, devices, task)) = placed else {
            refused.push(*id);
            continue;
        };
        state.attach_network(task.job, allocation);
        crate::volume::bind(state, &task, *node, events);
        let status = TaskStatus::by_manager(TaskState::Assigned, state.now());
        let task = Task {
            node: Some(*node),
            tracking: crate::device::record(tracking::observe(state, at, &task, &status), devices),
            status,
            explanation: None,
            changed: at,
            ..(*task).clone()
        };
        let task = hostnames::name(state, task, *node);
        let task = state.put_task(crate::promise::fences::assigned(state, task));
        neighbors.record(state, &task);
        events.push(event(at, Change::Updated, Object::Task(task)));
        changed += 1;
    }
    Receipt::Changed { changed, refused }
}

/// Returns the task if it still fits the node. This check makes optimistic plans safe, like Nomad's plan applier.
fn placeable(state: &State, neighbors: &mut crate::Neighbors, id: TaskId, node: NodeId) -> Option<Arc<Task>> {
    let task = state.task(id).filter(|t| t.is_unplaced() && !state.awaits_predecessor(t))?;
    let node = state.node(node)?;
    let spec = state.placement_spec(task).filter(|spec| node.facts.supports(spec.agent_version()))?;
    let admitted = match state.pinned_node(task) {
        Some(pinned) if state.returns_to_data(task) => pinned == node.id && node.takes_returning_task(),
        Some(pinned) => pinned == node.id && node.takes_pinned_task(spec.kind.is_global()),
        None => node.takes_tasks(),
    };
    if !admitted || (state.has(Feature::Deployments) && spec.placement.violated_by(node).is_some()) {
        return None;
    }
    let free = node.facts.allocatable().minus(state.usage(node.id));
    (spec.reserve().fits(free)
        && below_task_limit(state, node)
        && ports_free(state, node, spec)
        && neighbors.violation(state, task, spec, node).is_none()
        && crate::volume::fits(state, node, task, spec)
        && below_max_per_node(state, node, task, spec))
    .then(|| task.clone())
}

/// Earlier releases do not check this, and their entries must apply as they did.
fn below_task_limit(state: &State, node: &Node) -> bool {
    let limit = node.facts.max_tasks;
    !state.has(Feature::Caps) || limit == 0 || state.active_task_count(node.id) < limit
}

fn ports_free(state: &State, node: &Node, spec: &JobSpec) -> bool {
    let wanted: BTreeSet<_> = spec.host_ports().collect();
    wanted.is_empty() || !state.host_ports_on(node.id).any(|port| wanted.contains(&port))
}

fn below_max_per_node(state: &State, node: &Node, task: &Task, spec: &JobSpec) -> bool {
    let most = spec.placement.max_per_node as usize;
    most == 0 || state.tasks_on(node.id).filter(|t| t.job == task.job && t.holds_resources()).count() < most
}

/// The task with a higher desired state. A task without a node ends at once: nobody else will report it.
pub(crate) fn with_desired(old: &Task, desired: TaskState, edit: &Arc<TaskEdit>) -> Task {
    let mut task = Task { desired, changed: edit.revision, edit: Some(edit.clone()), ..old.clone() };
    if task.node.is_none() && desired >= TaskState::Shutdown && !task.status.state.is_terminal() {
        task.status = TaskStatus::by_manager(TaskState::Shutdown, edit.at);
        task.explanation = None;
    }
    task
}

/// Raises the desired state.
pub(crate) fn set_desired(
    state: &mut State,
    edit: &Edit,
    desired: TaskState,
    tasks: &[TaskId],
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    if !desired.may_be_desired() {
        let mut list = quorate_model::InvalidList::default();
        // This text is stored in the replicated state and covered by its digest: do not reword.
        list.push("desired", format!("{desired} cannot be desired"));
        return Err(Rejection::Invalid(list));
    }
    let at = edit.at;
    let stamp = edit.of_tasks(state);
    let mut changed = 0;
    let mut refused = Vec::new();
    for id in tasks {
        let Some(old) = state.task(*id).filter(|t| t.desired < desired).cloned() else {
            refused.push(*id);
            continue;
        };
        let task = state.put_task(with_desired(&old, desired, &stamp));
        events.push(event(at, Change::Updated, Object::Task(task)));
        changed += 1;
    }
    Ok(Receipt::Changed { changed, refused })
}

/// Stores the scheduler's explanations on pending tasks.
pub(super) fn explain(
    state: &mut State,
    at: Revision,
    groups: &[(Arc<Explanation>, Vec<TaskId>)],
    events: &mut Vec<Event>,
) -> Receipt {
    let mut changed = 0;
    let mut refused = Vec::new();
    for (explanation, tasks) in groups {
        for id in tasks {
            let waiting =
                state.task(*id).filter(|t| t.is_unplaced() && t.explanation.as_ref() != Some(explanation));
            let Some(old) = waiting.cloned() else {
                refused.push(*id);
                continue;
            };
            let task = state.put_task(Task {
                explanation: Some(explanation.clone()),
                changed: at,
                ..(*old).clone()
            });
            events.push(event(at, Change::Updated, Object::Task(task)));
            changed += 1;
        }
    }
    Receipt::Changed { changed, refused }
}

/// Records an agent's reports. Stale or regressing reports, and those for unknown tasks or other nodes' tasks, are
/// refused individually.
pub(super) fn report(
    state: &mut State,
    at: Revision,
    node: NodeId,
    reports: &[Report],
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    if state.node(node).is_none() {
        return Err(Rejection::Gone { what: "node", id: u64::from(node.0) });
    }
    let mut changed = 0;
    let mut refused = Vec::new();
    for report in reports {
        let new = &report.status;
        let old = state.task(report.task).filter(|t| {
            t.node == Some(node)
                && new.state.may_be_reported()
                && new.state >= t.status.state
                && new.seq > t.status.seq
                && !t.status.state.is_terminal()
        });
        let Some(old) = old.cloned() else {
            refused.push(report.task);
            continue;
        };
        let status = new.clone().with_reason(&new.reason);
        write_status(state, at, &old, status, events);
        changed += 1;
    }
    Ok(Receipt::Changed { changed, refused })
}

/// Writes a status and, if it is terminal, updates the job's counts.
pub(crate) fn write_status(
    state: &mut State,
    at: Revision,
    old: &Task,
    status: TaskStatus,
    events: &mut Vec<Event>,
) {
    let ended = !old.status.state.is_terminal() && status.state.is_terminal();
    let tracking = tracking::observe(state, at, old, &status);
    let task = state.put_task(Task { status, tracking, changed: at, ..old.clone() });
    events.push(event(at, Change::Updated, Object::Task(task.clone())));
    if ended && let Some(job) = state.job(task.job).cloned() {
        count_end(state, at, &job, &task, events);
    }
}

fn count_end(state: &mut State, at: Revision, job: &Job, task: &Task, events: &mut Vec<Event>) {
    let counts = job.spec().is_some_and(|spec| match spec.kind {
        // A node can return with the success of a task that was replaced.
        JobKind::Batch { completions, .. } => {
            job.succeeded < completions || !state.has(Feature::BatchPolicies)
        }
        kind => kind.is_batch(),
    });
    let done = counts && task.status.state == TaskState::Complete;
    let failed = task.status.state.is_failure();
    if !job.is_current(task.version) || (!done && !failed) {
        return;
    }
    if done && !crate::one_shot::count_success(state, at, job, task) {
        return;
    }
    if done && !crate::batch::count_success(state, job, task.slot) {
        return;
    }
    let job = state.put_job(Job {
        succeeded: job.succeeded.saturating_add(u32::from(done)),
        failed: job.failed.saturating_add(u32::from(failed)),
        changed: job.changed.max(at),
        ..job.clone()
    });
    events.push(event(at, Change::Updated, Object::Job(job)));
}

/// Orphans tasks whose node is down.
pub(super) fn orphan(state: &mut State, at: Revision, tasks: &[TaskId], events: &mut Vec<Event>) -> Receipt {
    let mut changed = 0;
    let mut refused = Vec::new();
    for id in tasks {
        let lost = state.task(*id).filter(|t| {
            !t.status.state.is_terminal()
                && t.node.and_then(|n| state.node(n)).is_some_and(|n| n.status == NodeStatus::Down)
        });
        let Some(old) = lost.cloned() else {
            refused.push(*id);
            continue;
        };
        // This text is stored in the replicated state and covered by its digest: do not reword.
        let status = TaskStatus { state: TaskState::Orphaned, at: state.now(), ..old.status.clone() }
            .with_reason("its node is lost for too long");
        write_status(state, at, &old, status, events);
        changed += 1;
    }
    Receipt::Changed { changed, refused }
}

/// Deletes tasks that ended.
pub(super) fn remove(state: &mut State, at: Revision, tasks: &[TaskId], events: &mut Vec<Event>) -> Receipt {
    let mut changed = 0;
    let mut refused = Vec::new();
    for id in tasks {
        let Some(task) = state.task(*id).filter(|t| t.status.state.is_terminal()).cloned() else {
            refused.push(*id);
            continue;
        };
        hostnames::remember(state, &task);
        state.drop_task(&task);
        events.push(event(at, Change::Deleted, Object::Task(task)));
        changed += 1;
    }
    Receipt::Changed { changed, refused }
}

/// Requests in-place restarts. Unassigned and stopping tasks are refused individually.
pub(crate) fn restart(state: &mut State, edit: &Edit, tasks: &[TaskId], events: &mut Vec<Event>) -> Receipt {
    let at = edit.at;
    let stamp = edit.of_tasks(state);
    let mut changed = 0;
    let mut refused = Vec::new();
    for id in tasks {
        let Some(old) = state.task(*id).filter(|t| t.node.is_some() && t.is_live()).cloned() else {
            refused.push(*id);
            continue;
        };
        let restarts_asked = old.restarts_asked.saturating_add(1);
        let edit = Some(stamp.clone());
        let tracking = crate::control::resumed(state, &old);
        let task = state.put_task(Task { restarts_asked, changed: at, edit, tracking, ..(*old).clone() });
        events.push(event(at, Change::Updated, Object::Task(task)));
        changed += 1;
    }
    Receipt::Changed { changed, refused }
}

/// Stops, restarts or signals one task.
pub(super) fn order(
    state: &mut State,
    edit: &Edit,
    id: TaskId,
    order: &TaskOrder,
    expect: Option<SeenTask>,
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    let Some(old) = state.task(id).cloned() else { return Err(Rejection::TaskNotFound { task: id }) };
    let stored = SeenTask { task: id, edited: old.edited() };
    if let Some(sent) = expect.filter(|sent| *sent != stored) {
        // An unedited task is attributed to the control plane. Stored in the replicated state: do not reword.
        let made = || ("the control plane".into(), old.created_at);
        let (by, at) = old.edit.as_ref().map_or_else(made, |edit| (edit.by.clone(), edit.at));
        return Err(Rejection::TaskMoved { stored, sent, by, at });
    }
    // This text is stored in the replicated state and covered by its digest: do not reword.
    let (possible, what) = match order {
        TaskOrder::Stop => (old.desired < TaskState::Shutdown, "stopped"),
        TaskOrder::Restart => (old.node.is_some() && old.is_live(), "restarted"),
        TaskOrder::Signal(_) => (old.holds_resources(), "signalled"),
    };
    if !possible {
        // This text is stored in the replicated state and covered by its digest: do not reword.
        let why = match (old.node, old.status.state) {
            (_, state) if state.is_terminal() => format!("it is {state}"),
            (None, _) => "it waits for a node".to_owned(),
            _ => "it was asked to stop already".to_owned(),
        };
        return Err(Rejection::TaskNotRunning { task: id, why: format!("cannot be {what}: {why}") });
    }
    match order {
        TaskOrder::Stop => set_desired(state, edit, TaskState::Shutdown, &[id], events).map(drop)?,
        TaskOrder::Restart => drop(restart(state, edit, &[id], events)),
        TaskOrder::Signal(_) => {}
    }
    let edited = state.task(id).map_or(stored.edited, |task| task.edited());
    Ok(Receipt::Task { id, edited })
}
