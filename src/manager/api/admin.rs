//! `AdminService`. Credentials stay with the managers: an agent could otherwise reuse an administrator's token.

use std::time::Duration;

use quorate_model::Invalid;
use quorate_telemetry::admin;
use quorate_wire::{
    agent::{AdminOrder, relay_order::Order, relay_request::Body},
    api::{
        self as pb,
        admin_service_client::AdminServiceClient,
        admin_service_server::{AdminService, AdminServiceServer},
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip, transport::Channel};

use crate::{
    agents::dispatcher::Dispatcher,
    api::Context,
    core::{Core, proposer::WriteError, routing::Router},
    request::{MAX_RESPONSE_BYTES, invalid, leader::LeaderRequest, name},
};

/// Size limit of the method, path and body together.
const MAX_REQUEST_BYTES: usize = 16 << 10;
/// Time limit for an agent's response.
const AGENT_DEADLINE: Duration = Duration::from_secs(8);

/// Implements `AdminService`.
pub(super) struct AdminApi {
    core: Core,
    router: Router,
    dispatcher: Dispatcher,
    /// This manager's admin routes.
    routes: axum::Router,
}

pub(super) fn server(context: &Context<'_>) -> AdminServiceServer<AdminApi> {
    let api = AdminApi {
        core: context.core.clone(),
        router: context.router.clone(),
        dispatcher: context.dispatcher.clone(),
        routes: context.admin_routes.clone(),
    };
    AdminServiceServer::new(api).accept_compressed(Gzip)
}

impl LeaderRequest for pb::CallAdminRouteRequest {}

impl AdminApi {
    fn response(&self, status: u32, body: &[u8]) -> pb::CallAdminRouteResponse {
        let meta = Some(self.core.meta(&self.core.node.view()));
        pb::CallAdminRouteResponse { meta, status, body: String::from_utf8_lossy(body).into_owned() }
    }

    /// Runs on the leader.
    async fn call_agent(
        &self,
        request: pb::CallAdminRouteRequest,
    ) -> Result<pb::CallAdminRouteResponse, ApiError> {
        let pb::CallAdminRouteRequest { node, method, path, body, manager: _ } = request;
        let node = name("node", &node)?;
        self.dispatcher.leading().ok_or_else(|| self.core.write_failed(WriteError::NotLeader))?;
        let Some(id) = self.core.node.view().node_named(&node).map(|node| node.id) else {
            return Err(
                ApiError::new(Reason::NodeNotFound, format!("there is no node {node}")).with("node", &node)
            );
        };
        let incomplete = || {
            let text = format!("the agent of node {node} sent no complete response");
            ApiError::new(Reason::AgentUnreachable, text).with("node", &node)
        };
        let exchange = async {
            let order = Order::Admin(AdminOrder { method, path, body });
            let mut link = self.dispatcher.open_relay(id, &node, order).await?;
            let mut body = Vec::new();
            loop {
                match link.hear().await? {
                    Some(Body::Stdout(chunk)) if body.len() + chunk.len() < MAX_RESPONSE_BYTES => {
                        body.extend_from_slice(&chunk);
                    }
                    Some(Body::ExitCode(status)) => return Ok(self.response(status.unsigned_abs(), &body)),
                    _ => return Err(incomplete()),
                }
            }
        };
        tokio::time::timeout(self.core.at_most(AGENT_DEADLINE), exchange).await.map_err(|_| incomplete())?
    }
}

async fn forward(
    channel: Channel,
    request: Request<pb::CallAdminRouteRequest>,
) -> Result<Response<pb::CallAdminRouteResponse>, Status> {
    AdminServiceClient::new(channel)
        .max_decoding_message_size(MAX_RESPONSE_BYTES)
        .call_admin_route(request)
        .await
}

#[quorate_service_macro::service]
impl AdminService for AdminApi {
    async fn call_admin_route(
        &self,
        request: Request<pb::CallAdminRouteRequest>,
    ) -> Result<Response<pb::CallAdminRouteResponse>, Status> {
        let pb::CallAdminRouteRequest { manager, node, method, path, body } = request.get_ref();
        let wrong = |field: &str, why: &str| Status::from(invalid(Invalid::new(field, why)));
        if !path.starts_with('/') {
            return Err(wrong("path", "must start with a slash, as in /config"));
        }
        if method.len() + path.len() + body.len() > MAX_REQUEST_BYTES {
            return Err(wrong("body", &format!("the request exceeds {MAX_REQUEST_BYTES} bytes")));
        }
        if !node.is_empty() && !manager.is_empty() {
            return Err(wrong("node", "specify a manager or a node, not both"));
        }
        if !node.is_empty() {
            return self.router.write(request, |body| self.call_agent(body), forward).await;
        }
        if !manager.is_empty() && manager != self.core.name.as_str() {
            let manager = name("manager", manager)?;
            return self.router.forward_to(manager.as_str(), request, forward).await;
        }
        let (status, body) = admin::call(self.routes.clone(), method, path, body.clone()).await;
        Ok(Response::new(self.response(status.into(), &body)))
    }
}
