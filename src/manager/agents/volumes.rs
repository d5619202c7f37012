//! `NodeStorageService`, which agents call on the leader.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use quorate_model::{JobSpec, Name, Node, TaskId, image::namespace_of};
use quorate_pki::Identity;
use quorate_state::{
    Actor, ErrorKind, Rejection, State,
    image::copies,
    pb::{ImageRecord, StorageReport, volume_operation::Action},
    volume::{self, inventory},
};
use quorate_wire::{
    agent::{
        self as pb,
        node_storage_service_server::{NodeStorageService, NodeStorageServiceServer},
        volume_pages,
    },
    common::ImageBlob,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use super::{
    dispatcher::{Dispatcher, grants::Extent},
    image_copies::{CopyStream, ImageCopies},
};
use crate::{access::certificate::speaks_for, blobs::Blobs, core::Core, keys, request::name};

/// How long a call waits for new orders.
const POLL: Duration = Duration::from_secs(30);
/// The minimum time between two checks of a waiting call, so that a busy log does not wake every call per entry.
const RECHECK: Duration = Duration::from_millis(50);
/// The maximum number of volumes in one log entry. The agent's next call reports the rest.
const MAX_REPORTED: usize = 16;
/// The maximum size of one reported volume, and of a node's storage classes. Valid ones are smaller.
const MAX_ENTRY_BYTES: usize = 64 << 10;

/// Implements `NodeStorageService`.
pub(crate) struct NodeStorageApi {
    core: Core,
    blobs: Arc<Blobs>,
    dispatcher: Dispatcher,
    copies: ImageCopies,
}

/// The service, for the agent port.
pub(crate) fn server(
    core: &Core,
    blobs: &Arc<Blobs>,
    dispatcher: &Dispatcher,
) -> NodeStorageServiceServer<NodeStorageApi> {
    let api = NodeStorageApi {
        core: core.clone(),
        blobs: blobs.clone(),
        dispatcher: dispatcher.clone(),
        copies: ImageCopies::new(core, dispatcher),
    };
    // A page of volumes comes with the storage classes, and may exceed the default limit.
    NodeStorageServiceServer::new(api).max_decoding_message_size(16 << 20)
}

/// Whether the node's orders have the hash that its agent knows.
fn are_orders_known(view: &State, node: &str, known_hash: u64) -> bool {
    known_hash == volume_pages::orders_hash(&volume::orders(view, node))
}

/// The part of a report that the next log entry records, if any.
fn to_record(view: &State, node: &Node, mut report: StorageReport, is_last: bool) -> Option<StorageReport> {
    report.volumes.retain(|status| status.encoded_len() <= MAX_ENTRY_BYTES);
    report.deleted.retain(|volume| volume.encoded_len() <= MAX_ENTRY_BYTES);
    report.inventory = inventory::current(view, node).filter(|_| is_last);
    let mut report = volume::changes(view, report)?;
    let refused = inventory::remove_foreign(view, node, &mut report);
    if let Some(first) = refused.first() {
        tracing::warn!(
            node = %node.name,
            count = refused.len(),
            first = ?quorate_model::task::cut(&first.engine_name(), 256),
            "ignoring volumes that the node was not given: to list them, remove the node and let it join again"
        );
    }
    let mut report = volume::changes(view, report)?;
    if report.volumes.len() > MAX_REPORTED {
        report.inventory = None;
    }
    report.volumes.truncate(MAX_REPORTED);
    report.deleted.truncate(MAX_REPORTED);
    report.found.truncate(MAX_REPORTED);
    Some(report)
}

impl NodeStorageApi {
    /// Waits until the node's orders differ from those with `known_hash`.
    async fn orders_changed(&self, mut view: State, node: &str, known_hash: u64) {
        let mut applied = self.core.node.applied();
        loop {
            let before = std::mem::replace(&mut view, self.core.node.view());
            if view.storage_changed_since(&before) && !are_orders_known(&view, node, known_hash) {
                return;
            }
            drop(before);
            self.core.clock.sleep(RECHECK).await;
            if applied.changed().await.is_err() {
                return;
            }
        }
    }
}

fn node_of<'a>(view: &'a State, name: &str, agent: &str) -> Result<&'a Node, ApiError> {
    let node = volume::node(view, name).filter(|node| node.agent == agent);
    node.ok_or_else(|| ApiError::new(Reason::PermissionDenied, "the caller is not the agent of this node"))
}

fn not_entitled() -> ApiError {
    ApiError::new(Reason::PermissionDenied, "no task of this node uses the image")
}

impl NodeStorageApi {
    /// The calling node, and the spec of its task or grant.
    fn entitled<'a>(
        &self,
        view: &'a State,
        request: &pb::DescribeImageRequest,
    ) -> Result<(&'a Node, Arc<JobSpec>), ApiError> {
        let node = node_of(view, &request.node, &request.agent_id)?;
        let spec = self.dispatcher.entitlement(view, node, TaskId(request.task_id), Extent::Images);
        Ok((node, spec.ok_or_else(not_entitled)?))
    }

    /// The blobs of an upload, if a task of the calling node uses it.
    fn image_for(
        &self,
        view: &State,
        request: &pb::DescribeImageRequest,
    ) -> Result<(Name, Vec<ImageBlob>), ApiError> {
        let (_, spec) = self.entitled(view, request)?;
        let reference = &request.reference;
        let is_used = spec.uploads().any(|upload| upload == reference);
        if !is_used || namespace_of(reference).as_ref() != Some(&spec.namespace) {
            return Err(not_entitled());
        }
        let missing = || {
            Rejection::new(ErrorKind::NotFound, "the cluster does not have it: run quorate compose up again")
        };
        Ok((spec.namespace.clone(), view.get::<ImageRecord>(reference).ok_or_else(missing)?.blobs.clone()))
    }
}

#[quorate_service_macro::service]
impl NodeStorageService for NodeStorageApi {
    type CopyImageStream = CopyStream;

    async fn get_registry_login(
        &self,
        request: Request<pb::GetRegistryLoginRequest>,
    ) -> Result<Response<pb::GetRegistryLoginResponse>, Status> {
        let caller = request.extensions().get::<Identity>();
        let image = request.get_ref().image.clone().unwrap_or_default();
        speaks_for(caller, &image.node)?;
        let view = self.core.view(None).await?;
        let (_, spec) = self.entitled(&view, &image)?;
        let container = spec.containers.get(request.get_ref().container.as_str()).ok_or_else(not_entitled)?;
        let login = keys::registry_login(&self.core, &view, (&spec.namespace, container), caller)?;
        Ok(Response::new(pb::GetRegistryLoginResponse { login }))
    }

    async fn copy_image(
        &self,
        request: Request<pb::CopyImageRequest>,
    ) -> Result<Response<CopyStream>, Status> {
        let body = request.get_ref();
        let image = body.image.clone().unwrap_or_default();
        speaks_for(request.extensions().get::<Identity>(), &image.node)?;
        let view = self.core.view(None).await?;
        let (node, spec) = self.entitled(&view, &image)?;
        let container = spec.containers.get(body.container.as_str()).ok_or_else(not_entitled)?;
        let mut sources = copies::sources(&view, &spec.namespace, container, node);
        sources.retain(|copy| {
            copies::holder(&view, copy)
                .is_some_and(|one| !body.excluded_nodes.iter().any(|name| name == one.name.as_str()))
        });
        Ok(Response::new(self.copies.stream(sources.into_iter().cloned().collect())))
    }

    async fn sync_volumes(
        &self,
        request: Request<pb::SyncVolumesRequest>,
    ) -> Result<Response<pb::SyncVolumesResponse>, Status> {
        speaks_for(request.extensions().get::<Identity>(), &request.get_ref().node)?;
        let pb::SyncVolumesRequest {
            node,
            agent_id,
            classes,
            volumes,
            deleted,
            found,
            continued,
            known_hash,
            skip,
            ..
        } = request.into_inner();
        classes.keys().try_for_each(|class| name("classes", class).map(drop))?;
        if classes.iter().map(|(name, offer)| name.len() + offer.encoded_len()).sum::<usize>()
            > MAX_ENTRY_BYTES
        {
            return Err(ApiError::new(Reason::ArgumentInvalid, "classes: larger than 64 KiB").into());
        }
        let view = self.core.view(None).await?;
        let member = node_of(&view, &node, &agent_id)?;
        // An older agent would take a page for all its orders, and this call does not depend on a session.
        let Some(known_hash) = known_hash.filter(|_| member.facts.meets_floor()) else {
            return Err(ApiError::new(Reason::WrongState, "this agent has not registered its node").into());
        };
        let actor = Actor::Agent(member.name.clone());
        let report = StorageReport { node: node.clone(), classes, volumes, deleted, found, inventory: None };
        let change = (skip == 0).then(|| to_record(&view, member, report, !continued)).flatten();
        let recorded = change.is_some();
        if let Some(report) = change {
            Box::pin(self.core.submit_operation(actor, None, Action::Report(report).into())).await?;
        } else if skip == 0 && !continued && are_orders_known(&view, &node, known_hash) {
            let _unchanged = tokio::time::timeout(POLL, self.orders_changed(view, &node, known_hash)).await;
        }
        let response = if continued {
            pb::SyncVolumesResponse::default()
        } else {
            volume_pages::orders_page(volume::orders(&self.core.node.view(), &node), skip)
        };
        Ok(Response::new(pb::SyncVolumesResponse { recorded, ..response }))
    }

    async fn sync_disks(
        &self,
        request: Request<pb::SyncDisksRequest>,
    ) -> Result<Response<pb::SyncDisksResponse>, Status> {
        speaks_for(request.extensions().get::<Identity>(), &request.get_ref().node)?;
        let body = request.into_inner();
        let view = self.core.view(None).await?;
        let node = node_of(&view, &body.node, &body.agent_id)?.name.clone();
        Ok(Response::new(Box::pin(super::disks::sync(&self.core, view, node, body)).await?))
    }

    async fn report_shutdown(
        &self,
        request: Request<pb::ReportShutdownRequest>,
    ) -> Result<Response<pb::ReportShutdownResponse>, Status> {
        speaks_for(request.extensions().get::<Identity>(), &request.get_ref().node)?;
        let body = request.into_inner();
        let view = self.core.view(None).await?;
        let node = node_of(&view, &body.node, &body.agent_id)?;
        Ok(Response::new(Box::pin(super::shutdown::report(&self.core, &view, node, body.incarnation)).await?))
    }

    async fn describe_image(
        &self,
        request: Request<pb::DescribeImageRequest>,
    ) -> Result<Response<pb::DescribeImageResponse>, Status> {
        speaks_for(request.extensions().get::<Identity>(), &request.get_ref().node)?;
        let (_, blobs) = self.image_for(&self.core.view(None).await?, request.get_ref())?;
        Ok(Response::new(pb::DescribeImageResponse { blobs }))
    }

    async fn read_image(
        &self,
        request: Request<pb::ReadImageRequest>,
    ) -> Result<Response<pb::ReadImageResponse>, Status> {
        let body = request.get_ref();
        let image = request.get_ref().image.clone().unwrap_or_default();
        speaks_for(request.extensions().get::<Identity>(), &image.node)?;
        let (namespace, blobs) = self.image_for(&self.core.node.view(), &image)?;
        let named = match blobs.iter().find(|blob| blob.digest == body.listing) {
            Some(listing) => self.blobs.packs(&namespace, std::slice::from_ref(listing)).await?,
            None => Vec::new(),
        };
        let packs = named.iter().filter_map(|pack| pack.blob.as_ref());
        if !blobs.iter().chain(packs).any(|blob| blob.digest == body.digest) {
            return Err(ApiError::new(Reason::PermissionDenied, "the blob is not part of the image").into());
        }
        Ok(Response::new(pb::ReadImageResponse {
            data: self.blobs.read(&namespace, &body.digest, body.offset).await?,
        }))
    }
}
