//! Passes the data key between managers over the Raft port.

use std::{future::ready, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_pki::{Identity, Profile, keyring::DataKey};
use quorate_wire::raft::{
    FetchKeyRequest, FetchKeyResponse,
    key_exchange_service_client::KeyExchangeServiceClient,
    key_exchange_service_server::{KeyExchangeService, KeyExchangeServiceServer},
};
use tonic::{Request, Response, Status};

use super::require_private;
use crate::core::Core;

/// The time limit of one call.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Implements `KeyExchangeService`. The Raft port admits no certificate other than a manager's.
pub(crate) struct KeyExchange(Core);

/// The service, for the peer port.
pub(crate) fn server(core: &Core) -> KeyExchangeServiceServer<KeyExchange> {
    KeyExchangeServiceServer::new(KeyExchange(core.clone()))
}

#[quorate_service_macro::service]
impl KeyExchangeService for KeyExchange {
    async fn fetch_key(
        &self,
        request: Request<FetchKeyRequest>,
    ) -> Result<Response<FetchKeyResponse>, Status> {
        require_private(&self.0, request.extensions().get::<Identity>())?;
        let key = self.0.keys.get(&request.get_ref().key_id);
        let key = key.map(|key| Bytes::copy_from_slice(key.expose())).unwrap_or_default();
        Ok(Response::new(FetchKeyResponse { key }))
    }
}

/// The key with this ID, from the first other manager that has it.
pub(super) async fn fetch(core: &Core, id: &str) -> Option<DataKey> {
    let status = core.node.status();
    let others = status.members.iter().filter(|member| member.id != status.id);
    let calls: FuturesUnordered<_> = others.map(|member| ask(core, member.addr.clone(), id)).collect();
    calls.filter_map(ready).next().await
}

/// Whether a majority of the voters has the key, given that this one does.
pub(super) async fn majority_has(core: &Core, id: &str) -> bool {
    let status = core.node.status();
    let others = status.members.iter().filter(|member| member.voter && member.id != status.id);
    let calls: FuturesUnordered<_> = others.map(|member| ask(core, member.addr.clone(), id)).collect();
    let needed = calls.len().div_ceil(2);
    calls.filter_map(ready).take(needed).count().await == needed
}

async fn ask(core: &Core, address: String, id: &str) -> Option<DataKey> {
    let mut client =
        KeyExchangeServiceClient::new(core.security.dialer(Profile::Peer, &address).ok()?.connect_lazy());
    let call = client.fetch_key(FetchKeyRequest { key_id: id.to_owned() });
    let response = tokio::time::timeout(TIMEOUT, call).await.ok()?.ok()?;
    DataKey::from_bytes(&response.get_ref().key).ok().filter(|key| key.id() == id)
}
