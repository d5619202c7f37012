//! Turns a plain value into what the log stores.

use bytes::Bytes;
use quorate_model::secret::env_value;
use quorate_pki::keyring::DataKey;
use quorate_state::{
    Command, State,
    pb::{SecretContent, SecretKeyringInit, SecretWrite, secret_operation::Action},
    secret::DataId,
};
use quorate_wire::status::ApiError;

use super::internal;
use crate::{core::Core, keys};

/// The write of a value, sealed with `key` if it is a secret.
pub(crate) fn seal(id: DataId<'_>, value: &Bytes, key: Option<&DataKey>) -> Result<SecretWrite, ApiError> {
    let content = SecretContent {
        data: match key {
            Some(key) => key.seal(&id.key(), value).map_err(internal)?.into(),
            None => value.clone(),
        },
        fingerprint: key.map(|key| key.fingerprint(&id.key(), value)).unwrap_or_default().into(),
        size: u32::try_from(value.len()).unwrap_or(u32::MAX),
        fits_env: env_value(value).is_some(),
    };
    let key_id = key.map(|key| key.id().to_owned()).unwrap_or_default();
    Ok(SecretWrite { id: Some(id.stored()), content: Some(content), key_id, ..SecretWrite::default() })
}

/// What a request hash covers. Each attempt has a new ciphertext, so a secret counts only by its keyed fingerprint.
pub(crate) fn without_ciphertext(write: &SecretWrite) -> SecretWrite {
    let mut hashed = write.clone();
    if let Some(content) = hashed.content.as_mut().filter(|_| !write.key_id.is_empty()) {
        content.data = Bytes::new();
    }
    hashed
}

/// The data key for a dry run. If a write would have to create one, this is a throwaway key, with the command that adds
/// it to the copied state.
pub(crate) async fn dry_run_key(core: &Core, view: &State) -> Result<(DataKey, Option<Command>), ApiError> {
    if let Some(keyring) = view.keyring() {
        let found = keys::obtain(core, keyring).await;
        if found.is_ok() || view.keyring_in_use() {
            return Ok((found?, None));
        }
    }
    let key = DataKey::generate().map_err(internal)?;
    let replaces = view.keyring().map(|lost| lost.key_id.clone()).unwrap_or_default();
    let init = SecretKeyringInit { key_id: key.id().to_owned(), wrapped: Bytes::new(), replaces };
    Ok((key, Some(Action::InitKeyring(init).into())))
}
