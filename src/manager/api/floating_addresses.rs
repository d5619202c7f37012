//! `FloatingAddressService`.

mod survey;

use quorate_model::Invalid;
use quorate_state::{network::floating, pb::network_operation::Action};
use quorate_wire::{
    api::{
        self as pb,
        floating_address_service_client::FloatingAddressServiceClient,
        floating_address_service_server::{FloatingAddressService, FloatingAddressServiceServer},
    },
    common::FloatingAddress,
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    agents::dispatcher::Dispatcher,
    api::{
        Context,
        common::written::{self, on_leader},
    },
    core::{Core, routing::Router},
    request::{idempotency_key, invalid, leader::writes},
};

pub(super) struct FloatingAddressApi {
    core: Core,
    router: Router,
    dispatcher: Dispatcher,
}

pub(super) fn server(context: &Context<'_>) -> FloatingAddressServiceServer<FloatingAddressApi> {
    let api = FloatingAddressApi {
        core: context.core.clone(),
        router: context.router.clone(),
        dispatcher: context.dispatcher.clone(),
    };
    FloatingAddressServiceServer::new(api).accept_compressed(Gzip)
}

writes!(AddFloatingAddressRequest, RemoveFloatingAddressRequest);

fn canonical(text: &str) -> Result<String, ApiError> {
    floating::parse(text)
        .map(|address| address.to_string())
        .map_err(|why| invalid(Invalid::new("address", why)))
}

impl FloatingAddressApi {
    async fn add(
        &self,
        request: pb::AddFloatingAddressRequest,
    ) -> Result<pb::AddFloatingAddressResponse, ApiError> {
        let address = canonical(&request.address)?;
        let mut floating = FloatingAddress {
            address: address.clone(),
            router_id: 0,
            provider: request.provider,
            no_api: request.no_api,
        };
        // Before the router ID is chosen, which may differ on a retry.
        let idempotency = idempotency_key(&request.request_id, &Action::AddAddress(floating.clone()).into())?;
        let view = self.core.view(None).await?;
        // A known address is in use, but by the cluster itself.
        if view.floating_address(&address).is_none() {
            view.check_floating_address(&address)?;
            floating.router_id =
                Box::pin(survey::admit(&self.core, &self.dispatcher, &view, &floating)).await?;
        }
        let command = Action::AddAddress(floating).into();
        let done = Box::pin(written::operation(&self.core, command, idempotency, false)).await?;
        Ok(pb::AddFloatingAddressResponse {
            meta: Some(self.core.meta(&done.view)),
            revision: done.revision,
            address,
        })
    }

    async fn remove(
        &self,
        request: pb::RemoveFloatingAddressRequest,
    ) -> Result<pb::RemoveFloatingAddressResponse, ApiError> {
        let address = canonical(&request.address)?;
        let command = Action::RemoveAddress(address.clone()).into();
        let revision = written::commit(&self.core, &request.request_id, command).await?;
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(pb::RemoveFloatingAddressResponse { meta, revision, address })
    }
}

#[quorate_service_macro::service]
impl FloatingAddressService for FloatingAddressApi {
    async fn add_floating_address(
        &self,
        request: Request<pb::AddFloatingAddressRequest>,
    ) -> Result<Response<pb::AddFloatingAddressResponse>, Status> {
        on_leader!(self.add(request), FloatingAddressServiceClient::add_floating_address)
    }

    async fn list_floating_addresses(
        &self,
        request: Request<pb::ListFloatingAddressesRequest>,
    ) -> Result<Response<pb::ListFloatingAddressesResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let meta = Some(self.core.meta(&view));
        Ok(Response::new(pb::ListFloatingAddressesResponse { meta, addresses: view.floating_statuses() }))
    }

    async fn remove_floating_address(
        &self,
        request: Request<pb::RemoveFloatingAddressRequest>,
    ) -> Result<Response<pb::RemoveFloatingAddressResponse>, Status> {
        on_leader!(self.remove(request), FloatingAddressServiceClient::remove_floating_address)
    }
}
