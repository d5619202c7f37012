//! What an agent must run.

use std::sync::Arc;

use quorate_model::{
    InvalidList, JobSpec, JobVersion, Name, Slot, Task, TaskId, TaskState, TraceContext, control::Control,
    proto::by_text,
};
use quorate_state::{State, volume::hostnames};
use xxhash_rust::xxh3::xxh3_64;

use super::Workload;
use crate::generated::agent as pb;

/// A task as an agent receives it.
#[derive(Debug, Clone, PartialEq)]
pub struct AssignedTask {
    /// Which task.
    pub id: TaskId,
    /// Namespace of its job.
    pub namespace: Name,
    /// Name of its job.
    pub job: Name,
    /// Version of its job.
    pub version: JobVersion,
    /// Which replica.
    pub slot: Slot,
    /// The desired state.
    pub desired: TaskState,
    /// What to run; `None` when only the desired state changed.
    pub workload: Option<Arc<Workload>>,
    /// Newest state that the managers know.
    pub observed: TaskState,
    /// Number of the newest report that the managers know.
    pub observed_seq: u64,
    /// How often a user asked for a restart in place.
    pub restarts_asked: u32,
    /// What users have asked of its containers.
    pub control: Control,
    /// Trace that the edit which made the task belongs to.
    pub trace: Option<TraceContext>,
}

impl AssignedTask {
    /// Whether it must stop without a lease. That can change while it runs.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        self.control.is_fenced()
            || self.workload.as_ref().is_some_and(|workload| workload.spec.single_instance)
    }
}

/// Builds a task's assignment with its whole spec; `None` if its job is missing, which should not happen.
#[must_use]
pub fn assignment(state: &State, task: &Task) -> Option<pb::Assignment> {
    let spec = state.spec_of(task)?;
    let mut sent = shared_spec(state, task, spec);
    bind(&mut sent, bindings(state, task, spec));
    Some(pb::Assignment { spec: Some(sent), ..bare_assignment(state, task)? })
}

/// Like [`assignment`], without the spec.
#[must_use]
pub fn bare_assignment(state: &State, task: &Task) -> Option<pb::Assignment> {
    let job = state.job(task.job)?;
    Some(pb::Assignment {
        task_id: task.id.0,
        namespace: job.namespace.as_str().to_owned(),
        job: job.name.as_str().to_owned(),
        job_version: task.version.0,
        slot: task.slot.0,
        desired_state: task.desired.number().into(),
        observed_state: task.status.state.number().into(),
        observed_seq: task.status.seq,
        restarts_asked: task.restarts_asked,
        control: task.control().to_message(),
        traceparent: job.trace_of(task).map(|trace| trace.to_string()).unwrap_or_default(),
        ..pb::Assignment::default()
    })
}

/// What all tasks of this task's job version have in common.
#[must_use]
pub fn shared_spec(state: &State, task: &Task, spec: &JobSpec) -> pb::TaskSpec {
    super::payload::task_spec(state, task, spec)
}

/// What a task has of its own.
#[must_use]
pub fn bindings(state: &State, task: &Task, spec: &JobSpec) -> pb::TaskBindings {
    let declared = pb::TaskSpec { ports: by_text(&spec.ports), ..pb::TaskSpec::default() };
    let mut connected = super::network::connect(state, task, declared.clone());
    connected.ports.retain(|name, port| declared.ports.get(name) != Some(&*port));
    pb::TaskBindings {
        devices: super::devices::variables(task),
        volume_sources: super::volumes::sources(state, task, spec),
        ports: connected.ports,
        network: connected.network,
        image_volumes: super::volumes::inherited(state, task),
        awaited_ports: super::awaited_ports::of(state, task, spec),
        hostname: hostnames::assigned(spec, task).unwrap_or_default(),
    }
}

/// Makes one task's spec of a shared one.
pub(super) fn bind(spec: &mut pb::TaskSpec, bindings: pb::TaskBindings) {
    let pb::TaskBindings { devices, volume_sources, ports, network, image_volumes, awaited_ports, hostname } =
        bindings;
    for variable in devices {
        if let Some(container) = spec.containers.get_mut(&variable.container) {
            container.env.insert(variable.name, variable.value);
        }
    }
    for (key, engine_name) in volume_sources {
        let source = spec.volumes.get_mut(&key).and_then(|volume| volume.source.as_mut());
        if let Some(crate::common::volume::Source::Named(named)) = source {
            named.source = engine_name;
        }
    }
    spec.ports.extend(ports);
    spec.network = network;
    spec.image_volumes = image_volumes;
    spec.awaited_ports = awaited_ports;
    spec.hostname = hostname;
}

impl TryFrom<pb::Assignment> for AssignedTask {
    type Error = InvalidList;

    fn try_from(value: pb::Assignment) -> Result<Self, InvalidList> {
        let mut out = InvalidList::default();
        let namespace = Name::parse("namespace", &value.namespace).map_err(|i| out.0.push(i)).ok();
        let job = Name::parse("job", &value.job).map_err(|i| out.0.push(i)).ok();
        let desired = state("desiredState", value.desired_state, &mut out);
        let observed = state("observedState", value.observed_state, &mut out);
        let workload = value.spec.map(Workload::try_from).transpose();
        let workload = workload.map_err(|list| out.0.extend(list.0)).ok().flatten();
        let (Some(namespace), Some(job), Some(desired), Some(observed), []) =
            (namespace, job, desired, observed, out.0.as_slice())
        else {
            return Err(out);
        };
        Ok(Self {
            id: TaskId(value.task_id),
            namespace,
            job,
            version: JobVersion(value.job_version),
            slot: Slot(value.slot),
            desired,
            workload: workload.map(Arc::new),
            observed,
            observed_seq: value.observed_seq,
            restarts_asked: value.restarts_asked,
            control: value.control.into(),
            trace: TraceContext::parse(&value.traceparent),
        })
    }
}

fn state(path: &str, number: u32, out: &mut InvalidList) -> Option<TaskState> {
    let state = u16::try_from(number).ok().and_then(TaskState::from_number);
    if state.is_none() {
        out.push(path, format!("unknown task state {number}: upgrade this agent"));
    }
    state
}

/// The mutable part of an assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// Desired state.
    pub desired: TaskState,
    /// How often a user asked for a restart in place.
    pub restarts_asked: u32,
    /// The generation of the task's control. Hashes and held sets leave it out.
    pub control: u32,
}

impl Wanted {
    /// Extracts it from a task.
    #[must_use]
    pub fn of(task: &Task) -> Self {
        Self {
            desired: task.desired,
            restarts_asked: task.restarts_asked,
            control: task.control().generation(),
        }
    }

    /// Encodes it as a member of an agent's set.
    #[must_use]
    pub fn held(self, id: TaskId) -> pb::HeldTask {
        pb::HeldTask {
            task_id: id.0,
            desired_state: self.desired.number().into(),
            restarts_asked: self.restarts_asked,
        }
    }

    /// Decodes a member of an agent's set; `None` if its desired state is unknown.
    #[must_use]
    pub fn from_held(held: &pb::HeldTask) -> Option<(TaskId, Self)> {
        let desired = TaskState::from_number(u16::try_from(held.desired_state).ok()?)?;
        Some((TaskId(held.task_id), Self { desired, restarts_asked: held.restarts_asked, control: 0 }))
    }
}

/// The hash of an assignment set: the wrapping sum of its [`member_hash`]es, so that it is independent of order and can
/// be updated incrementally.
pub fn set_hash(members: impl IntoIterator<Item = (TaskId, Wanted)>) -> u64 {
    members.into_iter().map(|(id, wanted)| member_hash(id, wanted)).fold(0, u64::wrapping_add)
}

/// One task's share of a [`set_hash`]: add it when the task comes, subtract it when it goes (wrapping).
#[must_use]
pub fn member_hash(id: TaskId, wanted: Wanted) -> u64 {
    let mut bytes = [0_u8; 14];
    let (first, rest) = bytes.split_at_mut(8);
    let (second, third) = rest.split_at_mut(2);
    first.copy_from_slice(&id.0.to_le_bytes());
    second.copy_from_slice(&wanted.desired.number().to_le_bytes());
    third.copy_from_slice(&wanted.restarts_asked.to_le_bytes());
    xxh3_64(&bytes)
}
