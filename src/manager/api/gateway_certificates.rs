//! `GatewayService`.

mod routes;

use quorate_base::Timestamp;
use quorate_model::Invalid;
use quorate_state::{
    ErrorKind, Rejection, State,
    pb::{AcmeSettings, acme_operation::Action},
};
use quorate_wire::{
    api::{
        self as pb,
        gateway_service_client::GatewayServiceClient,
        gateway_service_server::{GatewayService, GatewayServiceServer},
    },
    common::timestamp,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::principal,
    api::{Context, common::check_roots},
    core::{Core, routing::Router, scans},
    keys::{
        self,
        sites::{Site, acme_names, certificate_for, open, sites},
    },
    request::{idempotency_key, invalid, leader::writes},
    stack_reports,
};

const MAX_URL_BYTES: usize = 2048;
/// Of an email address or a host.
const MAX_NAME_BYTES: usize = 254;
const ACME_OFF: &str = "ACME is off: choose a directory with quorate gateway acme";

pub(super) struct GatewayApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> GatewayServiceServer<GatewayApi> {
    let api = GatewayApi { core: context.core.clone(), router: context.router.clone() };
    GatewayServiceServer::new(api).accept_compressed(Gzip)
}

writes!(UpdateGatewayRequest);

fn settings(pb::AcmeDirectory { url, email, ca_pem }: pb::AcmeDirectory) -> Result<AcmeSettings, Invalid> {
    let https = url.parse::<hyper::Uri>().is_ok_and(|uri| uri.scheme_str() == Some("https"));
    let off = url.is_empty() && email.is_empty() && ca_pem.is_empty();
    if !(off || https) || url.len() > MAX_URL_BYTES {
        return Err(Invalid::new("acme.url", "must be an https:// URL of at most 2048 bytes"));
    }
    let word =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_graphic() && !"@,:?<>".contains(c));
    let address = email.split_once('@').is_some_and(|(user, domain)| word(user) && word(domain));
    if !(email.is_empty() || address) || email.len() > MAX_NAME_BYTES {
        return Err(Invalid::new("acme.email", "must be one address, such as ops@example.com"));
    }
    check_roots("acme.ca_pem", &ca_pem)?;
    Ok(AcmeSettings { directory: url, email, ca_pem })
}

fn renewal(view: &State, host: &str) -> Result<Action, ApiError> {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let name = sites(view).get(host.as_str()).and_then(|site| site.acme_name(view));
    let name = name.unwrap_or_else(|| host.clone());
    if !acme_names(view).contains_key(&name) {
        let text = format!("no route uses ACME for {host:?}: see quorate gateway certificates");
        return Err(Rejection::new(ErrorKind::NotFound, text).into());
    }
    view.get::<AcmeSettings>("").ok_or_else(|| ApiError::new(Reason::WrongState, ACME_OFF))?;
    Ok(Action::Renew(name))
}

impl GatewayApi {
    fn describe(&self, view: &State, host: &str, site: &Site<'_>) -> pb::HostCertificate {
        let now = self.core.clock.now();
        let mut due = None;
        // The expiry of the certificate, or the state of a host without one.
        let (expiry, message) = if let Some(id) = site.secret {
            let pem = keys::data_key(&self.core).map(|key| open(view, &key, id).unwrap_or_default());
            match pem.map(|pem| certificate_for(host, &pem)) {
                Ok(Ok(certificate)) => (Ok(certificate.leaf.not_after), String::new()),
                Ok(Err(why)) => (Err("failed"), why),
                Err(locked) => (Err("unknown"), locked.to_string()),
            }
        } else {
            let stored = site.ordered(view).cloned().unwrap_or_default();
            due = view.get::<AcmeSettings>("").map(|_| Timestamp::from_millis(stored.due_ms).max(now));
            let issued = site.served(view).and_then(|served| served.issued.as_ref());
            let expiry = issued.map(|issued| Timestamp::from_millis(issued.not_after_ms));
            let message = if due.is_some() { stored.error } else { ACME_OFF.to_owned() };
            (expiry.ok_or(if stored.failures > 0 { "failed" } else { "pending" }), message)
        };
        pb::HostCertificate {
            host: host.to_owned(),
            namespace: site.service.namespace.clone(),
            job: site.service.name.clone(),
            secret: site.secret.map_or("", |id| id.name).to_owned(),
            state: expiry
                .map_or_else(|state| state, |at| if at > now { "valid" } else { "expired" })
                .to_owned(),
            message,
            expire_time: expiry.ok().map(timestamp),
            renew_time: due.map(timestamp),
            acme_name: site.acme_name(view).unwrap_or_default(),
        }
    }

    async fn update(&self, request: pb::UpdateGatewayRequest) -> Result<pb::UpdateGatewayResponse, ApiError> {
        let action = match (request.acme, request.renew_host.len()) {
            (Some(directory), 0) => Action::Configure(settings(directory).map_err(invalid)?),
            (None, 1..=MAX_NAME_BYTES) => renewal(&self.core.view(None).await?, &request.renew_host)?,
            _ => {
                return Err(invalid(Invalid::new(
                    "renew_host",
                    "must be a host name, or empty if acme is set",
                )));
            }
        };
        let bytes = action.encoded_len();
        let command = action.into();
        let idempotency = idempotency_key(&request.request_id, &command)?;
        let written = self.core.proposer.submit(principal(), idempotency, command, bytes).await;
        let revision = written.map_err(|error| self.core.write_failed(error))?.revision.0;
        Ok(pb::UpdateGatewayResponse { meta: Some(self.core.meta(&self.core.node.view())), revision })
    }
}

#[quorate_service_macro::service]
impl GatewayService for GatewayApi {
    async fn get_gateway(
        &self,
        request: Request<pb::GetGatewayRequest>,
    ) -> Result<Response<pb::GetGatewayResponse>, Status> {
        let pb::GetGatewayRequest { namespace, read, include_routes, only_conditions } = request.into_inner();
        pb::namespace(&namespace)?;
        let view = self.core.view(read.as_ref()).await?;
        let listed = sites(&view)
            .into_iter()
            .filter(|(_, site)| namespace.is_empty() || site.service.namespace == namespace);
        let certificates = listed
            .filter(|_| !only_conditions)
            .map(|(host, site)| self.describe(&view, host, &site))
            .collect();
        let acme = view.get("").cloned().map(|AcmeSettings { directory, email, ca_pem }| pb::AcmeDirectory {
            url: directory,
            email,
            ca_pem,
        });
        let list = || routes::list(&self.core, &view, &namespace, only_conditions);
        let listing = if include_routes {
            scans::LISTINGS.run(stack_reports::are_large(&view), list).await
        } else {
            routes::Listing::default()
        };
        Ok(Response::new(pb::GetGatewayResponse {
            meta: Some(self.core.meta(&view)),
            acme,
            certificates,
            routes: listing.routes,
            total_routes: include_routes.then_some(listing.total),
            conditions: listing.conditions,
        }))
    }

    async fn update_gateway(
        &self,
        request: Request<pb::UpdateGatewayRequest>,
    ) -> Result<Response<pb::UpdateGatewayResponse>, Status> {
        keys::require_private(&self.core, None)?;
        let local = |body| Box::pin(self.update(body));
        let forward =
            async |channel, request| GatewayServiceClient::new(channel).update_gateway(request).await;
        self.router.write(request, local, forward).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_settings_name_their_field() {
        let url = "https://ca.test/directory";
        for (url, email, ca_pem, field) in [
            ("", "", "", ""),
            (url, "ops+tls@example.com", "", ""),
            ("http://ca.test", "", "", "acme.url"),
            ("", "ops@example.com", "", "acme.url"),
            (url, "a@example.com,b@example.com", "", "acme.email"),
            (url, "", "ca.pem", "acme.ca_pem"),
        ] {
            let checked =
                settings(pb::AcmeDirectory { url: url.into(), email: email.into(), ca_pem: ca_pem.into() });
            assert_eq!(checked.err().map(|invalid| invalid.path).unwrap_or_default(), field, "{url} {email}");
        }
    }
}
