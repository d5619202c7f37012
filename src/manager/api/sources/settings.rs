//! `CreateSource` and `UpdateSource`, the writes that carry settings and keys.

use prost::Message as _;
use quorate_model::{
    Invalid, InvalidList,
    source::{accept, accept_options, check_credentials, check_variables},
};
use quorate_orchestrator::source::{Detail, describe};
use quorate_pki::{age::AgeKey, keyring::DataKey};
use quorate_state::{
    State,
    pb::{SourceCreate, SourceRecord, SourceUpdate},
    source::{self, Action},
};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use super::{SourceApi, Target};
use crate::{
    access::{authorize_step, principal},
    api::common::check_roots,
    keys::{
        self,
        sources::{Sealer, webhook_secret},
    },
    request::{self, invalid, request_hash_of},
};

const MAX_AGE_KEYS: usize = 16;

fn changes_variables(request: &pb::UpdateSourceRequest) -> bool {
    !request.set_variables.is_empty() || !request.unset_variables.is_empty()
}

/// A request as its caller sent it.
struct Sent<'a> {
    method: &'static str,
    request_id: &'a str,
    encoded: Vec<u8>,
}

impl SourceApi {
    pub(super) async fn create(
        &self,
        request: pb::CreateSourceRequest,
    ) -> Result<pb::CreateSourceResponse, ApiError> {
        let target = Target::parse(&request.namespace, &request.name)?;
        let sent = Sent {
            method: "SourceService/CreateSource",
            request_id: &request.request_id,
            encoded: request.encode_to_vec(),
        };
        let view = self.core.view(None).await?;
        let options = request.options.unwrap_or_default();
        let holder = find_holder(&view, &target, &options)?;
        let settings = accept_settings(request.settings, holder, None)?;
        let options = accept_options(&settings, options).map_err(invalid_source)?;
        let credentials = request.credentials.unwrap_or_default();
        let kind = credential_kind(&settings, &credentials, holder)?;
        check_variables(&request.variables).map_err(invalid_source)?;
        let age_keys = parse_age_keys(&request.age_key)?;
        let key = Box::pin(self.key_for(&sent)).await?;
        let sealer = sealer(&target, &key);
        let mut keys = sealer.new_keys(&credentials, kind)?;
        if !request.variables.is_empty() {
            keys.variables = Some(sealer.variables(request.variables)?);
        }
        if !age_keys.is_empty() {
            keys.given_identities = Some(sealer.given_identities(&age_keys)?);
        }
        let create = SourceCreate {
            settings: Some(settings),
            keys: Some(keys),
            paused: request.paused,
            options: Some(options).filter(|options| *options != pb::SourceOptions::default()),
        };
        let is_shared = holder.is_some();
        let view = Box::pin(self.commit_sealed(&target, sent, &key, Action::Create(create))).await?;
        // After a retry, the keys that count are those of the first attempt.
        let stored = target.find(&view)?;
        Ok(pb::CreateSourceResponse {
            meta: Some(self.core.meta(&view)),
            source: Some(describe(&view, stored, Detail::Runs)),
            webhook_secret: if is_shared { String::new() } else { webhook_secret(stored, &key)? },
        })
    }

    pub(super) async fn update(
        &self,
        request: pb::UpdateSourceRequest,
    ) -> Result<pb::UpdateSourceResponse, ApiError> {
        let target = Target::parse(&request.namespace, &request.name)?;
        let sent = Sent {
            method: "SourceService/UpdateSource",
            request_id: &request.request_id,
            encoded: request.encode_to_vec(),
        };
        let view = self.core.view(None).await?;
        let stored = view.source(target.namespace.as_str(), target.name.as_str());
        let stored_options = stored.map(source::options).cloned().unwrap_or_default();
        let options = request.options.clone().unwrap_or_else(|| stored_options.clone());
        let holder = find_holder(&view, &target, &options)?;
        let settings = accept_settings(request.settings.clone(), holder, stored)?;
        let options = accept_options(&settings, options).map_err(invalid_source)?;
        let credentials = request.credentials.as_ref();
        let kind = credentials.map(|new| credential_kind(&settings, new, holder)).transpose()?;
        let age_keys = request.age_key.as_deref().map(parse_age_keys).transpose()?;
        let rotates = request.rotate_webhook_secret;
        if let Some(holder) = holder.filter(|_| rotates) {
            return Err(belongs_to("rotate_webhook_secret", holder));
        }
        let etag = parse_etag(&request.etag)?;
        let key = Box::pin(self.key_for(&sent)).await?;
        let sealer = sealer(&target, &key);
        let mut variables = None;
        if changes_variables(&request) {
            let mut values = keys::sources::variables(target.find(&view)?, &key)?;
            values.retain(|name, _| !request.unset_variables.contains(name));
            values.extend(request.set_variables.clone());
            check_variables(&values).map_err(invalid_source)?;
            variables = Some(sealer.variables(values)?);
        }
        // The variables were merged with the stored ones, which must not have changed since.
        let expect = etag.or(stored.filter(|_| variables.is_some()).map(|stored| stored.configured));
        let update = SourceUpdate {
            settings: Some(settings),
            key_id: key.id().to_owned(),
            credentials: credentials.map(|new| sealer.credentials(new)).transpose()?,
            credential_kind: kind.unwrap_or_default().to_owned(),
            webhook_secret: rotates.then(|| sealer.new_webhook_secret()).transpose()?,
            options: Some(options).filter(|options| *options != stored_options),
            variables,
            given_identities: age_keys.map(|given| sealer.given_identities(&given)).transpose()?,
            expect,
        };
        let committed = Box::pin(self.commit_sealed(&target, sent, &key, Action::Update(update))).await;
        let view = committed.map_err(|error| match error.reason {
            Reason::StateMoved => ApiError { reason: Reason::EtagMismatch, ..error },
            _ => error,
        })?;
        let stored = target.find(&view)?;
        Ok(pb::UpdateSourceResponse {
            meta: Some(self.core.meta(&view)),
            source: Some(describe(&view, stored, Detail::Runs)),
            webhook_secret: if rotates { webhook_secret(stored, &key)? } else { String::new() },
        })
    }

    async fn key_for(&self, sent: &Sent<'_>) -> Result<DataKey, ApiError> {
        // A malformed request must not create the data key.
        request_hash_of(sent.request_id, || 0)?;
        keys::shared_key(&self.core).await
    }

    /// Returns a view that includes the write.
    async fn commit_sealed(
        &self,
        target: &Target,
        sent: Sent<'_>,
        key: &DataKey,
        action: Action,
    ) -> Result<State, ApiError> {
        // Each attempt has new ciphertexts, and the stored hash must not confirm a guess of the credentials.
        let keyed = key.fingerprint(sent.method, &sent.encoded);
        let idempotency = request_hash_of(sent.request_id, || xxhash_rust::xxh3::xxh3_64(&keyed))?;
        // The guard may have judged an older role of the source, as before an election.
        let current = self.core.view(None).await?;
        authorize_step(&current, sent.method, sent.encoded, "")?;
        self.core.submit_operation(principal(), idempotency, target.command(action)).await?;
        Ok(self.core.node.view())
    }
}

fn sealer<'a>(target: &'a Target, key: &'a DataKey) -> Sealer<'a> {
    Sealer { namespace: target.namespace.as_str(), name: target.name.as_str(), key }
}

/// The source that `options` share with, if they name one.
fn find_holder<'a>(
    view: &'a State,
    target: &Target,
    options: &pb::SourceOptions,
) -> Result<Option<&'a SourceRecord>, ApiError> {
    if options.shares_with.is_empty() {
        return Ok(None);
    }
    let name = request::name("options.shares_with", &options.shares_with)?;
    Ok(Some(source::find(view, target.namespace.as_str(), name.as_str())?))
}

fn belongs_to(field: &str, holder: &SourceRecord) -> ApiError {
    invalid(Invalid::new(field, format!("is shared with source {}: change it there", holder.name)))
}

fn credential_kind(
    settings: &pb::SourceSettings,
    credentials: &pb::SourceCredentials,
    holder: Option<&SourceRecord>,
) -> Result<&'static str, ApiError> {
    match holder {
        None => check_credentials(settings, credentials).map_err(invalid_source),
        Some(_) if *credentials == pb::SourceCredentials::default() => Ok(""),
        Some(holder) => Err(belongs_to("credentials", holder)),
    }
}

fn parse_age_keys(text: &str) -> Result<Vec<AgeKey>, ApiError> {
    let refuse = |why: String| invalid(Invalid::new("age_key", why));
    let keys = AgeKey::parse_file(text).map_err(|line| {
        refuse(format!("line {line} is not a private key: pass the file that age-keygen has written, without a passphrase"))
    })?;
    let has_only_comments = keys.is_empty() && !text.trim().is_empty();
    if has_only_comments || keys.len() > MAX_AGE_KEYS {
        return Err(refuse(format!(
            "must have from 1 to {MAX_AGE_KEYS} lines that start with AGE-SECRET-KEY-1"
        )));
    }
    Ok(keys)
}

fn parse_etag(etag: &str) -> Result<Option<u64>, ApiError> {
    let parsed = (!etag.is_empty()).then(|| etag.parse()).transpose();
    parsed.map_err(|_| invalid(Invalid::new("etag", "must be the etag of a source, as GetSource returns it")))
}

/// A source that shares gets the server of its `holder`. A request may repeat that one's, or what is `stored`.
fn accept_settings(
    sent: Option<pb::SourceSettings>,
    holder: Option<&SourceRecord>,
    stored: Option<&SourceRecord>,
) -> Result<pb::SourceSettings, ApiError> {
    let mut sent = sent.unwrap_or_default();
    if let Some(holder) = holder {
        let mut known = [holder].into_iter().chain(stored).map(source::settings);
        let is_known_server = known.any(|known| {
            (sent.url.is_empty() || sent.url.trim() == known.url)
                && (sent.host_keys.is_empty() || sent.host_keys == known.host_keys)
                && (sent.ca_pem.is_empty() || sent.ca_pem == known.ca_pem)
        });
        if !is_known_server {
            return Err(belongs_to("url", holder));
        }
        let pb::SourceSettings { url, host_keys, ca_pem, .. } = source::settings(holder).clone();
        sent = pb::SourceSettings { url, host_keys, ca_pem, ..sent };
    }
    let settings = accept(sent).map_err(invalid_source)?;
    check_roots("ca_pem", &settings.ca_pem).map_err(invalid)?;
    Ok(settings)
}

fn invalid_source(violations: InvalidList) -> ApiError {
    ApiError::invalid(Reason::ArgumentInvalid, "the source", violations)
}
