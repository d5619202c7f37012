//! The credentials, webhook secret and age identity of a source, which are stored sealed.

use bytes::Bytes;
use prost::Message as _;
use quorate_pki::{
    age::AgeKey,
    forge_hook,
    keyring::{DataKey, KeyError, Zeroizing},
};
use quorate_state::pb::{SourceKeys, SourceRecord};
use quorate_wire::{api::SourceCredentials, status::ApiError};

use super::internal;

const CREDENTIALS: &str = "credentials";
const WEBHOOK_SECRET: &str = "webhook-secret";
const AGE_IDENTITY: &str = "age-identity";

/// A value opens only for its source and purpose.
fn context(namespace: &str, name: &str, purpose: &str) -> String {
    format!("source/{namespace}/{name}/{purpose}")
}

/// Seals the values of one source.
pub(crate) struct Sealer<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) key: &'a DataKey,
}

impl Sealer<'_> {
    /// The keys of a new source.
    pub(crate) fn new_keys(
        &self,
        credentials: &SourceCredentials,
        kind: &str,
    ) -> Result<SourceKeys, ApiError> {
        let age = AgeKey::generate().map_err(internal)?;
        Ok(SourceKeys {
            key_id: self.key.id().to_owned(),
            credentials: self.credentials(credentials)?,
            credential_kind: kind.to_owned(),
            webhook_secret: self.new_webhook_secret()?,
            age_identity: self.seal(AGE_IDENTITY, age.identity.as_bytes())?,
            age_recipient: age.recipient,
        })
    }

    pub(crate) fn credentials(&self, credentials: &SourceCredentials) -> Result<Bytes, ApiError> {
        self.seal(CREDENTIALS, &credentials.encode_to_vec())
    }

    pub(crate) fn new_webhook_secret(&self) -> Result<Bytes, ApiError> {
        self.seal(WEBHOOK_SECRET, forge_hook::generate_secret().map_err(internal)?.as_bytes())
    }

    fn seal(&self, purpose: &str, value: &[u8]) -> Result<Bytes, ApiError> {
        self.key.seal(&context(self.namespace, self.name, purpose), value).map(Bytes::from).map_err(internal)
    }
}

/// Their fields are empty for a public repository.
pub(crate) fn credentials(source: &SourceRecord, key: &DataKey) -> Result<SourceCredentials, ApiError> {
    let encoded = open(source, key, CREDENTIALS, |keys| &keys.credentials)?;
    SourceCredentials::decode(encoded.as_slice()).map_err(|_| internal(KeyError::Undecryptable))
}

pub(crate) fn webhook_secret(source: &SourceRecord, key: &DataKey) -> Result<String, ApiError> {
    let text = open(source, key, WEBHOOK_SECRET, |keys| &keys.webhook_secret)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

pub(crate) fn age_identity(source: &SourceRecord, key: &DataKey) -> Result<String, ApiError> {
    let text = open(source, key, AGE_IDENTITY, |keys| &keys.age_identity)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn open(
    source: &SourceRecord,
    key: &DataKey,
    purpose: &str,
    field: fn(&SourceKeys) -> &Bytes,
) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let sealed = source.keys.as_ref().map(field).cloned().unwrap_or_default();
    key.open(&context(&source.namespace, &source.name, purpose), &sealed).map_err(internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_opens_only_for_its_source_and_purpose() {
        let key = DataKey::generate().unwrap();
        let login = SourceCredentials { token: "hunter2".into(), ..Default::default() };
        let keys =
            Sealer { namespace: "default", name: "shop", key: &key }.new_keys(&login, "token").unwrap();
        let record = |name: &str, keys: &SourceKeys| SourceRecord {
            namespace: "default".into(),
            name: name.into(),
            keys: Some(keys.clone()),
            ..Default::default()
        };
        assert_eq!(credentials(&record("shop", &keys), &key).unwrap(), login);
        assert!(age_identity(&record("shop", &keys), &key).unwrap().starts_with("AGE-SECRET-KEY-1"));
        assert!(credentials(&record("blog", &keys), &key).is_err());
        let swapped = SourceKeys { webhook_secret: keys.age_identity.clone(), ..keys };
        assert!(webhook_secret(&record("shop", &swapped), &key).is_err());
    }
}
