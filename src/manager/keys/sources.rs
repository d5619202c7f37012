//! The credentials, webhook secret, variables and age identities of a source, which are stored sealed.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_pki::{
    age::AgeKey,
    forge_hook,
    keyring::{DataKey, KeyError, Zeroizing},
};
use quorate_state::pb::{SealedValue, SourceKeys, SourceRecord, SourceVariables};
use quorate_wire::{api::SourceCredentials, status::ApiError};

use super::internal;

const CREDENTIALS: &str = "credentials";
const WEBHOOK_SECRET: &str = "webhook-secret";
const AGE_IDENTITY: &str = "age-identity";
const GIVEN_IDENTITIES: &str = "given-identities";
const VARIABLES: &str = "variables";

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
            ..SourceKeys::default()
        })
    }

    pub(crate) fn credentials(&self, credentials: &SourceCredentials) -> Result<Bytes, ApiError> {
        self.seal(CREDENTIALS, &credentials.encode_to_vec())
    }

    pub(crate) fn variables(&self, values: BTreeMap<String, String>) -> Result<SealedValue, ApiError> {
        let names = values.keys().cloned().collect();
        Ok(SealedValue { data: self.seal(VARIABLES, &SourceVariables { values }.encode_to_vec())?, names })
    }

    pub(crate) fn given_identities(&self, given: &[AgeKey]) -> Result<SealedValue, ApiError> {
        let lines: Vec<&str> = given.iter().map(|key| key.identity.as_str()).collect();
        let names = given.iter().map(|key| key.recipient.clone()).collect();
        Ok(SealedValue { data: self.seal(GIVEN_IDENTITIES, lines.join("\n").as_bytes())?, names })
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
    // Sharing deletes them.
    if source.keys.as_ref().is_some_and(|keys| keys.credentials.is_empty()) {
        return Ok(SourceCredentials::default());
    }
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

/// The age identities that users have given to a source, one on each line.
pub(crate) fn given_identities(source: &SourceRecord, key: &DataKey) -> Result<String, ApiError> {
    let text = open_optional(source, key, GIVEN_IDENTITIES, |keys| keys.given_identities.as_ref())?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

pub(crate) fn variables(source: &SourceRecord, key: &DataKey) -> Result<BTreeMap<String, String>, ApiError> {
    let encoded = open_optional(source, key, VARIABLES, |keys| keys.variables.as_ref())?;
    let decoded =
        SourceVariables::decode(encoded.as_slice()).map_err(|_| internal(KeyError::Undecryptable))?;
    Ok(decoded.values)
}

/// Empty if the source has no such value.
fn open_optional(
    source: &SourceRecord,
    key: &DataKey,
    purpose: &str,
    field: fn(&SourceKeys) -> Option<&SealedValue>,
) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let Some(sealed) = source.keys.as_ref().and_then(field) else { return Ok(Zeroizing::default()) };
    key.open(&context(&source.namespace, &source.name, purpose), &sealed.data).map_err(internal)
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
