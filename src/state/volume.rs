//! Cluster volumes, the storage that nodes offer, and the records of uploaded images.

mod commands;
pub mod image_volumes;
pub mod images;
pub mod inventory;
pub mod locations;
mod placement;
mod reports;
mod submit;

use quorate_model::{
    ClusterVersion, Name, Node, Task,
    caps::{Cap, Usage},
};

pub(crate) use self::placement::{bind, fits, home};
pub use self::{
    placement::{Demand, Trial, has_demand},
    reports::{changes, orders},
    submit::resolve,
};
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{ImageRecord, NodeStorage, VolumeOperation, VolumeRecord, volume_operation::Action},
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<VolumeRecord>(), Kind::of::<NodeStorage>(), Kind::of::<ImageRecord>()];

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

/// The unfinished tasks of a namespace, each with the name of a volume that it mounts or waits for.
#[must_use]
pub fn users<'a>(state: &'a State, namespace: &str) -> Vec<(String, &'a Task)> {
    let Ok(namespace) = namespace.parse::<Name>() else { return Vec::new() };
    let jobs = state.jobs().filter(|job| job.namespace == namespace);
    let jobs = jobs.filter(|job| {
        job.specs.values().any(|spec| spec.volume_requests().next().is_some() || spec.keeps_image_volumes())
    });
    let mut users = Vec::new();
    for task in jobs.flat_map(|job| state.tasks_of(job.id)).filter(|task| !task.status.state.is_terminal()) {
        let Some(spec) = state.spec_of(task) else { continue };
        users.extend(spec.volume_requests().map(|request| (request.name(spec, task.slot), task.as_ref())));
        let inherited = image_volumes::of_task(state, task);
        users.extend(inherited.map(|record| (record.spec().name.clone(), task.as_ref())));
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

/// The cluster version from which the operation may be proposed.
pub(crate) fn since(operation: &VolumeOperation) -> ClusterVersion {
    match &operation.action {
        Some(Action::Locate(_) | Action::Bind(_)) => ClusterVersion::V3,
        Some(Action::CreateImage(image)) if image.files => ClusterVersion::V3,
        Some(Action::Report(report)) if !report.found.is_empty() || report.inventory.is_some() => {
            ClusterVersion::V3
        }
        _ => ClusterVersion::V2,
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &VolumeOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Create(create)) => commands::create(tx, create)?,
        Some(Action::Delete(delete)) => commands::delete(tx, delete)?,
        Some(Action::Bind(bind)) => commands::bind(tx, bind)?,
        Some(Action::Report(report)) => reports::apply(tx, report),
        Some(Action::CreateImage(image)) => images::create(tx, image)?,
        Some(Action::DeleteImage(reference)) => images::delete(tx, reference)?,
        Some(Action::Locate(locate)) => locations::create(tx, locate)?,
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
        None => String::new(),
    }
}
