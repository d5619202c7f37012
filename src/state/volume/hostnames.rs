//! Keeps the host name of a replica, under which programs such as RabbitMQ file their data (ADR 0078).
//!
//! A task gets its name when it is assigned, and passes it on to the next task of its slot. A [`KeptHostname`] takes the place
//! of that predecessor after the job was removed, a backup was restored, or a container of Docker Compose was taken over.

use std::collections::BTreeMap;

use quorate_model::{
    InvalidList, Job, JobSpec, Name, NodeId, Slot, SlotRole, Task, TaskEventKind, TaskState, hostname,
    options::format::canonical,
};
use quorate_proto::common::{Format, ReplicaHostname};

use super::{groups::Group, mounted_by, wrong_state};
use crate::{
    Rejection, Resource, State,
    apply::Transaction,
    feature::{AgentFeatures as _, Feature},
    pb::{HostnamesKeep, KeptHostname},
};

const MAX_PER_NAMESPACE: usize = 10_000;
/// Bounds the tags of a backup. Data that more replicas share is not filed by their names.
const MAX_PER_VOLUME: usize = 16;
/// The engine names a container after this many digits of its ID.
const SHORT_ID: usize = 12;

impl Resource for KeptHostname {
    const KIND: u32 = 59;

    fn key(&self) -> String {
        let replica = self.replica.clone().unwrap_or_default();
        key(&self.namespace, &replica.job, Slot(replica.slot))
    }
}

fn key(namespace: &str, job: &str, slot: Slot) -> String {
    format!("{namespace}/{job}/{}", slot.0)
}

fn record_of<'a>(state: &'a State, job: &Job, slot: Slot) -> Option<&'a KeptHostname> {
    state.get(&key(job.namespace.as_str(), job.name.as_str(), slot))
}

/// The name that a task's agent must give it.
#[must_use]
pub fn assigned(spec: &JobSpec, task: &Task) -> Option<String> {
    let derived = || hostname::of_replica(&spec.name, task.slot);
    task.tracking.has_replica_hostname.then(|| task.tracking.hostname().map_or_else(derived, str::to_owned))
}

/// The name under which a task has run, unless its job has set it.
fn used_by(state: &State, task: &Task) -> Option<String> {
    let spec = state.spec_of(task).filter(|spec| spec.needs_replica_hostnames())?;
    assigned(spec, task).or_else(|| given_by_node(state, spec, task))
}

/// The name of a task that an earlier release has assigned or started.
fn given_by_node(state: &State, spec: &JobSpec, task: &Task) -> Option<String> {
    // An ended task has given up its attachment.
    let is_on_overlay = if task.holds_resources() {
        state.attachment(task).is_some_and(|attachment| attachment.address != 0)
    } else {
        state.network_need(task.job, spec).address
    };
    if is_on_overlay {
        return Some(hostname::of_task(&spec.name, task.id));
    }
    // Several containers have the name of their holder, whose ID no agent reports.
    let id = task.status.instance.get(..SHORT_ID).filter(|_| spec.containers.len() == 1)?;
    id.bytes().all(|digit| digit.is_ascii_hexdigit()).then(|| id.to_owned())
}

fn has_started(task: &Task) -> bool {
    let status = &task.status;
    status.state == TaskState::Running
        || status.running_since.is_some()
        || status.exit_code.is_some()
        || status.events.iter().any(|event| event.kind == TaskEventKind::Started)
}

/// The task whose name the slot passes on, unless its record is newer. A canary counts only if there is no other.
fn predecessor<'a>(state: &'a State, job: &Job, slot: Slot) -> Option<&'a Task> {
    let tasks = state.tasks_of_slot(job.id, slot).map(AsRef::as_ref);
    let named = tasks.filter(|task: &&Task| task.tracking.has_replica_hostname || has_started(task));
    let is_replica = |task: &Task| matches!(task.tracking.role, SlotRole::Primary | SlotRole::Displaced);
    let last = named.max_by_key(|task| (is_replica(task), task.id))?;
    record_of(state, job, slot).is_none_or(|record| last.id.0 >= record.next_task).then_some(last)
}

fn of_slot(state: &State, job: &Job, slot: Slot) -> String {
    let inherited = predecessor(state, job, slot).and_then(|task| used_by(state, task));
    let kept = || Some(record_of(state, job, slot)?.replica.as_ref()?.hostname.clone());
    inherited.or_else(kept).unwrap_or_else(|| hostname::of_replica(&job.name, slot))
}

/// Names a task that is being assigned to `node`. An older agent would ignore the name.
pub(crate) fn name(state: &State, mut task: Task, node: NodeId) -> Task {
    let is_supported = state.has(Feature::ReplicaHostnames)
        && state.node(node).is_some_and(|node| node.facts.has(Feature::ReplicaHostnames));
    let is_needed = state.spec_of(&task).is_some_and(|spec| spec.needs_replica_hostnames());
    let Some(job) = state.job(task.job).filter(|_| is_supported && is_needed) else { return task };
    let name = of_slot(state, job, task.slot);
    task.tracking.has_replica_hostname = true;
    if name != hostname::of_replica(&job.name, task.slot) {
        task.tracking = task.tracking.with_hints(|hints| hints.hostname = Some(name.into()));
    }
    task
}

/// Records the name of a task that is about to be deleted, if its data outlives it and the name would be lost.
pub(crate) fn remember(state: &mut State, task: &Task) {
    let record = state.has(Feature::ReplicaHostnames).then(|| record_for(state, task)).flatten();
    if let Some(record) = record {
        state.put_unwatched(record);
    }
}

fn record_for(state: &State, task: &Task) -> Option<KeptHostname> {
    let job = state.job(task.job)?;
    let name = used_by(state, task)?;
    let is_implied =
        name == hostname::of_replica(&job.name, task.slot) && record_of(state, job, task.slot).is_none();
    if is_implied || predecessor(state, job, task.slot)?.id != task.id {
        return None;
    }
    let volumes: Vec<String> = mounted_by(state, task).collect();
    let has_data = !volumes.is_empty() || !state.spec_of(task)?.volumes.is_empty();
    has_data.then(|| KeptHostname {
        namespace: job.namespace.to_string(),
        replica: Some(ReplicaHostname { job: job.name.to_string(), slot: task.slot.0, hostname: name }),
        next_task: task.id.0 + 1,
        volumes,
    })
}

/// The names of the replicas that mount a volume of `group`, or did so last. A backup saves them with the data.
#[must_use]
pub fn of_volume(state: &State, namespace: &str, group: &Group<'_>, volume: &str) -> Vec<ReplicaHostname> {
    let records = state.list::<KeptHostname>(&format!("{namespace}/"));
    let former = records.filter(|record| record.volumes.iter().any(|name| name == volume));
    let former = former.filter_map(|record| record.replica.clone());
    let mut names: BTreeMap<_, _> = former.map(|one| ((one.job, one.slot), one.hostname)).collect();
    for job in group.jobs.iter().filter(|job| job.spec().is_some_and(|spec| spec.needs_replica_hostnames())) {
        for task in state.tasks_of(job.id).filter(|task| mounted_by(state, task).any(|name| name == volume)) {
            names.insert((job.name.to_string(), task.slot.0), of_slot(state, job, task.slot));
        }
    }
    let first = names.into_iter().take(MAX_PER_VOLUME);
    first.map(|((job, slot), hostname)| ReplicaHostname { job, slot, hostname }).collect()
}

/// Whether a container can have this host name.
#[must_use]
pub fn is_valid(hostname: &str) -> bool {
    canonical(Format::Hostname, hostname).is_ok()
}

/// Checks names before [`store`].
pub(super) fn check(state: &State, namespace: &str, replicas: &[ReplicaHostname]) -> Result<(), Rejection> {
    let mut invalid = InvalidList::default();
    invalid.0.extend(Name::parse("namespace", namespace).err());
    for replica in replicas {
        invalid.0.extend(Name::parse("job", &replica.job).err());
        if !is_valid(&replica.hostname) {
            invalid.push("hostname", format!("invalid host name {:?}", replica.hostname));
        }
    }
    invalid.into_result().map_err(Rejection::Invalid)?;
    let is_new = |one: &&ReplicaHostname| {
        state.get::<KeptHostname>(&key(namespace, &one.job, Slot(one.slot))).is_none()
    };
    let added = replicas.iter().filter(is_new).count();
    if added > 0 && state.list::<KeptHostname>(&format!("{namespace}/")).count() + added > MAX_PER_NAMESPACE {
        return Err(wrong_state(format!(
            "a namespace may keep {MAX_PER_NAMESPACE} host names of replicas: use another namespace"
        )));
    }
    Ok(())
}

/// Gives the next tasks of these replicas their names, whatever their predecessors were called.
pub(super) fn store(state: &mut State, namespace: &str, replicas: &[ReplicaHostname]) {
    for replica in replicas {
        let old = state.get::<KeptHostname>(&key(namespace, &replica.job, Slot(replica.slot)));
        let record = KeptHostname {
            namespace: namespace.to_owned(),
            replica: Some(replica.clone()),
            next_task: state.meta.next_task,
            volumes: old.map(|old| old.volumes.clone()).unwrap_or_default(),
        };
        state.put_unwatched(record);
    }
}

pub(super) fn keep(tx: &mut Transaction<'_>, keep: &HostnamesKeep) -> Result<(), Rejection> {
    check(tx.state, &keep.namespace, &keep.replicas)?;
    store(tx.state, &keep.namespace, &keep.replicas);
    Ok(())
}
