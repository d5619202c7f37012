//! Secrets, configs and the data key.
//!
//! The leader seals a secret before proposing it, and opens it only for the node that runs a task with it. The data key
//! travels between managers outside the log.

mod exchange;
mod keyring_api;
mod keys;
mod objects;
pub(crate) mod sealing;
mod service;

use bytes::Bytes;
use quorate_model::{
    ContainerSpec, Name,
    secret::{DataKind, Reference},
};
use quorate_pki::{Identity, Mode, keyring::KeyError};
use quorate_state::{State, secret::DataId};
use quorate_wire::{
    api::{
        config_service_server::ConfigServiceServer, keyring_service_server::KeyringServiceServer,
        secret_service_server::SecretServiceServer,
    },
    raft::key_exchange_service_server::KeyExchangeServiceServer,
    status::{ApiError, Reason},
};
use tonic::{codec::CompressionEncoding::Gzip, service::Routes};

pub use self::keys::Keys;
pub(crate) use self::keys::{data_key, ensure_key, shared_key, start};
use crate::{core::Core, routing::Router};

/// Implements `SecretService`, `ConfigService` and `KeyringService`.
#[derive(Clone)]
struct SecretApi {
    core: Core,
    router: Router,
}

/// Adds the services of the API port.
pub(crate) fn api_routes(routes: Routes, core: &Core, router: &Router) -> Routes {
    let api = SecretApi { core: core.clone(), router: router.clone() };
    routes
        .add_service(SecretServiceServer::new(api.clone()).accept_compressed(Gzip))
        .add_service(ConfigServiceServer::new(api.clone()).accept_compressed(Gzip))
        .add_service(KeyringServiceServer::new(api).accept_compressed(Gzip))
}

/// Adds the service of the Raft port.
pub(crate) fn peer_routes(routes: Routes, core: &Core) -> Routes {
    routes.add_service(KeyExchangeServiceServer::new(exchange::KeyExchange(core.clone())))
}

/// The value that a container's reference pins, to be sent to `receiver` (see [`require_private`]).
pub(crate) fn value(
    core: &Core,
    view: &State,
    (namespace, container): (&Name, &ContainerSpec),
    reference: &Reference<'_>,
    receiver: Option<&Identity>,
) -> Result<Bytes, ApiError> {
    let id = DataId { kind: reference.kind, namespace: namespace.as_str(), name: reference.name() };
    let version = id.version(view, container.pinned_version(reference))?;
    let stored = version.content.clone().unwrap_or_default().data;
    if id.kind == DataKind::Config {
        return Ok(stored);
    }
    require_private(core, receiver)?;
    Ok(Bytes::from_owner(data_key(core)?.open(&id.key(), &stored).map_err(internal)?))
}

/// Checks that confidential data cannot cross a network in plain text: either `peer` is authenticated by TLS, or the
/// security mode protects every connection.
pub(crate) fn require_private(core: &Core, peer: Option<&Identity>) -> Result<(), ApiError> {
    match core.security.mode() {
        mode @ (Mode::PlaintextAnywhere | Mode::MtlsPermissive) if peer.is_none() => Err(ApiError::new(
            Reason::EncryptionRequired,
            format!(
                "secrets and keys are unavailable in the security mode {mode}, where they could cross the network \
                 in plain text: move the cluster to mtls"
            ),
        )),
        _ => Ok(()),
    }
}

fn internal(error: KeyError) -> ApiError {
    ApiError::new(Reason::Internal, error.to_string())
}
