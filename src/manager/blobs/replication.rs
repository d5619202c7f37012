//! Keeps each manager's blobs in line with the image records: copies what is missing, and collects what is unused.

use std::{collections::BTreeSet, convert::Infallible, future::ready, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_base::{
    tasks::{TaskGroup, TaskKind},
    time::Timestamp,
};
use quorate_model::{Name, image::namespace_of};
use quorate_pki::Profile;
use quorate_state::{
    Actor, State,
    pb::{ImageRecord, volume_operation::Action},
    volume::images::in_use,
};
use quorate_wire::{
    common::ImageBlob,
    raft::{
        self as pb,
        blob_service_client::BlobServiceClient,
        blob_service_server::{BlobService, BlobServiceServer},
    },
};
use tokio::time::timeout;
use tonic::{Request, Response, Status, transport::Channel};

use super::{
    Blobs, digests,
    uploads::{Allowance, Chunk},
};
use crate::{core::Core, request::name};

/// The time limit for asking a peer what it has.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// The time limit for reading one chunk from a peer.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The minimum time between two checks for new records.
const RECHECK: Duration = Duration::from_millis(100);
/// The delay before another attempt to copy a blob.
const RETRY: Duration = Duration::from_secs(2);
/// How often blobs are collected, and checked for files that went missing.
const INTERVAL: Duration = Duration::from_secs(600);
/// How long an image that no job uses is kept after it was last uploaded or asked for.
const GRACE_MILLIS: u64 = 24 * 3_600_000;

/// Copies blobs between this manager and the others. Implements `BlobService`.
#[derive(Clone)]
pub(crate) struct Replicator {
    core: Core,
    blobs: Arc<Blobs>,
}

fn images(view: &State) -> Vec<ImageRecord> {
    view.list::<ImageRecord>("").cloned().collect()
}

#[quorate_service_macro::service]
impl BlobService for Replicator {
    async fn has_blobs(
        &self,
        request: Request<pb::HasBlobsRequest>,
    ) -> Result<Response<pb::HasBlobsResponse>, Status> {
        let namespace = name("namespace", &request.get_ref().namespace)?;
        let digests = &request.get_ref().digests;
        let present = self.blobs.touch(&namespace, digests, self.core.clock.now()).await;
        Ok(Response::new(pb::HasBlobsResponse { present }))
    }

    async fn read_blob(
        &self,
        request: Request<pb::ReadBlobRequest>,
    ) -> Result<Response<pb::ReadBlobResponse>, Status> {
        let body = request.into_inner();
        let data = self.blobs.read(&name("namespace", &body.namespace)?, &body.digest, body.offset).await?;
        Ok(Response::new(pb::ReadBlobResponse { data }))
    }
}

impl Replicator {
    /// Copies and collects blobs until `group` ends.
    pub(crate) fn start(core: &Core, blobs: &Arc<Blobs>, group: &TaskGroup) -> Self {
        let replicator = Self { core: core.clone(), blobs: blobs.clone() };
        let owned = replicator.clone();
        group.spawn(TaskKind::critical("image blobs"), async move {
            tokio::join!(Box::pin(owned.replicate()), Box::pin(owned.collect()));
            Ok::<_, Infallible>(())
        });
        replicator
    }

    /// The service, for the peer port.
    pub(crate) fn server(&self) -> BlobServiceServer<Self> {
        BlobServiceServer::new(self.clone())
    }

    /// A client of the peer, if it has the blobs.
    async fn holder(
        &self,
        address: String,
        namespace: &Name,
        blobs: &[ImageBlob],
    ) -> Option<BlobServiceClient<Channel>> {
        let mut client =
            BlobServiceClient::new(self.core.security.dialer(Profile::Peer, &address).ok()?.connect_lazy());
        let request = pb::HasBlobsRequest { namespace: namespace.to_string(), digests: digests(blobs) };
        let response = timeout(ASK_TIMEOUT, client.has_blobs(request)).await.ok()?.ok()?;
        response.get_ref().present.then_some(client)
    }

    fn peers(&self, voters_only: bool) -> Vec<String> {
        let status = self.core.node.status();
        let others =
            status.members.iter().filter(|member| member.id != status.id && (member.voter || !voters_only));
        others.map(|member| member.addr.clone()).collect()
    }

    /// Whether a majority of the voters has the blobs, given that this one does.
    pub(crate) async fn majority_has(&self, namespace: &Name, blobs: &[ImageBlob]) -> bool {
        let calls: FuturesUnordered<_> =
            self.peers(true).into_iter().map(|peer| self.holder(peer, namespace, blobs)).collect();
        let needed = calls.len().div_ceil(2);
        calls.filter_map(ready).take(needed).count().await == needed
    }

    /// Copies missing blobs from peers whenever the records change.
    async fn replicate(&self) {
        let mut applied = self.core.node.applied();
        let mut reported = BTreeSet::new();
        // Only the periodic check looks at these again.
        let mut completed = BTreeSet::new();
        loop {
            let mut view = self.core.node.view();
            let mut failures = BTreeSet::new();
            for image in images(&view) {
                let identity = (image.reference.clone(), image.created_ms);
                if completed.contains(&identity) {
                    continue;
                }
                if let Err(error) = self.complete(&image).await {
                    if !reported.contains(&image.reference) {
                        tracing::warn!(
                            image = image.reference,
                            error,
                            "cannot copy an uploaded image; retrying"
                        );
                    }
                    failures.insert(image.reference);
                } else {
                    completed.insert(identity);
                }
            }
            reported = failures;
            let changed = async {
                loop {
                    self.core.clock.sleep(RECHECK).await;
                    let _stopping = applied.changed().await;
                    let before = std::mem::replace(&mut view, self.core.node.view());
                    if !view.changed_since::<ImageRecord>(&before).is_empty() {
                        return;
                    }
                }
            };
            let is_due = timeout(if reported.is_empty() { INTERVAL } else { RETRY }, changed).await.is_err();
            if is_due && reported.is_empty() {
                completed.clear();
            }
        }
    }

    async fn complete(&self, image: &ImageRecord) -> Result<(), String> {
        let namespace = namespace_of(&image.reference).ok_or("the reference is malformed")?;
        self.copy_missing(&namespace, &image.blobs).await?;
        if image.files {
            let blobs = self.blobs.all_of(&namespace, image).await.map_err(|error| error.message)?;
            self.copy_missing(&namespace, &blobs).await?;
        }
        Ok(())
    }

    async fn copy_missing(&self, namespace: &Name, blobs: &[ImageBlob]) -> Result<(), String> {
        let missing = BTreeSet::from_iter(self.blobs.missing(namespace, &digests(blobs), None).await);
        let mut last_holder = None;
        for blob in blobs.iter().filter(|blob| missing.contains(&blob.digest)) {
            // Project files have thousands of blobs, and one peer usually has them all.
            if let Some(holder) = last_holder.clone()
                && self.copy(holder, namespace, blob).await.is_ok()
            {
                continue;
            }
            let ask = |peer| self.holder(peer, namespace, std::slice::from_ref(blob));
            let calls: FuturesUnordered<_> = self.peers(false).into_iter().map(ask).collect();
            let holder = calls.filter_map(ready).next().await.ok_or("no reachable manager has it")?;
            last_holder = Some(holder.clone());
            self.copy(holder, namespace, blob).await.map_err(|status| status.message().to_owned())?;
        }
        Ok(())
    }

    async fn copy(
        &self,
        mut from: BlobServiceClient<Channel>,
        namespace: &Name,
        blob: &ImageBlob,
    ) -> Result<(), Status> {
        let append = |offset, data| {
            let chunk = Chunk { blob: blob.clone(), offset, data, at: self.core.clock.now() };
            self.blobs.append(namespace, chunk, Allowance::default())
        };
        let mut offset = append(0, Bytes::new()).await?;
        while offset < blob.size_bytes {
            let request =
                pb::ReadBlobRequest { namespace: namespace.to_string(), digest: blob.digest.clone(), offset };
            let read = timeout(READ_TIMEOUT, from.read_blob(request)).await;
            let data =
                read.map_err(|_| Status::deadline_exceeded("the peer does not respond"))??.into_inner().data;
            if data.is_empty() {
                return Err(Status::data_loss("the peer's copy is truncated"));
            }
            offset = append(offset, data).await?;
        }
        Ok(())
    }

    /// The leader deletes the records of unused images, and every manager the files without a record.
    async fn collect(&self) {
        loop {
            self.core.clock.sleep(INTERVAL).await;
            // A manager that is behind would take new blobs for unused ones.
            let Ok(view) = self.core.view(None).await else { continue };
            let before =
                Timestamp::from_millis(self.core.clock.now().as_millis().saturating_sub(GRACE_MILLIS));
            let used = in_use(&view);
            let mut keep = BTreeSet::new();
            let leads = self.core.node.leadership().borrow().me;
            for image in images(&view) {
                let (Some(namespace), Some(config)) = (namespace_of(&image.reference), image.blobs.first())
                else {
                    continue;
                };
                // Packs that an unreadable listing names are copied again, once it is.
                let blobs =
                    self.blobs.all_of(&namespace, &image).await.unwrap_or_else(|_| image.blobs.clone());
                keep.extend(blobs.iter().map(|blob| Path::new(namespace.as_str()).join(&blob.digest)));
                let unused = leads
                    && !used.contains(image.reference.as_str())
                    && image.created_ms < before.as_millis();
                if unused && !self.blobs.wanted_since(&namespace, &config.digest, before).await {
                    let actor = Actor::Manager(self.core.name.clone());
                    let delete = Action::DeleteImage(image.reference);
                    let _retried_later =
                        Box::pin(self.core.submit_operation(actor, None, delete.into())).await;
                }
            }
            let blobs = Arc::clone(&self.blobs);
            let _stopping = tokio::task::spawn_blocking(move || blobs.sweep(&keep, before)).await;
        }
    }
}
