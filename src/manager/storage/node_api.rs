//! `NodeStorageService`, which agents call on the leader.

use std::time::Duration;

use quorate_model::{ClusterVersion, Name, Node, TaskId, image::namespace_of};
use quorate_pki::Identity;
use quorate_state::{
    Actor, ErrorKind, Rejection, State,
    pb::{ImageRecord, StorageReport, volume_operation::Action},
    volume,
};
use quorate_wire::{
    agent::{self as pb, node_storage_service_server::NodeStorageService},
    common::ImageBlob,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use super::StorageApi;
use crate::{api::name, ca::speaks_for};

/// How long a call waits for new orders.
const POLL: Duration = Duration::from_secs(30);
/// The minimum time between two checks of a waiting call, so that a busy log does not wake every call per entry.
const RECHECK: Duration = Duration::from_millis(50);
/// The maximum number of volumes in one log entry. The agent's next call reports the rest.
const MAX_REPORTED: usize = 16;

fn node_of<'a>(view: &'a State, name: &str, agent: &str) -> Result<&'a Node, ApiError> {
    let node = volume::node(view, name).filter(|node| node.agent == agent);
    node.ok_or_else(|| ApiError::new(Reason::PermissionDenied, "the caller is not the agent of this node"))
}

/// The blobs of an image, if a live task of the calling node uses it.
fn image_for(view: &State, request: &pb::DescribeImageRequest) -> Result<(Name, Vec<ImageBlob>), ApiError> {
    let (node, reference) = (node_of(view, &request.node, &request.agent_id)?, &request.reference);
    let task = view
        .task(TaskId(request.task_id))
        .filter(|task| task.holds_resources() && task.node == Some(node.id));
    let spec = task.and_then(|task| view.spec_of(task)).filter(|spec| {
        namespace_of(reference).as_ref() == Some(&spec.namespace)
            && spec.uploads().any(|upload| upload == reference)
    });
    let spec =
        spec.ok_or_else(|| ApiError::new(Reason::PermissionDenied, "no task of this node uses the image"))?;
    let missing =
        || Rejection::new(ErrorKind::NotFound, "the cluster does not have it: run quorate compose up again");
    Ok((spec.namespace.clone(), view.get::<ImageRecord>(reference).ok_or_else(missing)?.blobs.clone()))
}

#[tonic::async_trait]
impl NodeStorageService for StorageApi {
    async fn sync_volumes(
        &self,
        request: Request<pb::SyncVolumesRequest>,
    ) -> Result<Response<pb::SyncVolumesResponse>, Status> {
        speaks_for(request.extensions().get::<Identity>(), &request.get_ref().node)?;
        let pb::SyncVolumesRequest { node, agent_id, classes, volumes, deleted, known, found } =
            request.into_inner();
        classes.keys().try_for_each(|class| name("classes", class).map(drop))?;
        let mut applied = self.core.node.applied();
        let mut view = self.core.view(None).await?;
        let member = node_of(&view, &node, &agent_id)?;
        let (actor, enabled) = (Actor::Agent(member.name.clone()), member.facts.supports(ClusterVersion::V2));
        let report = StorageReport { node: node.clone(), classes, volumes, deleted, found };
        if let Some(mut report) = volume::changes(&view, report).filter(|_| enabled) {
            report.volumes.truncate(MAX_REPORTED);
            report.deleted.truncate(MAX_REPORTED);
            report.found.truncate(MAX_REPORTED);
            Box::pin(self.submit(actor, None, Action::Report(report).into())).await?;
        } else if known == Some(volume::orders(&view, &node)) {
            let changed = async {
                while applied.changed().await.is_ok() {
                    let before = std::mem::replace(&mut view, self.core.node.view());
                    let supported =
                        volume::node(&view, &node).is_some_and(|one| one.facts.supports(ClusterVersion::V2));
                    // A newer cluster version may keep volumes that this report has found.
                    if supported != enabled
                        || view.settings().version != before.settings().version
                        || (view.storage_changed_since(&before)
                            && known != Some(volume::orders(&view, &node)))
                    {
                        return;
                    }
                    self.core.clock.sleep(RECHECK).await;
                }
            };
            let _unchanged = tokio::time::timeout(POLL, changed).await;
        }
        Ok(Response::new(pb::SyncVolumesResponse {
            orders: Some(volume::orders(&self.core.node.view(), &node)),
        }))
    }

    async fn describe_image(
        &self,
        request: Request<pb::DescribeImageRequest>,
    ) -> Result<Response<pb::DescribeImageResponse>, Status> {
        speaks_for(request.extensions().get::<Identity>(), &request.get_ref().node)?;
        let (_, blobs) = image_for(&self.core.view(None).await?, request.get_ref())?;
        Ok(Response::new(pb::DescribeImageResponse { blobs }))
    }

    async fn read_image(
        &self,
        request: Request<pb::ReadImageRequest>,
    ) -> Result<Response<pb::ReadImageResponse>, Status> {
        let (body, image) = (request.get_ref(), request.get_ref().image.clone().unwrap_or_default());
        speaks_for(request.extensions().get::<Identity>(), &image.node)?;
        let (namespace, blobs) = image_for(&self.core.node.view(), &image)?;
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
