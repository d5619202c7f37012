//! `NetworkService`.

use std::collections::BTreeMap;

use quorate_model::{JobId, Name, Selector, network::DEFAULT_NETWORK, stack::is_labelled};
use quorate_state::{
    Resource as _, State, Stored,
    pb::{NetworkName, NetworkRecord, ServiceRecord, network_operation::Action},
};
use quorate_wire::{
    api::{
        self as pb, Page, namespace,
        network_service_client::NetworkServiceClient,
        network_service_server::{NetworkService, NetworkServiceServer},
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    api::{
        Context,
        common::written::{self, Written, on_leader},
        jobs::find,
    },
    core::{Core, routing::Router},
    request::{MAX_RESPONSE_BYTES, idempotency_key, invalid, leader::writes, name},
};

/// The maximum size of a request, which bounds the log entry of an invalid one.
const MAX_REQUEST_BYTES: usize = 256 << 10;

/// Implements `NetworkService`.
pub(super) struct NetworkApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> NetworkServiceServer<NetworkApi> {
    let api = NetworkApi { core: context.core.clone(), router: context.router.clone() };
    NetworkServiceServer::new(api).max_decoding_message_size(MAX_REQUEST_BYTES).accept_compressed(Gzip)
}

writes!(CreateNetworkRequest, DeleteNetworkRequest, UpdateNetworkSettingsRequest);

/// The key prefix of a namespace filter.
fn prefix(filter: &str) -> Result<String, ApiError> {
    Ok(if filter.is_empty() { String::new() } else { format!("{}/", namespace(filter)?) })
}

/// The networks of a stack, as they are listed.
pub(super) fn of_stack(view: &State, namespace: &Name, stack: &Name) -> Vec<pb::Network> {
    let records = view.list::<NetworkRecord>(&format!("{namespace}/"));
    records.filter(|record| is_labelled(&record.labels, stack)).map(describer(view)).collect()
}

/// A function that converts networks, with the jobs that use them. It finds those once per namespace.
fn describer(view: &State) -> impl FnMut(&NetworkRecord) -> pb::Network {
    let mut users = BTreeMap::new();
    move |record| {
        let users =
            users.entry(record.namespace.clone()).or_insert_with(|| view.network_users(&record.namespace));
        pb::Network { jobs: users.remove(&record.id).into_iter().flatten().collect(), ..pb::network(record) }
    }
}

impl NetworkApi {
    async fn write(
        &self,
        action: Action,
        request_id: &str,
        validate_only: bool,
    ) -> Result<Written, ApiError> {
        let command = action.into();
        let idempotency = idempotency_key(request_id, &command)?;
        written::operation(&self.core, command, idempotency, validate_only).await
    }

    async fn create(&self, request: pb::CreateNetworkRequest) -> Result<pb::CreateNetworkResponse, ApiError> {
        let record = NetworkRecord {
            namespace: namespace(&request.namespace)?.to_string(),
            name: name("name", &request.name)?.to_string(),
            internal: request.internal,
            labels: request.labels,
            ..NetworkRecord::default()
        };
        let done =
            self.write(Action::Create(record.clone()), &request.request_id, request.validate_only).await?;
        let network = Some(pb::network(done.view.get(&record.key()).unwrap_or(&record)));
        Ok(pb::CreateNetworkResponse {
            meta: Some(self.core.meta(&done.view)),
            network,
            revision: done.revision,
        })
    }

    async fn delete(&self, request: pb::DeleteNetworkRequest) -> Result<pb::DeleteNetworkResponse, ApiError> {
        let namespace = namespace(&request.namespace)?.to_string();
        let name = name("name", &request.name)?.to_string();
        let action = Action::Delete(NetworkName { namespace, name });
        let done = self.write(action, &request.request_id, request.validate_only).await?;
        Ok(pb::DeleteNetworkResponse { meta: Some(self.core.meta(&done.view)), revision: done.revision })
    }

    async fn configure(
        &self,
        request: pb::UpdateNetworkSettingsRequest,
    ) -> Result<pb::UpdateNetworkSettingsResponse, ApiError> {
        let action = Action::Configure(request.settings.unwrap_or_default());
        let Written { view, revision, .. } =
            self.write(action, &request.request_id, request.validate_only).await?;
        let settings = Some(view.network_settings().clone());
        Ok(pb::UpdateNetworkSettingsResponse { meta: Some(self.core.meta(&view)), settings, revision })
    }

    async fn networks(
        &self,
        request: pb::ListNetworksRequest,
        page: &Page,
    ) -> Result<pb::ListNetworksResponse, ApiError> {
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let prefix = prefix(&request.namespace)?;
        let after = page.key(|key| Some(key.to_owned()))?;
        let view = self.router.pages().view(page, request.read.as_ref()).await?;
        let rest = view.scan(NetworkRecord::KIND, &prefix, after.as_deref());
        let rest =
            rest.filter_map(Stored::downcast::<NetworkRecord>).filter(|one| selector.matches(&one.labels));
        let mut describe = describer(&view);
        let (networks, next_page_token) =
            self.router.pages().cut(&view, rest, page, |one| one.key(), |one| Some(describe(one)));
        Ok(pb::ListNetworksResponse { meta: Some(self.core.meta(&view)), networks, next_page_token })
    }

    async fn services(
        &self,
        request: pb::ListServicesRequest,
        page: &Page,
    ) -> Result<pb::ListServicesResponse, ApiError> {
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let prefix = prefix(&request.namespace)?;
        let after = page.key(|key| Some(key.to_owned()))?;
        let view = self.router.pages().view(page, request.read.as_ref()).await?;
        let wanted = |one: &&ServiceRecord| {
            view.job(JobId(one.job))
                .and_then(|job| job.spec())
                .is_some_and(|spec| selector.matches(&spec.labels))
        };
        let rest = view.scan(ServiceRecord::KIND, &prefix, after.as_deref());
        let rest = rest.filter_map(Stored::downcast::<ServiceRecord>).filter(wanted);
        let (services, next_page_token) =
            self.router.pages().cut(&view, rest, page, |one| one.key(), |one| Some(pb::service(&view, one)));
        Ok(pb::ListServicesResponse { meta: Some(self.core.meta(&view)), services, next_page_token })
    }
}

#[quorate_service_macro::service]
impl NetworkService for NetworkApi {
    async fn create_network(
        &self,
        request: Request<pb::CreateNetworkRequest>,
    ) -> Result<Response<pb::CreateNetworkResponse>, Status> {
        on_leader!(self.create(request), NetworkServiceClient::create_network)
    }

    async fn get_network(
        &self,
        request: Request<pb::GetNetworkRequest>,
    ) -> Result<Response<pb::GetNetworkResponse>, Status> {
        let request = request.into_inner();
        let namespace = namespace(&request.namespace)?.to_string();
        let name = name("name", &request.name)?.to_string();
        let view = self.core.view(request.read.as_ref()).await?;
        // A namespace's default network is stored when its first job joins it.
        let implied = name == DEFAULT_NETWORK && view.network_settings().is_enabled();
        let blank = NetworkRecord { namespace, name, ..NetworkRecord::default() };
        let missing =
            || ApiError::new(Reason::ResourceNotFound, format!("there is no network {}", blank.key()));
        let record = view.get(&blank.key()).or(implied.then_some(&blank)).ok_or_else(missing)?;
        let network = Some(describer(&view)(record));
        Ok(Response::new(pb::GetNetworkResponse { meta: Some(self.core.meta(&view)), network }))
    }

    async fn list_networks(
        &self,
        request: Request<pb::ListNetworksRequest>,
    ) -> Result<Response<pb::ListNetworksResponse>, Status> {
        let asked = request.get_ref();
        let page =
            Page::of(&["networks", &asked.namespace, &asked.selector], asked.page_size, &asked.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                NetworkServiceClient::new(channel)
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
                    .list_networks(request)
                    .await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.networks(request.into_inner(), &page).await?))
    }

    async fn delete_network(
        &self,
        request: Request<pb::DeleteNetworkRequest>,
    ) -> Result<Response<pb::DeleteNetworkResponse>, Status> {
        on_leader!(self.delete(request), NetworkServiceClient::delete_network)
    }

    async fn get_service(
        &self,
        request: Request<pb::GetServiceRequest>,
    ) -> Result<Response<pb::GetServiceResponse>, Status> {
        let request = request.into_inner();
        let key = (namespace(&request.namespace)?, name("name", &request.name)?);
        let view = self.core.view(request.read.as_ref()).await?;
        let job = find(&view, &key)?;
        let record = view.service(job).ok_or_else(|| {
            let why = match view.network_settings().is_enabled() {
                true => "it was created before networking was enabled; add `networks: [default]`",
                false => "networking is off in this cluster",
            };
            ApiError::new(Reason::ResourceNotFound, format!("job {} has no service: {why}", job.key()))
        })?;
        let service = Some(pb::service(&view, record));
        Ok(Response::new(pb::GetServiceResponse { meta: Some(self.core.meta(&view)), service }))
    }

    async fn list_services(
        &self,
        request: Request<pb::ListServicesRequest>,
    ) -> Result<Response<pb::ListServicesResponse>, Status> {
        let asked = request.get_ref();
        let page =
            Page::of(&["services", &asked.namespace, &asked.selector], asked.page_size, &asked.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                NetworkServiceClient::new(channel)
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
                    .list_services(request)
                    .await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.services(request.into_inner(), &page).await?))
    }

    async fn get_network_settings(
        &self,
        request: Request<pb::GetNetworkSettingsRequest>,
    ) -> Result<Response<pb::GetNetworkSettingsResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let settings = view.network_settings();
        let tunnels = view.failing_tunnels();
        let nodes: Vec<_> = view
            .nodes()
            .filter(|_| settings.is_enabled())
            .map(|node| pb::network_node(&view, node, &tunnels))
            .collect();
        let addresses = nodes.iter().map(|node| (node.name.as_str(), node.address.as_str()));
        let warnings = Vec::from_iter(settings.encryption_warning(addresses));
        let meta = Some(self.core.meta(&view));
        let settings = Some(settings.clone());
        Ok(Response::new(pb::GetNetworkSettingsResponse { meta, settings, nodes, warnings }))
    }

    async fn update_network_settings(
        &self,
        request: Request<pb::UpdateNetworkSettingsRequest>,
    ) -> Result<Response<pb::UpdateNetworkSettingsResponse>, Status> {
        on_leader!(self.configure(request), NetworkServiceClient::update_network_settings)
    }
}
