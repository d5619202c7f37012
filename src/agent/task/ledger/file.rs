//! The ledger's file format: magic, length, checksum, then protobuf. Field numbers are never reused.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use prost::Message as _;
use quorate_base::{Timestamp, durable};
use quorate_model::{Epoch, Name, TaskId, TaskState};
use quorate_wire::agent;
use quorate_wire::agent::{AssignedTask, Report, SharedSpec, Workload};
use thiserror::Error;

use super::{Contents, TaskEntry};
use crate::task::step::Record;
use crate::task::step::group::Members;

const MAGIC: &[u8; 8] = b"QRTLEDG1";
/// Magic, length (8 bytes) and CRC-32 (4 bytes), little-endian.
const HEADER: usize = 20;
/// A spec whose copies would take more than this is stored once for all its tasks. Others are repeated, so that the
/// ledger of any release is written back byte for byte.
const MAX_REPEATED_BYTES: usize = 2 << 20;

/// An unreadable ledger. The agent rebuilds its state from the managers and its runtimes.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the ledger {path} is damaged: {reason}")]
pub(crate) struct Damaged {
    /// The file.
    pub(crate) path: PathBuf,
    /// What is wrong with it.
    pub(crate) reason: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Snapshot {
    #[prost(string, tag = "1")]
    cluster: String,
    #[prost(message, optional, tag = "2")]
    fence: Option<agent::Fence>,
    #[prost(string, repeated, tag = "3")]
    managers: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    tasks: Vec<Task>,
    /// The specs that `Assignment.spec_id` refers to.
    #[prost(btree_map = "uint64, message", tag = "5")]
    specs: BTreeMap<u64, agent::TaskSpec>,
    #[prost(message, optional, tag = "6")]
    position: Option<agent::StatePosition>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Task {
    #[prost(message, optional, tag = "1")]
    assignment: Option<agent::Assignment>,
    #[prost(uint64, tag = "2")]
    epoch: u64,
    #[prost(message, optional, tag = "3")]
    status: Option<agent::TaskStatus>,
    /// Milliseconds since 1970.
    #[prost(uint64, optional, tag = "4")]
    retry_at: Option<u64>,
    /// Milliseconds since 1970.
    #[prost(uint64, repeated, tag = "5")]
    recent: Vec<u64>,
    #[prost(uint32, tag = "6")]
    restarts_done: u32,
    /// Milliseconds since 1970.
    #[prost(uint64, repeated, tag = "7")]
    ends: Vec<u64>,
    #[prost(string, optional, tag = "8")]
    stop_cause: Option<String>,
    /// The record of each container, if there are several. These use fields 3 to 8, and 11 to 13.
    #[prost(btree_map = "string, message", tag = "9")]
    members: BTreeMap<String, Task>,
    /// Milliseconds since 1970.
    #[prost(uint64, optional, tag = "10")]
    holder_since: Option<u64>,
    #[prost(uint32, tag = "11")]
    restart_generation: u32,
    #[prost(uint32, tag = "12")]
    post_start_done: u32,
    #[prost(uint32, optional, tag = "13")]
    pid: Option<u32>,
}

/// Encodes the whole file.
pub(super) fn encode(contents: &Contents) -> Vec<u8> {
    let (ids, specs) = shared_specs(contents);
    let snapshot = Snapshot {
        cluster: contents.cluster.to_string(),
        fence: Some(contents.fence),
        position: contents.position,
        managers: contents.managers.clone(),
        tasks: contents.tasks.iter().map(|(id, entry)| encode_task(*id, entry, &ids)).collect(),
        specs,
    };
    let mut bytes = vec![0; HEADER];
    snapshot.encode_raw(&mut bytes);
    let body = bytes.len() - HEADER;
    let sum = crc32fast::hash(&bytes[HEADER..]);
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..16].copy_from_slice(&(body as u64).to_le_bytes());
    bytes[16..HEADER].copy_from_slice(&sum.to_le_bytes());
    bytes
}

/// The IDs of the specs that are stored once, by their addresses.
type SpecIds = BTreeMap<*const SharedSpec, u64>;

fn shared_specs(contents: &Contents) -> (SpecIds, BTreeMap<u64, agent::TaskSpec>) {
    let mut users = BTreeMap::<*const SharedSpec, usize>::new();
    let workloads = || contents.tasks.values().filter_map(|entry| entry.assigned.workload.as_ref());
    workloads().for_each(|workload| *users.entry(Arc::as_ptr(&workload.spec)).or_default() += 1);
    let mut ids = SpecIds::new();
    let mut specs = BTreeMap::new();
    for workload in workloads() {
        let Some(copies @ 2..) = users.remove(&Arc::as_ptr(&workload.spec)) else { continue };
        let spec = agent::TaskSpec::from(&*workload.spec);
        if spec.encoded_len() * copies > MAX_REPEATED_BYTES {
            let id = specs.len() as u64 + 1;
            ids.insert(Arc::as_ptr(&workload.spec), id);
            specs.insert(id, spec);
        }
    }
    (ids, specs)
}

fn encode_assignment(assigned: &AssignedTask, ids: &SpecIds) -> agent::Assignment {
    let shared = assigned.workload.as_ref().and_then(|one| Some((one, *ids.get(&Arc::as_ptr(&one.spec))?)));
    let Some((workload, spec_id)) = shared else { return assigned.into() };
    let bare = agent::Assignment::from(&AssignedTask { workload: None, ..assigned.clone() });
    agent::Assignment { spec_id, bindings: Some(workload.bindings()), ..bare }
}

fn encode_task(id: TaskId, entry: &TaskEntry, ids: &SpecIds) -> Task {
    let Members { records, holder_since } = &entry.members;
    Task {
        assignment: Some(encode_assignment(&entry.assigned, ids)),
        epoch: entry.epoch.0,
        members: records.iter().map(|(name, record)| (name.to_string(), encode_record(id, record))).collect(),
        holder_since: holder_since.map(Timestamp::as_millis),
        ..encode_record(id, &entry.record)
    }
}

fn encode_record(id: TaskId, record: &Record) -> Task {
    Task {
        status: Some((&Report { task: id, status: record.status.clone() }).into()),
        retry_at: record.retry_at.map(Timestamp::as_millis),
        recent: record.recent.iter().map(|at| at.as_millis()).collect(),
        restarts_done: record.restarts_done,
        restart_generation: record.restart_generation,
        post_start_done: record.post_start_done,
        pid: record.pid,
        stop_cause: record.stop_cause.clone(),
        ends: record.ends.iter().map(|at| at.as_millis()).collect(),
        ..Task::default()
    }
}

/// Reads a ledger file. A missing file is an empty ledger.
pub(super) fn read(path: &Path) -> Result<Contents, Damaged> {
    let read = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Contents::default()),
        Err(error) => Err(durable::error_text(&error)),
        Ok(bytes) => decode(&bytes),
    };
    read.map_err(|reason| Damaged { path: path.to_owned(), reason })
}

fn decode(bytes: &[u8]) -> Result<Contents, String> {
    let Some((header, body)) = bytes.split_at_checked(HEADER) else {
        return Err(format!("the file is only {} bytes long", bytes.len()));
    };
    if !header.starts_with(MAGIC) {
        return Err("not a ledger file".to_owned());
    }
    let length = header[8..16].try_into().map_or(0, u64::from_le_bytes);
    if length != body.len() as u64 {
        return Err(format!("expected {length} bytes, found {}", body.len()));
    }
    if header[16..] != crc32fast::hash(body).to_le_bytes() {
        return Err("checksum mismatch".to_owned());
    }
    let snapshot = Snapshot::decode(body).map_err(|error| error.to_string())?;
    let mut specs = BTreeMap::new();
    for (id, spec) in snapshot.specs {
        specs.insert(id, Arc::new(SharedSpec::try_from(spec).map_err(|error| error.to_string())?));
    }
    let tasks = snapshot
        .tasks
        .into_iter()
        .map(|task| decode_task(task, &specs))
        .collect::<Result<BTreeMap<_, _>, _>>()?;
    Ok(Contents {
        cluster: Arc::from(snapshot.cluster),
        fence: snapshot.fence.unwrap_or_default(),
        position: snapshot.position,
        managers: snapshot.managers,
        tasks,
    })
}

fn decode_task(
    mut task: Task,
    specs: &BTreeMap<u64, Arc<SharedSpec>>,
) -> Result<(TaskId, TaskEntry), String> {
    let mut assignment = task.assignment.take().ok_or("a task without an assignment")?;
    let shared = specs.get(&assignment.spec_id).zip(assignment.bindings.take());
    let mut assigned = AssignedTask::try_from(assignment).map_err(|error| error.to_string())?;
    if let Some((spec, bindings)) = shared {
        let workload = Workload::new(Arc::clone(spec), bindings).map_err(|error| error.to_string())?;
        assigned.workload = Some(Arc::new(workload));
    }
    let mut members =
        Members { holder_since: task.holder_since.map(Timestamp::from_millis), ..Members::default() };
    for (name, member) in std::mem::take(&mut task.members) {
        let name = Name::parse("container", &name).map_err(|error| error.to_string())?;
        members.records.insert(name, decode_record(member)?.1);
    }
    let epoch = Epoch(task.epoch);
    let (id, record) = decode_record(task)?;
    if assigned.workload.is_none() || id != assigned.id {
        return Err(format!("task {id} is incomplete"));
    }
    Ok((id, TaskEntry { assigned, epoch, record, members }))
}

fn decode_record(task: Task) -> Result<(TaskId, Record), String> {
    let mut status = task.status.ok_or("a task without a status")?;
    // The agent takes this state over from the managers, but no report may carry it.
    let orphaned = status.state == u32::from(TaskState::Orphaned.number());
    if orphaned {
        status.state = TaskState::Failed.number().into();
    }
    let Report { task: id, mut status } = Report::try_from(status).map_err(|error| error.to_string())?;
    if orphaned {
        status.state = TaskState::Orphaned;
    }
    let record = Record {
        status,
        retry_at: task.retry_at.map(Timestamp::from_millis),
        recent: task.recent.into_iter().map(Timestamp::from_millis).collect(),
        restarts_done: task.restarts_done,
        restart_generation: task.restart_generation,
        post_start_done: task.post_start_done,
        pid: task.pid,
        stop_cause: task.stop_cause,
        ends: task.ends.into_iter().map(Timestamp::from_millis).collect(),
    };
    Ok((id, record))
}
