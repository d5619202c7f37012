//! `CaService`: reads, and the routing of writes.

mod roles;
mod writes;

use quorate_state::pb::{CaJoinToken, CaNode, CaUser};
use quorate_wire::api::{
    self as pb,
    ca_service_client::CaServiceClient,
    ca_service_server::{CaService, CaServiceServer},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    api::Context,
    core::{Core, routing::Router},
    keys::ca::views,
    request::leader::{membership_changes, writes},
};

pub(super) struct CaApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> CaServiceServer<CaApi> {
    let api = CaApi { core: context.core.clone(), router: context.router.clone() };
    CaServiceServer::new(api).accept_compressed(Gzip)
}

writes!(
    RotateCaRequest,
    IssueCertificateRequest,
    RevokeCertificateRequest,
    CreateJoinTokenRequest,
    RevokeJoinTokenRequest
);
membership_changes!(SetNodeRoleRequest);

/// Runs the function of the same name as the RPC on the leader.
macro_rules! on_leader {
    ($api:ident, $module:ident::$rpc:ident, $request:ident) => {{
        let forward = |channel, request| async move { CaServiceClient::new(channel).$rpc(request).await };
        $api.router.write($request, |body| $module::$rpc(&$api.core, body), forward).await
    }};
}

#[quorate_service_macro::service]
impl CaService for CaApi {
    async fn get_ca(
        &self,
        request: Request<pb::GetCaRequest>,
    ) -> Result<Response<pb::GetCaResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        Ok(Response::new(pb::GetCaResponse {
            meta: Some(self.core.meta(&view)),
            ca: Some(views::authority(&view)?),
        }))
    }

    async fn list_certificates(
        &self,
        request: Request<pb::ListCertificatesRequest>,
    ) -> Result<Response<pb::ListCertificatesResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let now = view.credential_time(self.core.clock.now()).as_millis();
        let users = view.list::<CaUser>("").filter(|user| now < user.expires_ms).map(views::user);
        let holders = view.list::<CaNode>("").map(views::node).chain(users).collect();
        Ok(Response::new(pb::ListCertificatesResponse { meta: Some(self.core.meta(&view)), holders }))
    }

    async fn list_join_tokens(
        &self,
        request: Request<pb::ListJoinTokensRequest>,
    ) -> Result<Response<pb::ListJoinTokensResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let now = view.credential_time(self.core.clock.now()).as_millis();
        let usable =
            view.list::<CaJoinToken>("").filter(|token| now < token.expires_ms && token.used_by.is_empty());
        let tokens = usable.map(views::token).collect();
        Ok(Response::new(pb::ListJoinTokensResponse { meta: Some(self.core.meta(&view)), tokens }))
    }

    async fn rotate_ca(
        &self,
        request: Request<pb::RotateCaRequest>,
    ) -> Result<Response<pb::RotateCaResponse>, Status> {
        on_leader!(self, writes::rotate_ca, request)
    }

    async fn issue_certificate(
        &self,
        request: Request<pb::IssueCertificateRequest>,
    ) -> Result<Response<pb::IssueCertificateResponse>, Status> {
        on_leader!(self, writes::issue_certificate, request)
    }

    async fn revoke_certificate(
        &self,
        request: Request<pb::RevokeCertificateRequest>,
    ) -> Result<Response<pb::RevokeCertificateResponse>, Status> {
        on_leader!(self, writes::revoke_certificate, request)
    }

    async fn create_join_token(
        &self,
        request: Request<pb::CreateJoinTokenRequest>,
    ) -> Result<Response<pb::CreateJoinTokenResponse>, Status> {
        on_leader!(self, writes::create_join_token, request)
    }

    async fn revoke_join_token(
        &self,
        request: Request<pb::RevokeJoinTokenRequest>,
    ) -> Result<Response<pb::RevokeJoinTokenResponse>, Status> {
        on_leader!(self, writes::revoke_join_token, request)
    }

    async fn set_node_role(
        &self,
        request: Request<pb::SetNodeRoleRequest>,
    ) -> Result<Response<pb::SetNodeRoleResponse>, Status> {
        // A manager cannot forward its own demotion, which closes its connections to the leader.
        if request.get_ref().name == self.core.name.as_str()
            && request.get_ref().role() == pb::CertificateRole::Agent
        {
            return Ok(Response::new(roles::set_node_role(&self.core, request.into_inner()).await?));
        }
        on_leader!(self, roles::set_node_role, request)
    }
}
