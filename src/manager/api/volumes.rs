//! `VolumeService`

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{
    InvalidList, Name, NodeStatus, Selector, VolumeOptions,
    volume::{MAX_ID, MAX_NAME, check_name, check_options},
};
use quorate_state::{
    Command, Resource as _, State, Stored,
    pb::{NodeStorage, VolumeCreate, VolumeDelete, VolumeRecord, volume_operation::Action},
    volume::{self, not_found},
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

use crate::{
    api::{
        Context,
        common::{version_gate, written},
    },
    core::{Core, routing::Router},
    request::{MAX_RESPONSE_BYTES, invalid, leader::writes, name},
};

/// How long a write waits for the node, so that its response usually shows the result.
const NODE_WAIT: Duration = Duration::from_secs(2);

/// Implements `VolumeService`.
pub(super) struct VolumeApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> VolumeServiceServer<VolumeApi> {
    let api = VolumeApi { core: context.core.clone(), router: context.router.clone() };
    VolumeServiceServer::new(api).accept_compressed(Gzip)
}

writes!(CreateVolumeRequest, DeleteVolumeRequest);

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
    })
    .into())
}

fn optional_names(fields: [(&str, &String); 2]) -> Result<(), ApiError> {
    fields.iter().filter(|(_, text)| !text.is_empty()).try_for_each(|(path, text)| name(path, text).map(drop))
}

fn is_ready(view: &State, node: &str) -> bool {
    volume::node(view, node).is_some_and(|node| node.status == NodeStatus::Ready)
}

/// The volumes of a stack, as they are listed.
pub(super) fn of_stack(view: &State, namespace: &Name, stack: &Name) -> Vec<pb::Volume> {
    let records = view.list::<VolumeRecord>(&format!("{namespace}/"));
    records.filter(|record| record.spec().stack == stack.as_str()).map(describer(view)).collect()
}

/// A function that converts records, with their users and the status of their nodes. It finds the users once per
/// namespace.
fn describer(view: &State) -> impl FnMut(&VolumeRecord) -> pb::Volume {
    let mut users = BTreeMap::new();
    move |record| {
        let mut one = pb::volume(record);
        let users = users.entry(one.namespace.clone()).or_insert_with(|| volume::users(view, &one.namespace));
        for (_, task) in users.iter().filter(|(name, _)| *name == one.name) {
            one.jobs.extend(view.job(task.job).map(|job| job.name.to_string()));
            one.tasks.extend(task.node.map(|_| task.id.to_string()));
        }
        one.jobs.dedup();
        one.tasks.dedup();
        let mut offers =
            view.list::<NodeStorage>(&one.node).filter(|storage| one.shared || storage.node == one.node);
        let unenforced =
            offers.find_map(|storage| Some(&storage.classes.get(&one.storage_class)?.unenforced));
        if let Some(home) = record.home().filter(|home| !is_ready(view, home)) {
            let why = if volume::node(view, home).is_some() { "is down" } else { "was removed" };
            one.set_state(pb::VolumeState::Unavailable);
            one.message = format!("node {home} {why}");
        } else if let Some(why) =
            unenforced.filter(|why| !why.is_empty() && one.size_bytes > 0 && one.message.is_empty())
        {
            one.message = format!("the size is not enforced: {why}");
        }
        one
    }
}

/// The nodes that have yet to delete a volume of this name.
fn deleting(view: &State, namespace: &str, name: &str) -> Vec<String> {
    let has = |storage: &&NodeStorage| {
        storage.deleting.iter().any(|one| one.namespace == namespace && one.name == name)
    };
    view.list::<NodeStorage>("").filter(has).map(|storage| storage.node.clone()).collect()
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
        let name = request.name;
        check_name("name", &name, MAX_ID).map_err(invalid)?;
        let delete = VolumeDelete { namespace: namespace.clone(), name: name.clone(), force: request.force };
        let revision =
            written::commit(&self.core, &request.request_id, Action::Delete(delete).into()).await?;
        let view = self
            .settled(&|view| !deleting(view, &namespace, &name).iter().any(|node| is_ready(view, node)))
            .await;
        let waiting_nodes =
            deleting(&view, &namespace, &name).into_iter().filter(|node| !is_ready(&view, node));
        Ok(pb::DeleteVolumeResponse {
            meta: Some(self.core.meta(&view)),
            revision,
            waiting_nodes: waiting_nodes.collect(),
        })
    }
}

#[quorate_service_macro::service]
impl VolumeService for VolumeApi {
    async fn create_volume(
        &self,
        request: Request<pb::CreateVolumeRequest>,
    ) -> Result<Response<pb::CreateVolumeResponse>, Status> {
        version_gate::require(&self.core, "cluster volumes").await?;
        let forward = async |channel, request| VolumeServiceClient::new(channel).create_volume(request).await;
        self.router.write(request, |body| self.create(body), forward).await
    }

    async fn delete_volume(
        &self,
        request: Request<pb::DeleteVolumeRequest>,
    ) -> Result<Response<pb::DeleteVolumeResponse>, Status> {
        version_gate::require(&self.core, "cluster volumes").await?;
        let forward = async |channel, request| VolumeServiceClient::new(channel).delete_volume(request).await;
        self.router.write(request, |body| self.delete(body), forward).await
    }

    async fn get_volume(
        &self,
        request: Request<pb::GetVolumeRequest>,
    ) -> Result<Response<pb::GetVolumeResponse>, Status> {
        let body = request.into_inner();
        let namespace = namespace(&body.namespace)?;
        check_name("name", &body.name, MAX_ID).map_err(invalid)?;
        let view = self.core.view(body.read.as_ref()).await?;
        let record = view.volume(namespace.as_str(), &body.name);
        let record = record.ok_or_else(|| ApiError::from(not_found(namespace.as_str(), &body.name)))?;
        let volume = Some(describer(&view)(record));
        Ok(Response::new(pb::GetVolumeResponse { meta: Some(self.core.meta(&view)), volume }))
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
        let prefix = if body.namespace.is_empty() {
            String::new()
        } else {
            format!("{}/", namespace(&body.namespace)?)
        };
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
}
