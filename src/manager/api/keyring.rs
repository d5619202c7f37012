//! `KeyringService`.

use quorate_pki::keyring::{KeyError, UnlockKey};
use quorate_state::{
    State,
    pb::{SecretKeyring, SecretKeyringUpdate, secret_operation::Action},
};
use quorate_wire::{
    api::{
        self as pb,
        keyring_service_client::KeyringServiceClient,
        keyring_service_server::{KeyringService, KeyringServiceServer},
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::principal,
    api::Context,
    core::{Core, routing::Router},
    keys::{self, internal, require_private},
    request::{leader::writes, request_hash_of},
};

/// Implements `KeyringService`.
pub(super) struct KeyringApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> KeyringServiceServer<KeyringApi> {
    let api = KeyringApi { core: context.core.clone(), router: context.router.clone() };
    KeyringServiceServer::new(api).accept_compressed(Gzip)
}

writes!(UpdateKeyringRequest);

fn keyring(view: &State) -> Result<&SecretKeyring, ApiError> {
    let text = "the cluster has no data key yet: its first secret creates one";
    view.keyring().ok_or_else(|| ApiError::new(Reason::WrongState, text))
}

impl KeyringApi {
    async fn unlock_key(&self, view: &State) -> Result<String, ApiError> {
        let keyring = keyring(view)?;
        let key = keys::obtain(&self.core, keyring).await?;
        Ok(key.unlock_key(keyring.generation).map_err(internal)?.expose())
    }

    async fn update(&self, request: pb::UpdateKeyringRequest) -> Result<pb::UpdateKeyringResponse, ApiError> {
        let idempotency =
            request_hash_of(&request.request_id, || pb::fingerprint("UpdateKeyring", &request))?;
        let key = keys::shared_key(&self.core).await?;
        let key_id = key.id().to_owned();
        let autolock = request.autolock;
        let mut update = SecretKeyringUpdate { key_id, autolock, ..SecretKeyringUpdate::default() };
        if request.rotate_unlock_key {
            update.generation = keyring(&self.core.view(None).await?)?.generation + 1;
            update.wrapped = key.wrap(update.generation).map_err(internal)?.into();
        }
        let action = Action::UpdateKeyring(update);
        let bytes = action.encoded_len();
        let written = self.core.proposer.submit(principal(), idempotency, action.into(), bytes).await;
        let revision = written.map_err(|error| self.core.write_failed(error))?.revision.0;
        let view = self.core.node.view();
        let unlock_key = self.unlock_key(&view).await?;
        Ok(pb::UpdateKeyringResponse { meta: Some(self.core.meta(&view)), unlock_key, revision })
    }
}

#[quorate_service_macro::service]
impl KeyringService for KeyringApi {
    async fn get_keyring(
        &self,
        request: Request<pb::GetKeyringRequest>,
    ) -> Result<Response<pb::GetKeyringResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let SecretKeyring { key_id, autolock, .. } = view.keyring().cloned().unwrap_or_default();
        let locked = !key_id.is_empty() && self.core.keys.get(&key_id).is_none();
        Ok(Response::new(pb::GetKeyringResponse {
            meta: Some(self.core.meta(&view)),
            key_id,
            autolock,
            locked,
        }))
    }

    async fn get_unlock_key(
        &self,
        request: Request<pb::GetUnlockKeyRequest>,
    ) -> Result<Response<pb::GetUnlockKeyResponse>, Status> {
        require_private(&self.core, None)?;
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let unlock_key = self.unlock_key(&view).await?;
        Ok(Response::new(pb::GetUnlockKeyResponse { meta: Some(self.core.meta(&view)), unlock_key }))
    }

    async fn update_keyring(
        &self,
        request: Request<pb::UpdateKeyringRequest>,
    ) -> Result<Response<pb::UpdateKeyringResponse>, Status> {
        require_private(&self.core, None)?;
        let local = |body| Box::pin(self.update(body));
        let forward =
            async |channel, request| KeyringServiceClient::new(channel).update_keyring(request).await;
        self.router.write(request, local, forward).await
    }

    async fn unlock_keyring(
        &self,
        request: Request<pb::UnlockKeyringRequest>,
    ) -> Result<Response<pb::UnlockKeyringResponse>, Status> {
        let wrong = |error: KeyError| ApiError::new(Reason::WrongUnlockKey, error.to_string());
        let unlock_key: UnlockKey = request.get_ref().unlock_key.parse().map_err(wrong)?;
        let open = |view: &State| unlock_key.open(&keyring(view)?.wrapped).map_err(wrong);
        let key = match open(&self.core.node.view()) {
            Ok(key) => key,
            // A manager that has just started may not have applied the latest keyring.
            Err(error) => open(&self.core.view(None).await.map_err(|_no_quorum| error)?)?,
        };
        let was_locked = self.core.keys.get(key.id()).is_none();
        self.core.keys.set(key);
        let meta = Some(self.core.meta(&self.core.node.view()));
        Ok(Response::new(pb::UnlockKeyringResponse { meta, was_locked }))
    }
}
