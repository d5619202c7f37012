//! Has a node try a registry login, since managers never contact a registry.

use std::time::Duration;

use quorate_model::{
    Invalid, Node, Placement, registry,
    task::{MAX_REASON, cut},
};
use quorate_wire::{
    agent::{ResolveOrder, relay_order::Order},
    api::{CheckRegistryLoginRequest, CheckRegistryLoginResponse},
    status::{ApiError, Reason},
};

use super::{Relays, pin::candidates};
use crate::request::invalid;

const MAX_LOGIN_BYTES: usize = 64 << 10;
/// Agents wait up to 5 s for a registry.
const TIMEOUT: Duration = Duration::from_millis(5500);

impl Relays {
    pub(crate) async fn check_login(
        &self,
        request: CheckRegistryLoginRequest,
    ) -> Result<CheckRegistryLoginResponse, ApiError> {
        let login_at = registry::parse_host("registry", &request.registry).map_err(invalid)?;
        if !(1..=MAX_LOGIN_BYTES).contains(&request.login.len()) {
            return Err(invalid(Invalid::new("login", "must have between 1 byte and 64 KiB")));
        }
        let order = ResolveOrder { login_at, registry_secret: request.login, ..ResolveOrder::default() };
        let view = self.core.node.view();
        let nodes = self.connected(&candidates(&view, &Placement::default())).await;
        let mut response =
            CheckRegistryLoginResponse { meta: Some(self.core.meta(&view)), ..Default::default() };
        let Some(node) = nodes.first() else {
            "no node with Docker is ready".clone_into(&mut response.message);
            return Ok(response);
        };
        match tokio::time::timeout(self.core.at_most(TIMEOUT), self.try_login(node, order)).await {
            Ok(Ok(())) => response.accepted = true,
            Ok(Err(error)) => {
                response.refused = error.reason == Reason::PermissionDenied;
                cut(&error.message, MAX_REASON).clone_into(&mut response.message);
            }
            Err(_) => response.message = format!("node {} did not respond in time", node.name),
        }
        Ok(response)
    }

    async fn try_login(&self, node: &Node, order: ResolveOrder) -> Result<(), ApiError> {
        let mut relay = self.dispatcher.open_relay(node.id, &node.name, Order::Resolve(order)).await?;
        relay.hear().await.map(drop)
    }
}
