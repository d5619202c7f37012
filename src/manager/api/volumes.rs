//! `VolumeService`

mod accept;
pub(super) mod backups;
pub(super) mod deletions;
mod describe;
mod policies;
mod transfers;

use std::time::Duration;

use quorate_model::{
    InvalidList, Name, Selector, VolumeOptions,
    volume::{MAX_ID, MAX_NAME, check_name, check_options},
};
use quorate_state::{
    Command, Resource as _, State, Stored,
    pb::{NodeStorage, VolumeCreate, VolumeDelete, VolumeRecord, volume_operation::Action},
    volume::{
        self,
        locations::{self, mounts},
        not_found,
    },
};
use quorate_wire::{
    api::{
        self as pb, Page, namespace,
        volume_service_client::VolumeServiceClient,
        volume_service_server::{VolumeService, VolumeServiceServer},
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use self::describe::describer;
use crate::{
    api::{Context, common::written},
    core::{Core, routing::Router},
    relay::copies::Copies,
    request::{
        MAX_RESPONSE_BYTES, invalid,
        leader::{LeaderRequest, writes},
        name,
    },
};

/// How long a write waits for the node, so that its response usually shows the result.
const NODE_WAIT: Duration = Duration::from_secs(2);

/// Implements `VolumeService`.
pub(super) struct VolumeApi {
    core: Core,
    router: Router,
    copies: Copies,
}

pub(super) fn server(context: &Context<'_>) -> VolumeServiceServer<VolumeApi> {
    let copies = Copies { core: context.core.clone(), dispatcher: context.dispatcher.clone() };
    let api = VolumeApi { core: context.core.clone(), router: context.router.clone(), copies };
    VolumeServiceServer::new(api).accept_compressed(Gzip)
}

writes!(
    AcceptVolumeRequest,
    CreateVolumeRequest,
    DeleteVolumeRequest,
    MoveVolumeRequest,
    PromoteVolumeRequest,
    BackupVolumeRequest,
    RestoreVolumeRequest,
    CancelVolumeTransferRequest,
    SetVolumePolicyRequest,
    DeleteVolumePolicyRequest,
);

impl LeaderRequest for pb::ListVolumeBackupsRequest {
    fn is_idempotent(&self) -> bool {
        true
    }
}

/// Serves a request on the leader.
macro_rules! on_leader {
    ($api:ident.$local:ident($request:ident), $call:ident) => {{
        let forward = async |channel, request| VolumeServiceClient::new(channel).$call(request).await;
        $api.router.write($request, |body| $api.$local(body), forward).await
    }};
}

/// The namespace of a request, and the name of the record that has the data of the volume or path that it names.
fn volume_key(view: &State, space: &str, name: &str) -> Result<(String, String), ApiError> {
    let space = namespace(space)?.to_string();
    let name = locations::resolve(view, &space, name);
    check_name("name", &name, MAX_ID).map_err(invalid)?;
    Ok((space, name))
}

/// The name of the record of the volume or path that a request names.
fn record_name(view: &State, namespace: &str, field: &str, name: &str) -> Result<String, ApiError> {
    let name = locations::record_name(view, namespace, name);
    check_name(field, &name, MAX_ID).map_err(invalid)?;
    Ok(name)
}

/// The start of the keys that a listing covers.
fn key_prefix(space: &str) -> Result<String, ApiError> {
    if space.is_empty() { Ok(String::new()) } else { Ok(format!("{}/", namespace(space)?)) }
}

/// The command for a request.
///
/// # Errors
/// The request is malformed.
fn create_command(request: &pb::CreateVolumeRequest) -> Result<Command, ApiError> {
    let request = request.clone();
    optional_names([("node", &request.node), ("storage_class", &request.storage_class)])?;
    let options = VolumeOptions {
        managed: true,
        size: request.size_bytes,
        class: request.storage_class,
        labels: request.labels,
        driver: request.driver,
        driver_options: request.driver_options,
        shared: request.shared,
        ..VolumeOptions::default()
    };
    let mut out = InvalidList::default();
    out.0.extend(check_name("name", &request.name, MAX_NAME).err());
    check_options("", &options, &mut out);
    out.into_result().map_err(|list| ApiError::invalid(Reason::ArgumentInvalid, "the request", list))?;
    let namespace = namespace(&request.namespace)?.to_string();
    Ok(Action::Create(VolumeCreate {
        namespace,
        name: request.name,
        options: Some(options),
        node: request.node,
        image: None,
    })
    .into())
}

fn optional_names<const COUNT: usize>(fields: [(&str, &String); COUNT]) -> Result<(), ApiError> {
    fields.iter().filter(|(_, text)| !text.is_empty()).try_for_each(|(path, text)| name(path, text).map(drop))
}

/// The volumes of a stack, as they are listed. A path that other jobs mount too is not the stack's to remove.
pub(super) fn of_stack(view: &State, namespace: &Name, stack: &Name) -> Vec<pb::Volume> {
    let records = view.list::<VolumeRecord>(&format!("{namespace}/"));
    let is_needed_by_others = |location: &str| {
        let mut specs = view.jobs_by_name(Some(namespace), None).filter_map(|job| job.spec());
        !location.is_empty()
            && specs
                .any(|spec| spec.job_options.stack != stack.as_str() && mounts::follows(view, spec, location))
    };
    let own = records.filter(|record| record.spec().stack == stack.as_str());
    own.filter(|record| !is_needed_by_others(&record.spec().location)).map(describer(view)).collect()
}

impl VolumeApi {
    /// The first view that satisfies `done`, or the latest after [`NODE_WAIT`].
    async fn settled(&self, done: &(dyn Fn(&State) -> bool + Sync)) -> State {
        let mut applied = self.core.node.applied();
        let wait = async { while !done(&self.core.node.view()) && applied.changed().await.is_ok() {} };
        let _late = tokio::time::timeout(self.core.at_most(NODE_WAIT * 2) / 2, wait).await;
        self.core.node.view()
    }

    async fn create(&self, request: pb::CreateVolumeRequest) -> Result<pb::CreateVolumeResponse, ApiError> {
        let revision = written::commit(&self.core, &request.request_id, create_command(&request)?).await?;
        let namespace = namespace(&request.namespace)?;
        let find = |view: &State| view.volume(namespace.as_str(), &request.name).map(describer(view));
        let view =
            self.settled(&|view| find(view).is_none_or(|one| one.state() != pb::VolumeState::Creating)).await;
        Ok(pb::CreateVolumeResponse { meta: Some(self.core.meta(&view)), volume: find(&view), revision })
    }

    async fn delete(&self, request: pb::DeleteVolumeRequest) -> Result<pb::DeleteVolumeResponse, ApiError> {
        let namespace = namespace(&request.namespace)?.to_string();
        let name = record_name(&self.core.node.view(), &namespace, "name", &request.name)?;
        let delete = VolumeDelete { namespace: namespace.clone(), name: name.clone(), force: request.force };
        let revision =
            written::commit(&self.core, &request.request_id, Action::Delete(delete).into()).await?;
        let left = |view: &State| {
            deletions::list(view, &namespace, |volume| volume.name == name).pop().unwrap_or_default()
        };
        let view = self.settled(&|view| left(view).erasing_nodes.is_empty()).await;
        let pb::VolumeDeletion { waiting_nodes, erasing_nodes, .. } = left(&view);
        Ok(pb::DeleteVolumeResponse {
            meta: Some(self.core.meta(&view)),
            revision,
            waiting_nodes,
            erasing_nodes,
        })
    }
}

#[quorate_service_macro::service]
impl VolumeService for VolumeApi {
    async fn create_volume(
        &self,
        request: Request<pb::CreateVolumeRequest>,
    ) -> Result<Response<pb::CreateVolumeResponse>, Status> {
        let forward = async |channel, request| VolumeServiceClient::new(channel).create_volume(request).await;
        self.router.write(request, |body| self.create(body), forward).await
    }

    async fn delete_volume(
        &self,
        request: Request<pb::DeleteVolumeRequest>,
    ) -> Result<Response<pb::DeleteVolumeResponse>, Status> {
        let forward = async |channel, request| VolumeServiceClient::new(channel).delete_volume(request).await;
        self.router.write(request, |body| self.delete(body), forward).await
    }

    async fn get_volume(
        &self,
        request: Request<pb::GetVolumeRequest>,
    ) -> Result<Response<pb::GetVolumeResponse>, Status> {
        let body = request.into_inner();
        let namespace = namespace(&body.namespace)?;
        let view = self.core.view(body.read.as_ref()).await?;
        let record =
            view.volume(namespace.as_str(), &record_name(&view, namespace.as_str(), "name", &body.name)?);
        let record = record.ok_or_else(|| ApiError::from(not_found(namespace.as_str(), &body.name)))?;
        let volume = Some(describer(&view)(record));
        Ok(Response::new(pb::GetVolumeResponse { meta: Some(self.core.meta(&view)), volume }))
    }

    async fn list_volume_deletions(
        &self,
        request: Request<pb::ListVolumeDeletionsRequest>,
    ) -> Result<Response<pb::ListVolumeDeletionsResponse>, Status> {
        let body = request.into_inner();
        let namespace = namespace(&body.namespace)?;
        optional_names([("stack", &body.stack)])?;
        let view = self.core.view(body.read.as_ref()).await?;
        let wanted = match body.volume.as_str() {
            "" => String::new(),
            name => record_name(&view, namespace.as_str(), "volume", name)?,
        };
        let matches = |filter: &str, value: &str| filter.is_empty() || filter == value;
        let deletions = deletions::list(&view, namespace.as_str(), |volume| {
            matches(&wanted, &volume.name) && matches(&body.stack, &volume.stack)
        });
        Ok(Response::new(pb::ListVolumeDeletionsResponse { meta: Some(self.core.meta(&view)), deletions }))
    }

    async fn list_volumes(
        &self,
        request: Request<pb::ListVolumesRequest>,
    ) -> Result<Response<pb::ListVolumesResponse>, Status> {
        let body = request.get_ref();
        optional_names([("node", &body.node), ("stack", &body.stack)])?;
        let filters: [&str; 5] = ["volumes", &body.namespace, &body.selector, &body.stack, &body.node];
        let page = Page::of(&filters, body.page_size, &body.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                VolumeServiceClient::new(channel)
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
                    .list_volumes(request)
                    .await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        let prefix = key_prefix(&body.namespace)?;
        let selector = Selector::parse("selector", &body.selector).map_err(invalid)?;
        let after = page.key(|key| Some(key.to_owned()))?;
        let view = self.router.pages().view(&page, body.read.as_ref()).await?;
        let rest = view
            .scan(VolumeRecord::KIND, &prefix, after.as_deref())
            .filter_map(Stored::downcast::<VolumeRecord>);
        let rest = rest.filter(|record| {
            selector.matches(&record.spec().labels)
                && (body.stack.is_empty() || record.spec().stack == body.stack)
                && (body.node.is_empty() || record.nodes.contains_key(&body.node))
        });
        let mut describe = describer(&view);
        let (volumes, next_page_token) = self.router.pages().cut(
            &view,
            rest,
            &page,
            |record| record.key(),
            |record| Some(describe(record)),
        );
        let meta = Some(self.core.meta(&view));
        Ok(Response::new(pb::ListVolumesResponse { meta, volumes, next_page_token }))
    }

    async fn list_storage_classes(
        &self,
        request: Request<pb::ListStorageClassesRequest>,
    ) -> Result<Response<pb::ListStorageClassesResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let mut classes = Vec::new();
        for storage in
            view.list::<NodeStorage>("").filter(|storage| volume::node(&view, &storage.node).is_some())
        {
            classes.extend(storage.classes.iter().map(|(name, offer)| pb::StorageClass {
                name: name.clone(),
                node: storage.node.clone(),
                offer: Some(offer.clone()),
                reserved_bytes: storage.reserved_bytes.get(name).copied().unwrap_or(0),
            }));
        }
        classes.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Response::new(pb::ListStorageClassesResponse { meta: Some(self.core.meta(&view)), classes }))
    }

    async fn move_volume(
        &self,
        request: Request<pb::MoveVolumeRequest>,
    ) -> Result<Response<pb::MoveVolumeResponse>, Status> {
        on_leader!(self.start_move(request), move_volume)
    }

    async fn promote_volume(
        &self,
        request: Request<pb::PromoteVolumeRequest>,
    ) -> Result<Response<pb::PromoteVolumeResponse>, Status> {
        on_leader!(self.promote(request), promote_volume)
    }

    async fn accept_volume(
        &self,
        request: Request<pb::AcceptVolumeRequest>,
    ) -> Result<Response<pb::AcceptVolumeResponse>, Status> {
        on_leader!(self.accept(request), accept_volume)
    }

    async fn backup_volume(
        &self,
        request: Request<pb::BackupVolumeRequest>,
    ) -> Result<Response<pb::BackupVolumeResponse>, Status> {
        on_leader!(self.start_backup(request), backup_volume)
    }

    async fn list_volume_backups(
        &self,
        request: Request<pb::ListVolumeBackupsRequest>,
    ) -> Result<Response<pb::ListVolumeBackupsResponse>, Status> {
        on_leader!(self.backups(request), list_volume_backups)
    }

    async fn restore_volume(
        &self,
        request: Request<pb::RestoreVolumeRequest>,
    ) -> Result<Response<pb::RestoreVolumeResponse>, Status> {
        on_leader!(self.start_restore(request), restore_volume)
    }

    async fn list_volume_transfers(
        &self,
        request: Request<pb::ListVolumeTransfersRequest>,
    ) -> Result<Response<pb::ListVolumeTransfersResponse>, Status> {
        self.transfers(request).await
    }

    async fn cancel_volume_transfer(
        &self,
        request: Request<pb::CancelVolumeTransferRequest>,
    ) -> Result<Response<pb::CancelVolumeTransferResponse>, Status> {
        on_leader!(self.cancel(request), cancel_volume_transfer)
    }

    async fn set_volume_policy(
        &self,
        request: Request<pb::SetVolumePolicyRequest>,
    ) -> Result<Response<pb::SetVolumePolicyResponse>, Status> {
        on_leader!(self.set_policy(request), set_volume_policy)
    }

    async fn list_volume_policies(
        &self,
        request: Request<pb::ListVolumePoliciesRequest>,
    ) -> Result<Response<pb::ListVolumePoliciesResponse>, Status> {
        self.policies(request).await
    }

    async fn delete_volume_policy(
        &self,
        request: Request<pb::DeleteVolumePolicyRequest>,
    ) -> Result<Response<pb::DeleteVolumePolicyResponse>, Status> {
        on_leader!(self.delete_policy(request), delete_volume_policy)
    }
}
