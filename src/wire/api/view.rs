//! Objects of the state as clients see them.

use quorate_model::{
    Explanation, HealthState, Job, JobStatus, Manager, Name, Node, NodeStatus, RaftId, Resources, Task,
    TaskEvent, TaskState,
};
use quorate_state::{SeenTask, State, network::address_text, one_shot, pb::NetworkAttachment};

use super::{
    deployment::deployment,
    etag::{etag, task_etag},
    job_summary::JobSummary,
    outcome::could_not_start,
};
use crate::{common::timestamp, generated::api as pb};

/// A job with the counts of its tasks.
#[must_use]
pub fn job(state: &State, job: &Job) -> pb::Job {
    let nodes_waiting_for_quota =
        state.quota_charge(job).map(|one| one.waiting_nodes).filter(|nodes| *nodes > 0);
    let mut waiting_for = if job.status.wants_tasks() { state.unmet_dependencies(job) } else { Vec::new() };
    waiting_for.extend(one_shot::awaited_copies(state, job, state.now()).iter().map(ToString::to_string));
    pb::Job {
        waiting_for,
        nodes_waiting_for_quota,
        ..super::batch::with_batch(state, job, counted_job(job, &JobSummary::of(state, job)))
    }
}

/// A job with precomputed task counts.
#[must_use]
pub fn counted_job(job: &Job, summary: &JobSummary) -> pb::Job {
    pb::Job {
        namespace: job.namespace.as_str().to_owned(),
        name: job.name.as_str().to_owned(),
        version: job.version.0,
        status: job_status(job.status).into(),
        spec: job.spec().map(|spec| (&**spec).into()),
        counts: Some(summary.counts),
        etag: etag(job.edited),
        revision: job.changed.0,
        create_time: Some(timestamp(job.created_at)),
        update_time: Some(timestamp(job.changed_at)),
        converged: summary.converged,
        edited_by: job.edited_by.to_string(),
        edit_time: Some(timestamp(job.edited_at)),
        edit_revision: job.edited.0,
        deployment: summary.deployment.as_ref().and_then(deployment),
        waiting_for: Vec::new(),
        nodes_waiting_for_quota: None,
        settled: summary.settled,
        has_failed: summary.has_failed,
        template: None,
        run_of: String::new(),
        failure_reason: String::new(),
    }
}

/// A job's lifecycle status.
#[must_use]
pub fn job_status(status: JobStatus) -> pb::JobStatus {
    match status {
        JobStatus::Active => pb::JobStatus::Active,
        JobStatus::Complete => pb::JobStatus::Complete,
        JobStatus::Failed => pb::JobStatus::Failed,
        JobStatus::Stopped => pb::JobStatus::Stopped,
        JobStatus::Purging => pb::JobStatus::Purging,
    }
}

/// Converts a node's status.
#[must_use]
pub fn node_status(status: NodeStatus) -> pb::NodeStatus {
    match status {
        NodeStatus::Ready => pb::NodeStatus::Ready,
        NodeStatus::Down => pb::NodeStatus::Down,
    }
}

/// The job and node details shown with a task.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskSetting {
    /// Namespace and name of its job.
    pub job: Option<(Name, Name)>,
    /// Its node.
    pub node: Option<Name>,
    /// Whether that node is down.
    pub node_down: bool,
    /// Its address and ports.
    pub attachment: Option<Box<NetworkAttachment>>,
}

/// A task with the names of its job and node.
#[must_use]
pub fn task(state: &State, task: &Task) -> pb::Task {
    let job = state.job(task.job).map(|job| (job.namespace.clone(), job.name.clone()));
    let node = task.node.and_then(|id| state.node(id));
    let node_down = node.is_some_and(|node| node.status == NodeStatus::Down);
    let node = node.map(|node| node.name.clone());
    let attachment = shown_attachment(state, task);
    let mut shown = task_in(task, &TaskSetting { job, node, node_down, attachment });
    if shown.reason.is_empty() {
        shown.reason = state.waiting_reason(task).unwrap_or_default();
    }
    shown
}

/// A task's address and ports, with the node addresses of its ingress ports, which only its spec stores.
#[must_use]
pub fn shown_attachment(state: &State, task: &Task) -> Option<Box<NetworkAttachment>> {
    let mut attachment = state.attachment_record(task)?;
    let declared = state.spec_of(task).into_iter().flat_map(|spec| &spec.ports);
    for (name, declared) in declared.filter(|(_, port)| port.is_ingress()) {
        if let Some(port) = attachment.ports.iter_mut().find(|port| port.name == name.as_str()) {
            declared.host_ip().unwrap_or_default().clone_into(&mut port.ingress_ip);
        }
    }
    Some(Box::new(attachment))
}

/// A task whose job and node were already looked up.
#[must_use]
pub fn task_in(task: &Task, setting: &TaskSetting) -> pb::Task {
    let text = |name: Option<&Name>| name.map_or_else(String::new, |name| name.as_str().to_owned());
    let mut shown = pb::Task {
        id: task.id.to_string(),
        namespace: text(setting.job.as_ref().map(|(namespace, _)| namespace)),
        job: text(setting.job.as_ref().map(|(_, name)| name)),
        job_version: task.version.0,
        slot: task.slot.0,
        node: text(setting.node.as_ref()),
        desired_state: task_state(task.desired).into(),
        state: task_state(task.status.state).into(),
        reason: reason(task, setting),
        preempted_by: task.tracking.preempted_by().map(|by| by.task.to_string()).unwrap_or_default(),
        devices: task.tracking.devices().to_vec(),
        exit_code: task.status.exit_code,
        restarts: task.status.restarts,
        attempt: task.attempt,
        instance: task.status.instance.to_string(),
        placement_failure: task.explanation.as_deref().filter(|_| task.is_unplaced()).map(failure),
        create_time: Some(timestamp(task.created_at)),
        state_time: Some(timestamp(task.status.at)),
        running_since: task.status.running_since.map(timestamp),
        revision: task.changed.0,
        not_before: Some(task.not_before).filter(|at| at.as_millis() > 0).map(timestamp),
        events: task.status.events.iter().map(event).collect(),
        restarts_asked: task.restarts_asked,
        node_down: setting.node_down,
        etag: task_etag(SeenTask { task: task.id, edited: task.edited() }),
        health: health(task).into(),
        health_output: task
            .status
            .health
            .as_ref()
            .map(|health| health.output.to_string())
            .unwrap_or_default(),
        ready: task.is_live() && task.status.is_ready() && !setting.node_down,
        runtime_down: task.status.unknown,
        address: address_text(setting.attachment.as_ref().map_or(0, |held| held.address)),
        ports: setting.attachment.as_ref().map(|held| held.ports.clone()).unwrap_or_default(),
        networks: setting
            .attachment
            .iter()
            .flat_map(|held| &held.networks)
            .map(|one| one.name.clone())
            .collect(),
        containers: task.status.containers.to_vec(),
        could_not_start: false,
        suspension: if task.status.is_suspended() { task.status.suspension.into() } else { 0 },
    };
    shown.could_not_start = could_not_start(&shown);
    shown
}

/// Whoever may read a task may have no right to know the jobs of other namespaces.
fn reason(task: &Task, setting: &TaskSetting) -> String {
    let Some(by) = task.tracking.preempted_by() else { return task.status.reason.to_string() };
    let own = setting.job.as_ref().map(|(namespace, _)| namespace.as_str());
    let is_same_namespace = by.job.split('/').next() == own;
    if is_same_namespace {
        format!("preempted by {by}")
    } else {
        format!("preempted by a job in another namespace (task {}, priority {})", by.task, by.priority)
    }
}

fn health(task: &Task) -> pb::TaskHealth {
    match task.status.health.as_ref().filter(|_| task.is_up()).map(|health| health.state) {
        None => pb::TaskHealth::Unspecified,
        Some(HealthState::Starting) => pb::TaskHealth::Starting,
        Some(HealthState::Healthy) => pb::TaskHealth::Healthy,
        Some(HealthState::Unhealthy) => pb::TaskHealth::Unhealthy,
    }
}

fn event(event: &TaskEvent) -> pb::TaskEvent {
    pb::TaskEvent {
        // The numbers of the API are those of the model.
        kind: i32::from(event.kind.number()),
        time: Some(timestamp(event.at)),
        code: event.code,
        detail: event.detail.as_deref().unwrap_or_default().to_owned(),
    }
}

/// Converts a task state. The API uses the model's numbers, except that zero means "unset".
#[must_use]
pub fn task_state(state: TaskState) -> pb::TaskState {
    match state {
        TaskState::New => pb::TaskState::New,
        TaskState::Pending => pb::TaskState::Pending,
        TaskState::Assigned => pb::TaskState::Assigned,
        TaskState::Accepted => pb::TaskState::Accepted,
        TaskState::Preparing => pb::TaskState::Preparing,
        TaskState::Ready => pb::TaskState::Ready,
        TaskState::Starting => pb::TaskState::Starting,
        TaskState::Running => pb::TaskState::Running,
        TaskState::Complete => pb::TaskState::Complete,
        TaskState::Shutdown => pb::TaskState::Shutdown,
        TaskState::Failed => pb::TaskState::Failed,
        TaskState::Rejected => pb::TaskState::Rejected,
        TaskState::Remove => pb::TaskState::Remove,
        TaskState::Orphaned => pb::TaskState::Orphaned,
    }
}

/// Converts a placement failure.
#[must_use]
pub fn failure(explanation: &Explanation) -> pb::PlacementFailure {
    let reasons = explanation.reasons.iter().map(|reason| pb::PlacementReason {
        filter: reason.filter.as_str().to_owned(),
        nodes: reason.nodes,
        detail: reason.detail.clone(),
    });
    pb::PlacementFailure {
        nodes_evaluated: explanation.total,
        reasons: reasons.collect(),
        summary: explanation.to_string(),
    }
}

/// A node with its reservations. Omits `last_heard`, `orphans` and `warnings`, which only the leader knows.
#[must_use]
pub fn node(state: &State, node: &Node) -> pb::Node {
    let mut shown = node_with(node, state.usage(node.id), state.active_task_count(node.id));
    let holders = state.device_holders(node.id);
    for (shown, device) in shown.devices.iter_mut().zip(&node.facts.devices) {
        shown.task = holders.get(&(&*device.kind, &*device.id)).map(ToString::to_string).unwrap_or_default();
    }
    shown
}

/// A node with precomputed reservations and task count.
#[must_use]
pub fn node_with(node: &Node, reserved: Resources, tasks: u32) -> pb::Node {
    let facts = &node.facts;
    let runtimes = facts.runtimes.iter();
    pb::Node {
        name: node.name.as_str().to_owned(),
        status: node_status(node.status).into(),
        reason: node.reason.clone(),
        eligible: node.eligible,
        hostname: facts.hostname.clone(),
        os: facts.os.clone(),
        arch: facts.arch.clone(),
        agent_version: facts.agent_version.clone(),
        labels: node.all_labels(),
        runtimes: runtimes.map(|(kind, version)| (kind.as_str().to_owned(), version.clone())).collect(),
        capacity: Some(facts.capacity.into()),
        allocatable: Some(facts.allocatable().into()),
        reserved: Some(reserved.into()),
        tasks,
        status_time: Some(timestamp(node.status_since)),
        revision: node.changed.0,
        conditions: facts
            .conditions
            .iter()
            .map(|(kind, text)| pb::NodeCondition { kind: kind.as_str().to_owned(), message: text.clone() })
            .collect(),
        last_heard: None,
        orphans: 0,
        etag: etag(node.changed),
        max_tasks: facts.max_tasks,
        devices: facts
            .devices
            .iter()
            .map(|one| pb::NodeDevice {
                kind: one.kind.clone(),
                id: one.id.clone(),
                model: one.model.clone(),
                task: String::new(),
            })
            .collect(),
        capabilities: facts.capabilities.iter().cloned().collect(),
        kernel: facts.kernel.clone(),
        role: if node.manager { "manager" } else { "agent" }.to_owned(),
        drain: node.drain.as_ref().map(|drain| pb::NodeDrain {
            start_time: Some(timestamp(drain.started_at)),
            deadline: drain.deadline.map(timestamp),
            ignore_global: drain.ignore_global,
            message: drain.message.clone(),
            complete: drain.completed_at.is_some(),
            move_volumes: drain.move_volumes,
        }),
        warnings: Vec::new(),
    }
}

/// A manager. The caller supplies its Raft role, which is not in the state.
#[must_use]
pub fn manager(
    manager: &Manager,
    role: pb::ManagerRole,
    leader: bool,
    matched_index: Option<u64>,
) -> pb::Manager {
    pb::Manager {
        name: manager.name.as_str().to_owned(),
        raft_id: raft_id(manager.id),
        api_address: manager.api_addr.clone(),
        agent_address: manager.agent_addr.clone(),
        raft_address: manager.raft_addr.clone(),
        binary_version: manager.binary_version.clone(),
        role: role.into(),
        leader,
        matched_index,
        gave_up: manager.gave_up.as_ref().map(ToString::to_string).unwrap_or_default(),
        ..pb::Manager::default()
    }
}

/// A Raft id as users see it: 16 hexadecimal digits.
#[must_use]
pub fn raft_id(id: RaftId) -> String {
    format!("{:016x}", id.0)
}
