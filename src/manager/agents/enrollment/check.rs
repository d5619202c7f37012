//! Probes the addresses of a machine before it joins.

use std::net::{IpAddr, SocketAddr};

use futures::future::join_all;
use quorate_pki::{Connection, Role, dial_back};
use quorate_state::pb::CaJoinToken;
use quorate_wire::{ca as pb, status::ApiError};
use tonic::Request;

use super::EnrollmentApi;
use crate::{access::certificate::refused, keys::ca::views};

/// A manager's API, agent and Raft addresses.
const MANAGER_LISTENERS: usize = 3;

impl EnrollmentApi {
    pub(super) async fn check_addresses(
        &self,
        request: &Request<pb::CheckJoinRequest>,
    ) -> Result<pb::CheckJoinResponse, ApiError> {
        let pb::CheckJoinRequest { token, challenge, listeners, data_address } = request.get_ref();
        let view = self.core.view(None).await?;
        let token = self.valid_token(&view, token)?;
        // The result shows which ports are open in the managers' network, which an agent has no right to learn.
        let allowed = if token.role() == Role::Manager { MANAGER_LISTENERS } else { 0 };
        if listeners.len() > allowed {
            return Err(refused(&format!("this join token allows checking at most {allowed} listeners")));
        }
        // A spent token may repeat its join, but gives no more right to probe.
        let is_spent = view.get::<CaJoinToken>(token.id()).is_some_and(|stored| !stored.used_by.is_empty());
        let listeners = if is_spent { &[] } else { listeners.as_slice() };
        let network = view.network_settings();
        let tunnel_port =
            u16::try_from(network.tunnel_port).ok().filter(|_| network.is_overlay() && !is_spent);
        if let Some(tunnel) = data_address.parse::<IpAddr>().ok().zip(tunnel_port) {
            // The caller notices that nothing arrives.
            let _unsent = dial_back::send_datagrams(SocketAddr::from(tunnel), *challenge).await;
        }
        let probes: Vec<_> =
            listeners.iter().map(|address| dial_back::connect(address, *challenge)).collect();
        let results = join_all(probes).await;
        let failures = listeners
            .iter()
            .zip(results)
            .filter_map(|(address, result)| Some((address.clone(), result.err()?)));
        let source = request.extensions().get::<Connection>().map(|from| from.address().ip().to_canonical());
        Ok(pb::CheckJoinResponse {
            manager: self.core.name.to_string(),
            managers: views::managers(&self.core, &view),
            source: source.map(|ip| ip.to_string()).unwrap_or_default(),
            tunnel_port: tunnel_port.map_or(0, u32::from),
            unreachable: failures.collect(),
        })
    }
}
