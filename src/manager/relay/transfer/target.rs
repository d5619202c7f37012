//! Finds the node that has a transfer's files.

use quorate_model::{Name, Node, NodeId, NodeStatus, RuntimeKind, Task, explain::abbreviate};
use quorate_state::{
    State,
    pb::{VolumeBind, VolumeRecord, volume_operation::Action},
    volume::{self, VolumeTransfer, VolumeTransferKind, VolumeTransferPhase, not_found, transfers},
};
use quorate_wire::{
    agent::{NodeVolume, TaskFiles, TransferKind, transfer_order::Place},
    status::{ApiError, Reason},
};

use super::request::{Subject, Transfer};
use crate::{
    access,
    relay::{Relays, running, select::check_container},
};

/// Where a transfer goes.
pub(super) struct Target {
    pub(super) node: NodeId,
    pub(super) node_name: Name,
    pub(super) place: Place,
    pub(super) volume: Option<NodeVolume>,
}

impl Relays {
    pub(super) async fn target(&self, transfer: &Transfer) -> Result<Target, ApiError> {
        let view = self.core.view(None).await?;
        let wanted = transfer.node.as_ref();
        if let Some(node) = wanted.filter(|node| view.node_named(node).is_none()) {
            return Err(
                ApiError::new(Reason::NodeNotFound, format!("there is no node {node}")).with("node", node)
            );
        }
        match &transfer.subject {
            Subject::Task { task, container } => in_task(&view, task, container),
            Subject::DockerVolume(name) => self.in_engine(&view, name, wanted).await,
            Subject::Volume { namespace, name } => {
                let record = with_files(&view, namespace, name, transfer.kind)?;
                if transfer.kind == TransferKind::Download {
                    require_complete(record)?;
                } else {
                    require_writable(&view, record.spec())?;
                }
                if transfer.kind == TransferKind::Import {
                    require_unused(&view, record.spec())?;
                }
                if !needs_node(&view, record, transfer) {
                    return in_volume(&view, record, wanted);
                }
                self.bind(record.spec(), wanted).await?;
                let view = self.core.view(None).await?;
                in_volume(&view, with_files(&view, namespace, name, transfer.kind)?, wanted)
            }
        }
    }

    async fn bind(&self, volume: &NodeVolume, node: Option<&Name>) -> Result<(), ApiError> {
        self.router.audit_start().await?;
        let bind = VolumeBind {
            namespace: volume.namespace.clone(),
            name: volume.name.clone(),
            node: node.map(ToString::to_string).unwrap_or_default(),
        };
        Box::pin(self.core.submit_operation(access::principal(), None, Action::Bind(bind).into()))
            .await
            .map(drop)
    }

    /// The one node whose engine has the volume. It never guesses, because another node's copy may be stale.
    async fn in_engine(&self, view: &State, name: &str, wanted: Option<&Name>) -> Result<Target, ApiError> {
        let on = |node: &Node| Target::new(node, Place::DockerVolume(name.to_owned()), None);
        if let Some(node) = wanted.and_then(|node| view.node_named(node)) {
            return Ok(on(node));
        }
        let mut nodes: Vec<&Node> = view.nodes().map(AsRef::as_ref).collect();
        nodes.retain(|node| node.facts.runtimes.contains_key(&RuntimeKind::Docker));
        let responses = self.locate(&nodes, vec![name.to_owned()]).await;
        let mut holders = Vec::new();
        let mut silent = Vec::new();
        for node in nodes {
            match responses.get(&node.name).and_then(Option::as_ref) {
                Some(located) if located.found.contains_key(name) => holders.push(node),
                Some(_) => {}
                None => silent.push(node),
            }
        }
        let ambiguous = |nodes: &[&Node], why: &str| {
            let names: Vec<String> = nodes.iter().map(|node| node.name.to_string()).collect();
            let text = format!(
                "{} {why} the Docker volume {name}: name its node with --from-node",
                abbreviate(&names)
            );
            ApiError::new(Reason::WrongState, text)
        };
        match holders.as_slice() {
            _ if !silent.is_empty() => Err(ambiguous(&silent, "did not respond, and may have")),
            [node] => Ok(on(node)),
            [] => Err(ApiError::new(Reason::ResourceNotFound, format!("no node has a Docker volume {name}"))),
            several => Err(ambiguous(several, "each have")),
        }
    }
}

impl Target {
    fn new(node: &Node, place: Place, volume: Option<NodeVolume>) -> Self {
        Self { node: node.id, node_name: node.name.clone(), place, volume }
    }
}

fn in_task(view: &State, task: &str, container: &str) -> Result<Target, ApiError> {
    let placed = running(view, task)?;
    // The slot may have a newer task than the one that was authorized.
    view.spec_of(&placed.task).map_or(Ok(()), |spec| access::check_spec(view, spec))?;
    check_container(view, &placed.task, container)?;
    let place = Place::Task(TaskFiles { task_id: placed.task.id.0, container: container.to_owned() });
    Ok(Target { node: placed.node, node_name: placed.name, place, volume: None })
}

fn with_files<'a>(
    view: &'a State,
    namespace: &Name,
    name: &str,
    kind: TransferKind,
) -> Result<&'a VolumeRecord, ApiError> {
    let record = view.volume(namespace.as_str(), name).ok_or_else(|| not_found(namespace.as_str(), name))?;
    let volume = record.spec();
    let advice = "use quorate cp on a task that mounts it";
    // No task mounts the copy of a path, so there is no other way to read it.
    let reads_copy = volume.copy.is_some() && kind == TransferKind::Download;
    if !volume.location.is_empty() && !reads_copy {
        return Err(refusal(volume, &format!("only records where {} is: {advice}", volume.location)));
    }
    if !volume.driver.is_empty() {
        return Err(refusal(volume, &format!("is kept by a driver: {advice}")));
    }
    Ok(record)
}

/// Whether a node has to be given the volume first.
fn needs_node(view: &State, record: &VolumeRecord, transfer: &Transfer) -> bool {
    if record.nodes.is_empty() {
        return transfer.kind != TransferKind::Download;
    }
    record.spec().shared && ready_holder(view, record, transfer.node.as_ref()).is_none()
}

fn ready_holder<'a>(view: &'a State, record: &VolumeRecord, wanted: Option<&Name>) -> Option<&'a Node> {
    let is_usable =
        |node: &Node| node.status == NodeStatus::Ready && wanted.is_none_or(|name| *name == node.name);
    let holders = record.nodes.iter().filter_map(|(name, copy)| Some((volume::node(view, name)?, copy)));
    let best = holders.filter(|(node, _)| is_usable(node)).min_by_key(|(_, copy)| !copy.error.is_empty());
    best.map(|(node, _)| node)
}

fn in_volume(view: &State, record: &VolumeRecord, wanted: Option<&Name>) -> Result<Target, ApiError> {
    let volume = record.spec();
    if let Some(node) = ready_holder(view, record, wanted) {
        return Ok(Target::new(node, Place::Volume(volume.engine_name()), Some(volume.clone())));
    }
    let Some(home) = record.nodes.keys().next() else {
        return Err(refusal(volume, "has no data yet, because nothing has used it"));
    };
    if let Some(wanted) = wanted.filter(|name| !record.nodes.contains_key(name.as_str())) {
        return Err(refusal(volume, &format!("is on node {home}, not on {wanted}")));
    }
    let why = refusal(volume, &format!("is on node {home}, which is down or was removed"));
    Err(ApiError::new(Reason::AgentUnreachable, why.message).with("node", home))
}

/// The tasks that have the volume mounted, or are about to.
pub(super) fn mounting<'a>(view: &'a State, volume: &NodeVolume) -> Vec<&'a Task> {
    let users = volume::users(view, &volume.namespace).into_iter();
    let mounts_it = |(name, task): &(String, &Task)| *name == volume.name && task.node.is_some();
    users.filter(mounts_it).map(|(_, task)| task).collect()
}

pub(super) fn require_unused(view: &State, volume: &NodeVolume) -> Result<(), ApiError> {
    let Some(task) = mounting(view, volume).pop() else { return Ok(()) };
    let job = view.job(task.job).map(|job| job.name.to_string()).unwrap_or_default();
    let why = refusal(volume, &format!("is in use by task {} of job {job}: stop the job first", task.id));
    Err(ApiError::new(Reason::ResourceInUse, why.message))
}

fn require_complete(record: &VolumeRecord) -> Result<(), ApiError> {
    if record.spec().is_writable() || record.copied_ms > 0 {
        return Ok(());
    }
    Err(refusal(record.spec(), "is a copy that is not complete yet"))
}

/// Fails if files that are written now could be overwritten, or be left behind by a move or a restore.
pub(super) fn require_writable(view: &State, volume: &NodeVolume) -> Result<(), ApiError> {
    if !volume.is_writable() {
        return Err(refusal(volume, "is a copy, which Quorate overwrites or deletes"));
    }
    let leaves_files_behind = |transfer: &&VolumeTransfer| match transfer.kind() {
        VolumeTransferKind::Move => transfer.phase() != VolumeTransferPhase::Copying,
        kind => kind == VolumeTransferKind::Restore,
    };
    match transfers::active(view, &volume.namespace, &volume.name).filter(leaves_files_behind) {
        Some(transfer) => Err(refusal(
            volume,
            &format!("is in a {}: copy again afterwards", transfers::noun(transfer.kind())),
        )),
        None => Ok(()),
    }
}

/// Fails if the volume was deleted or replaced, which the node of a transfer may not notice.
pub(super) fn require_kept(view: &State, volume: &NodeVolume) -> Result<(), ApiError> {
    let is_kept =
        view.volume(&volume.namespace, &volume.name).is_some_and(|record| record.spec().id == volume.id);
    if is_kept { Ok(()) } else { Err(refusal(volume, "was deleted, moved or replaced during the transfer")) }
}

fn refusal(volume: &NodeVolume, what: &str) -> ApiError {
    ApiError::new(Reason::WrongState, format!("volume {}/{} {what}", volume.namespace, volume.name))
}
