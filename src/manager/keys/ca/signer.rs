//! Access to the CA key, which the state holds encrypted.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use quorate_pki::{Authority, PrivateKey, keyring::DataKey};
use quorate_state::{State, ca::authority};
use quorate_wire::status::ApiError;

use super::internal;
use crate::{core::Core, keys};

/// Binds the ciphertext to its purpose.
const CONTEXT: &str = "ca-key";

pub(crate) fn seal(authority: &Authority, key: &DataKey) -> Result<Bytes, ApiError> {
    Ok(key.seal(CONTEXT, authority.key().to_pem().as_bytes()).map_err(internal)?.into())
}

/// The CA of `view`, ready to sign. Needs no quorum.
pub(crate) fn signer(core: &Core, view: &State) -> Result<Authority, ApiError> {
    authority(view)?;
    unseal(view, &keys::data_key(core)?)
}

fn unseal(view: &State, key: &DataKey) -> Result<Authority, ApiError> {
    let stored = authority(view)?;
    let pem = key.open(CONTEXT, &stored.sealed_key).map_err(internal)?;
    let key = PrivateKey::from_pem(str::from_utf8(&pem).map_err(internal)?).map_err(internal)?;
    Authority::new(&stored.root, key).map_err(internal)
}

/// Writes a TLS directory for a manager that is restored from `state`. Its key is registered once it runs.
///
/// # Errors
/// The state has no CA, `key` is not its data key, or the directory cannot be written.
pub fn restore_identity(state: &State, key: &DataKey, dir: &Path, name: &str) -> Result<(), String> {
    let stored = authority(state).map_err(|error| error.to_string())?;
    let signer = unseal(state, key).map_err(|error| error.to_string())?;
    let lifetime = Duration::from_millis(stored.lifetime_ms);
    quorate_pki::enroll_offline(dir, name, &signer, &stored.cross_certificates.concat(), lifetime)
        .map_err(|error| error.to_string())
}
