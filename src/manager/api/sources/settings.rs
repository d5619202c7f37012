//! `CreateSource` and `UpdateSource`, the writes that carry settings and keys.

use prost::Message as _;
use quorate_model::{
    InvalidList,
    source::{accept, check_credentials},
};
use quorate_orchestrator::source::{Detail, describe};
use quorate_pki::keyring::DataKey;
use quorate_state::{
    State,
    pb::{SourceCreate, SourceUpdate},
    source::Action,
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
    request::{invalid, request_hash_of},
};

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
        let settings = accept_settings(request.settings)?;
        let credentials = request.credentials.unwrap_or_default();
        let kind = check_credentials(&settings, &credentials).map_err(invalid_source)?;
        let key = Box::pin(self.key_for(&sent)).await?;
        let keys = sealer(&target, &key).new_keys(&credentials, kind)?;
        let create = SourceCreate { settings: Some(settings), keys: Some(keys), paused: request.paused };
        let view = Box::pin(self.commit_sealed(&target, sent, &key, Action::Create(create))).await?;
        // After a retry, the keys that count are those of the first attempt.
        let stored = target.find(&view)?;
        Ok(pb::CreateSourceResponse {
            meta: Some(self.core.meta(&view)),
            source: Some(describe(&view, stored, Detail::Runs)),
            webhook_secret: webhook_secret(stored, &key)?,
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
        let settings = accept_settings(request.settings)?;
        let credentials = request.credentials.as_ref();
        let kind =
            credentials.map(|new| check_credentials(&settings, new)).transpose().map_err(invalid_source)?;
        let rotates = request.rotate_webhook_secret;
        let key = Box::pin(self.key_for(&sent)).await?;
        let sealer = sealer(&target, &key);
        let update = SourceUpdate {
            settings: Some(settings),
            key_id: key.id().to_owned(),
            credentials: credentials.map(|new| sealer.credentials(new)).transpose()?,
            credential_kind: kind.unwrap_or_default().to_owned(),
            webhook_secret: rotates.then(|| sealer.new_webhook_secret()).transpose()?,
        };
        let view = Box::pin(self.commit_sealed(&target, sent, &key, Action::Update(update))).await?;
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

fn accept_settings(sent: Option<pb::SourceSettings>) -> Result<pb::SourceSettings, ApiError> {
    let settings = accept(sent.unwrap_or_default()).map_err(invalid_source)?;
    check_roots("ca_pem", &settings.ca_pem).map_err(invalid)?;
    Ok(settings)
}

fn invalid_source(violations: InvalidList) -> ApiError {
    ApiError::invalid(Reason::ArgumentInvalid, "the source", violations)
}
