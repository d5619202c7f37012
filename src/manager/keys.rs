//! The data key and what it seals: secrets, the CA's key, and the keys of the gateway's certificates.
//!
//! The leader seals a secret before proposing it, and opens it only for a node that runs a task or a backup with it. The data key
//! travels between managers outside the log.

pub(crate) mod ca;
mod data_key;
pub(crate) mod exchange;
pub(crate) mod host_certificates;
pub(crate) mod sealing;
pub(crate) mod sites;
pub(crate) mod sources;
pub(crate) mod zones;

use bytes::Bytes;
use quorate_model::{
    ContainerSpec, Name, registry,
    secret::{DataKind, Reference},
};
use quorate_pki::{Identity, Mode, keyring::KeyError};
use quorate_state::{State, secret::DataId};
use quorate_wire::status::{ApiError, Reason};

pub(crate) use self::data_key::{data_key, ensure_key, obtain, shared_key, start};
use crate::core::Core;

/// The value that a container's reference pins, to be sent to `receiver` (see [`require_private`]).
pub(crate) fn value(
    core: &Core,
    view: &State,
    (namespace, container): (&Name, &ContainerSpec),
    reference: &Reference<'_>,
    receiver: Option<&Identity>,
) -> Result<Bytes, ApiError> {
    let id = DataId { kind: reference.kind, namespace: namespace.as_str(), name: reference.name() };
    let takes_latest = container.only_pulls_with(&reference.key());
    open(core, view, id, container.pinned_version(reference).filter(|_| !takes_latest), receiver)
}

/// The current credentials for a container's image: its own, or else its namespace's for that registry. Empty if there are none.
pub(crate) fn registry_login(
    core: &Core,
    view: &State,
    (namespace, container): (&Name, &ContainerSpec),
    receiver: Option<&Identity>,
) -> Result<Bytes, ApiError> {
    let id = |name| DataId { kind: DataKind::Secret, namespace: namespace.as_str(), name };
    if let Some(own) = container.registry_secret() {
        return open(core, view, id(own.name()), own.fixed_version(), receiver);
    }
    let shared = registry::login_secret(&registry::of(container.image.as_deref().unwrap_or_default()));
    if id(&shared).record(view).is_err() {
        return Ok(Bytes::new());
    }
    open(core, view, id(&shared), None, receiver)
}

/// A version of a secret or config, by default the latest, to be sent to `receiver`.
pub(crate) fn open(
    core: &Core,
    view: &State,
    id: DataId<'_>,
    version: Option<u32>,
    receiver: Option<&Identity>,
) -> Result<Bytes, ApiError> {
    let version = id.version(view, version)?;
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

pub(crate) fn internal(error: KeyError) -> ApiError {
    ApiError::new(Reason::Internal, error.to_string())
}
