//! `DnsService`.

mod check;
mod input;
mod listing;

use std::time::Duration;

use quorate_model::Invalid;
use quorate_state::{
    dns,
    pb::{DnsZone, DnsZoneChange, dns_operation::Action},
};
use quorate_wire::{
    api::{
        self as pb,
        dns_service_client::DnsServiceClient,
        dns_service_server::{DnsService, DnsServiceServer},
    },
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use self::input::Input;
use crate::{
    access::principal,
    api::{
        Context,
        common::written::{self, on_leader},
    },
    core::{Core, routing::Router},
    keys,
    request::{invalid, leader::writes, request_hash_of},
};

/// Short enough for the result to reach the caller through a follower.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) struct DnsApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> DnsServiceServer<DnsApi> {
    let api = DnsApi { core: context.core.clone(), router: context.router.clone() };
    DnsServiceServer::new(api).accept_compressed(Gzip)
}

writes!(SetDnsZoneRequest, DeleteDnsZoneRequest);

impl DnsApi {
    async fn set(&self, request: pb::SetDnsZoneRequest) -> Result<pb::SetDnsZoneResponse, ApiError> {
        let name = input::domain("name", &request.name).map_err(invalid)?;
        let view = self.core.view(None).await?;
        let Input { mut zone, take_over } =
            input::accept(&name, &request, view.get(&name)).map_err(invalid)?;
        let expected_revision = dns::zone_revision(&view, &name);
        request_hash_of(&request.request_id, || 0)?;

        // Access can be withdrawn while the provider is down.
        let only_withdraws = input::only_withdraws(&request);
        if !only_withdraws {
            let client = match request.credentials.as_str() {
                "" => keys::zones::open(&zone, &keys::data_key(&self.core)?),
                given => keys::zones::client(&zone, given),
            };
            let client = client.map_err(|why| invalid(Invalid::new("credentials", why)))?;
            Box::pin(check::check(&view, &zone, &take_over, &client, self.core.at_most(CHECK_TIMEOUT)))
                .await?;
        }

        // Only now, since a refused request must not create the data key.
        let key = Box::pin(keys::shared_key(&self.core)).await?;
        if !request.credentials.is_empty() {
            keys::zones::seal(&mut zone, &request.credentials, &key)?;
        }
        // Each retry has a new ciphertext, so the command cannot identify the request.
        let keyed = key.fingerprint("dns/request", &prost::Message::encode_to_vec(&request));
        let idempotency = request_hash_of(&request.request_id, || xxhash_rust::xxh3::xxh3_64(&keyed))?;
        // Whoever restricts a restored copy does not mean to give it the original's other hosts.
        let change =
            DnsZoneChange { zone: Some(zone), expected_revision, take_over, keep_paused: only_withdraws };
        let command = Action::SetZone(change).into();
        let revision = Box::pin(self.core.submit_operation(principal(), idempotency, command)).await?;
        let view = self.core.node.view();
        let zone = view.get::<DnsZone>(&name).map(listing::zone);
        Ok(pb::SetDnsZoneResponse { meta: Some(self.core.meta(&view)), revision, zone })
    }

    async fn delete(&self, request: pb::DeleteDnsZoneRequest) -> Result<pb::DeleteDnsZoneResponse, ApiError> {
        let command = Action::DeleteZone(input::domain("name", &request.name).map_err(invalid)?).into();
        let revision = written::commit(&self.core, &request.request_id, command).await?;
        Ok(pb::DeleteDnsZoneResponse { meta: Some(self.core.meta(&self.core.node.view())), revision })
    }
}

#[quorate_service_macro::service]
impl DnsService for DnsApi {
    async fn get_dns(
        &self,
        request: Request<pb::GetDnsRequest>,
    ) -> Result<Response<pb::GetDnsResponse>, Status> {
        let pb::GetDnsRequest { namespace, read } = request.into_inner();
        pb::namespace(&namespace)?;
        let view = self.core.view(read.as_ref()).await?;
        let listed = listing::list(&view, &namespace);
        Ok(Response::new(pb::GetDnsResponse { meta: Some(self.core.meta(&view)), ..listed }))
    }

    async fn set_dns_zone(
        &self,
        request: Request<pb::SetDnsZoneRequest>,
    ) -> Result<Response<pb::SetDnsZoneResponse>, Status> {
        keys::require_private(&self.core, None)?;
        on_leader!(self.set(request), DnsServiceClient::set_dns_zone)
    }

    async fn delete_dns_zone(
        &self,
        request: Request<pb::DeleteDnsZoneRequest>,
    ) -> Result<Response<pb::DeleteDnsZoneResponse>, Status> {
        on_leader!(self.delete(request), DnsServiceClient::delete_dns_zone)
    }
}
