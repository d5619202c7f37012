//! Cluster volumes, the storage that nodes offer, and the records of uploaded images.

pub mod backups;
mod commands;
pub mod copies;
pub mod data_groups;
pub mod disks;
pub mod groups;
pub mod hostnames;
pub mod image_volumes;
pub mod images;
pub mod inventory;
pub mod locations;
pub mod members;
pub mod moves;
mod placement;
pub mod policies;
pub mod reach;
pub mod replicated;
mod reports;
pub mod standby;
mod submit;
pub mod transfers;

use quorate_model::{
    JobSpec, Name, Node, NodeStatus, Task,
    caps::{Cap, Usage},
    protection::scope,
};
pub use quorate_proto::agent::NodeVolume;
pub use quorate_proto::common::{
    BackupStatus, CopyRole, VolumePolicy, VolumeTransfer, VolumeTransferKind, VolumeTransferPhase,
};

pub(crate) use self::placement::{bind, fits, home, new_id, new_record, slot_home};
pub use self::{
    placement::{Demand, Trial, has_demand},
    reports::{changes, orders},
    submit::resolve,
};
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{ImageRecord, NodeStorage, StrandedTask, VolumeOperation, VolumeRecord, volume_operation::Action},
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<VolumeRecord>(),
    Kind::of::<NodeStorage>(),
    Kind::of::<ImageRecord>(),
    Kind::of::<VolumeTransfer>(),
    Kind::of::<VolumePolicy>(),
    Kind::of::<StrandedTask>(),
    Kind::of::<crate::pb::DiskPair>(),
    Kind::of::<crate::pb::KeptHostname>(),
    Kind::of::<quorate_proto::common::ConfinedTarget>(),
];

impl Resource for VolumeRecord {
    const KIND: u32 = 50;
    const WATCHED: bool = true;

    fn key(&self) -> String {
        format!("{}/{}", self.spec().namespace, self.spec().name)
    }

    fn capped(&self) -> Option<(&str, Usage)> {
        Some((&self.spec().namespace, Usage::of(Cap::Volumes, 1)))
    }
}

impl Resource for NodeStorage {
    const KIND: u32 = 51;

    fn key(&self) -> String {
        self.node.clone()
    }
}

impl Resource for ImageRecord {
    const KIND: u32 = 52;

    fn key(&self) -> String {
        self.reference.clone()
    }

    fn capped(&self) -> Option<(&str, Usage)> {
        let (namespace, _) = self.reference.strip_prefix(quorate_model::image::PREFIX)?.split_once('/')?;
        Some((namespace, Usage::of(Cap::Images, 1)))
    }
}

impl State {
    /// A cluster volume by name.
    #[must_use]
    pub fn volume(&self, namespace: &str, name: &str) -> Option<&VolumeRecord> {
        self.get(&format!("{namespace}/{name}"))
    }

    /// Whether a volume or a node's storage differs from `before`.
    #[must_use]
    pub fn storage_changed_since(&self, before: &Self) -> bool {
        !self.changed_since::<VolumeRecord>(before).is_empty()
            || !self.changed_since::<NodeStorage>(before).is_empty()
    }
}

/// The error for a volume that does not exist.
#[must_use]
pub fn not_found(namespace: &str, name: &str) -> Rejection {
    Rejection::new(ErrorKind::NotFound, format!("there is no volume {namespace}/{name}"))
}

/// The node that a record names, unless it was removed.
#[must_use]
pub fn node<'a>(state: &'a State, name: &str) -> Option<&'a Node> {
    state.node_named(&name.parse().ok()?).map(AsRef::as_ref)
}

/// Whether the node that a record names is ready.
#[must_use]
pub fn is_ready(state: &State, name: &str) -> bool {
    node(state, name).is_some_and(|node| node.status == NodeStatus::Ready)
}

/// Why the data of a local volume cannot be read at present.
#[must_use]
pub fn unavailable(state: &State, record: &VolumeRecord) -> Option<String> {
    let name = &record.spec().name;
    let Some((home, copy)) = record.nodes.first_key_value() else {
        return Some(format!("volume {name} has no data yet, because nothing has used it"));
    };
    if !is_ready(state, home) {
        Some(format!("volume {name} is on node {home}, which is down or was removed"))
    } else if !copy.error.is_empty() {
        Some(format!("volume {name} on node {home}: {}", copy.error))
    } else if !copy.created && !record.spec().location.is_empty() && record.spec().copy.is_none() {
        Some(format!("node {home} has not found {} yet", record.spec().location))
    } else if !copy.created {
        Some(format!("node {home} has not created volume {name} yet"))
    } else {
        None
    }
}

fn wrong_state(message: impl Into<String>) -> Rejection {
    Rejection::new(ErrorKind::WrongState, message)
}

/// Whether tasks of the spec may mount something that has a record.
fn may_have_volumes(state: &State, spec: &JobSpec) -> bool {
    spec.volume_requests().next().is_some()
        || spec.keeps_image_volumes()
        || !locations::mounts::records(state, spec).is_empty()
}

/// The names of the cluster volumes and written locations that a task mounts or waits for.
pub(crate) fn mounted_by<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = String> + 'a {
    let requested = state
        .spec_of(task)
        .into_iter()
        .flat_map(|spec| spec.volume_requests().map(|request| request.name(spec, task.slot)));
    let paths = state.spec_of(task).into_iter().flat_map(|spec| locations::mounts::records(state, spec));
    requested.chain(image_volumes::of_task(state, task).chain(paths).map(|record| record.spec().name.clone()))
}

/// The unfinished tasks of a namespace, each with the name of a volume that it mounts or waits for.
#[must_use]
pub fn users<'a>(state: &'a State, namespace: &str) -> Vec<(String, &'a Task)> {
    let Ok(namespace) = namespace.parse::<Name>() else { return Vec::new() };
    let jobs = state.jobs().filter(|job| job.namespace == namespace);
    let jobs = jobs.filter(|job| job.specs.values().any(|spec| may_have_volumes(state, spec)));
    let mut users = Vec::new();
    for task in jobs.flat_map(|job| state.tasks_of(job.id)).filter(|task| !task.status.state.is_terminal()) {
        users.extend(mounted_by(state, task).map(|name| (name, task.as_ref())));
    }
    users
}

fn storage_of(state: &State, node: &str) -> NodeStorage {
    state
        .get(node)
        .cloned()
        .unwrap_or_else(|| NodeStorage { node: node.to_owned(), ..NodeStorage::default() })
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        VolumeOperation { action: Some(action) }.into()
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &VolumeOperation) -> Result<Receipt, Rejection> {
    let receipt = act(tx, operation)?;
    disks::settle(tx);
    Ok(receipt)
}

fn act(tx: &mut Transaction<'_>, operation: &VolumeOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Create(create)) => commands::create(tx, create)?,
        Some(Action::Delete(delete)) => commands::delete(tx, delete)?,
        Some(Action::Bind(bind)) => commands::bind(tx, bind)?,
        Some(Action::Report(report)) => reports::apply(tx, report),
        Some(Action::CreateImage(image)) => images::create(tx, image)?,
        Some(Action::DeleteImage(reference)) => images::delete(tx, reference)?,
        Some(Action::Locate(locate)) => locations::claims::locate(tx, locate)?,
        Some(Action::StartMove(start)) => return moves::start(tx, start),
        Some(Action::StartBackup(start)) => return backups::start(tx, start),
        Some(Action::StartRestore(start)) => return backups::start_restore(tx, start),
        Some(Action::Step(step)) => transfers::step(tx, step)?,
        Some(Action::Cancel(cancel)) => return transfers::cancel(tx, cancel),
        Some(Action::BackupReport(report)) => backups::report(tx, report),
        Some(Action::CreateStandby(create)) => standby::create(tx, create)?,
        Some(Action::StandbyReport(report)) => standby::report(tx, report)?,
        Some(Action::ReleaseStandby(release)) => standby::release(tx, release)?,
        Some(Action::Promote(promote)) => standby::promote(tx, promote)?,
        Some(Action::SetPolicy(policy)) => policies::set(tx, policy)?,
        Some(Action::DeletePolicy(scope)) => policies::delete(tx, scope)?,
        Some(Action::ReportShutdown(report)) => standby::shutdown::report(tx, report)?,
        Some(Action::KeepStandby(keep)) => standby::emptied::keep(tx, keep)?,
        Some(Action::SyncFences(sync)) => crate::promise::fences::sync(tx, sync),
        Some(Action::Accept(accept)) => standby::emptied::accept(tx, accept)?,
        Some(Action::KeepHostnames(keep)) => hostnames::keep(tx, keep)?,
        Some(Action::ReportDisks(report)) => disks::reports::apply(tx, report),
        Some(Action::RebuildReplica(rebuild)) => replicated::rebuild(tx, rebuild)?,
        Some(Action::ReleaseStranded(slot)) => crate::fencing::stranded::release(tx, slot)?,
        None => return Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &VolumeOperation) -> String {
    match &operation.action {
        Some(Action::Create(create)) => format!("create volume {}/{}", create.namespace, create.name),
        Some(Action::Delete(delete)) => format!("delete volume {}/{}", delete.namespace, delete.name),
        Some(Action::Bind(bind)) => format!("give volume {}/{} a node", bind.namespace, bind.name),
        Some(Action::Report(report)) => format!("record the storage of {}", report.node),
        Some(Action::CreateImage(image)) => format!("create image {}", image.reference),
        Some(Action::DeleteImage(reference)) => format!("delete image {reference}"),
        Some(Action::Locate(locate)) => format!("record the node of {:?}", locate.location),
        Some(Action::StartMove(one)) => format!("move volume {}/{} to {}", one.namespace, one.name, one.node),
        Some(Action::StartBackup(one)) => format!("back up volume {}/{}", one.namespace, one.name),
        Some(Action::StartRestore(one)) => format!("restore backup {} in {}", one.backup_id, one.namespace),
        Some(Action::Step(step)) => format!("advance transfer {}/{}", step.namespace, step.id),
        Some(Action::Cancel(one)) => format!("cancel the transfer of volume {}/{}", one.namespace, one.name),
        Some(Action::BackupReport(report)) => format!("record backups in {}", report.namespace),
        Some(Action::CreateStandby(one)) => {
            format!("create a standby copy of volume {}/{} on {}", one.namespace, one.name, one.node)
        }
        Some(Action::StandbyReport(report)) => format!("record standby copies in {}", report.namespace),
        Some(Action::ReleaseStandby(release)) => format!("release standby copies in {}", release.namespace),
        Some(Action::Promote(one)) => format!("promote a copy of volume {}/{}", one.namespace, one.name),
        Some(Action::SetPolicy(policy)) => format!("set the policy of {}", scope(policy)),
        Some(Action::DeletePolicy(policy)) => format!("delete the policy of {}", scope(policy)),
        Some(Action::ReportShutdown(report)) => format!("record the shutdown of {}", report.node),
        Some(Action::KeepStandby(keep)) => format!("set standby copies aside in {}", keep.namespace),
        Some(Action::SyncFences(one)) => {
            format!("update the fences of volume {}/{}", one.namespace, one.name)
        }
        Some(Action::Accept(one)) => format!("accept the content of volume {}/{}", one.namespace, one.name),
        Some(Action::KeepHostnames(keep)) => format!("keep host names in {}", keep.namespace),
        Some(Action::ReportDisks(report)) => format!("record the synchronous disks of {}", report.node),
        Some(Action::RebuildReplica(one)) => format!("rebuild slot {} of job {}", one.slot, one.job),
        Some(Action::ReleaseStranded(slot)) => format!("unblock slot {slot}"),
        None => String::new(),
    }
}
