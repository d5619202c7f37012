//! `AuthService`.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::Invalid;
use quorate_pki::access_token::{AccessToken, TokenHash};
use quorate_state::{
    Receipt, State,
    access::{Grants, policy},
    pb::{AccessTokenRecord, access_operation::Kind},
};
use quorate_wire::{
    api::{
        self as pb,
        auth_service_client::AuthServiceClient,
        auth_service_server::{AuthService, AuthServiceServer},
    },
    common::{ResponseMeta, timestamp},
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use super::common::require_tls;
use crate::{
    access::{
        caller::{ANONYMOUS, find_token},
        current, principal,
        rules::identifier,
    },
    api::{Context, common::replayed},
    core::{Core, routing::Router},
    request::{
        invalid,
        leader::{LeaderRequest, writes},
        name, request_hash_of,
    },
};

/// The longest lifetime of a token that expires.
const MAX_TTL_SECONDS: u64 = 10 * 366 * 24 * 3600;

/// Implements `AuthService`.
pub(super) struct AuthApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> AuthServiceServer<AuthApi> {
    let api = AuthApi { core: context.core.clone(), router: context.router.clone() };
    AuthServiceServer::new(api).accept_compressed(Gzip)
}

writes!(CreateTokenRequest, RevokeTokenRequest, ApplyPolicyRequest, DeletePolicyRequest);

impl AuthApi {
    fn meta(&self) -> Option<ResponseMeta> {
        Some(self.core.meta(&self.core.node.view()))
    }

    /// Commits the operation that `build` returns, unless an earlier attempt did.
    async fn commit<Q: LeaderRequest + prost::Message>(
        &self,
        (method, request): (&str, &Q),
        build: impl FnOnce(&State) -> Result<Kind, ApiError>,
    ) -> Result<Receipt, ApiError> {
        require_tls(&self.core, "tokens or policies")?;
        let key = request_hash_of(request.request_id(), || pb::fingerprint(method, request))?;
        let view = self.core.view(None).await?;
        if let Some(record) = replayed(&view, key.as_ref()) {
            return Ok(record?.answer.clone()?);
        }
        let written =
            self.core.proposer.submit(principal(), key, build(&view)?.into(), policy::MAX_BYTES).await;
        written.map(|committed| committed.receipt).map_err(|error| self.core.write_failed(error))
    }

    /// `generated` is used unless the request has a hash.
    async fn create(
        &self,
        request: pb::CreateTokenRequest,
        generated: &AccessToken,
    ) -> Result<pb::CreateTokenResponse, ApiError> {
        if name("name", &request.name)?.as_str() == ANONYMOUS {
            return Err(invalid(Invalid::new("name", "anonymous is reserved")));
        }
        let (hash, token) = match <[u8; 32]>::try_from(&request.token_sha256[..]) {
            Ok(hash) => (TokenHash(hash), ""),
            Err(_) if request.token_sha256.is_empty() => (generated.hash(), generated.expose()),
            Err(_) => return Err(invalid(Invalid::new("token_sha256", "must be 32 bytes"))),
        };
        let info = pb::AccessToken {
            id: hash.id(),
            name: request.name.clone(),
            policies: request.policies.clone(),
            expire_time: self.expiry(&request)?.map(timestamp),
            rate_limit: request.rate_limit,
            ..Default::default()
        };
        let record = AccessTokenRecord { info: Some(info), sha256: hash.0.to_vec().into() };
        self.commit(("CreateToken", &request), |_| Ok(Kind::CreateToken(record))).await?;
        let Some(info) = find_token(&self.core.node.view(), &hash.id()).cloned() else {
            let text = format!(
                "an earlier attempt created token {}, which cannot be shown again: revoke it and create another",
                request.name
            );
            return Err(ApiError::new(Reason::ResourceExists, text));
        };
        Ok(pb::CreateTokenResponse { meta: self.meta(), info: Some(info), token: token.to_owned() })
    }

    /// Only an administrator's tokens can outlive their creator's credential.
    fn expiry(&self, request: &pb::CreateTokenRequest) -> Result<Option<Timestamp>, ApiError> {
        let wanted = match request.ttl.as_ref().map(|ttl| u64::try_from(ttl.seconds)) {
            None => None,
            Some(Ok(seconds @ 1..=MAX_TTL_SECONDS)) => {
                let now = self.core.node.view().credential_time(self.core.clock.now());
                Some(now.saturating_add(Duration::from_secs(seconds)))
            }
            Some(_) => return Err(invalid(Invalid::new("ttl", "must be between 1 second and 10 years"))),
        };
        let limit = current().and_then(|call| call.caller.expires.filter(|_| !call.caller.grants.is_admin()));
        Ok(wanted.into_iter().chain(limit).min())
    }

    async fn revoke(&self, request: pb::RevokeTokenRequest) -> Result<pb::RevokeTokenResponse, ApiError> {
        let build = |view: &State| match find_token(view, &request.name) {
            Some(token) => Ok(Kind::RevokeToken(token.id.clone())),
            None => {
                let text = format!("there is no token with the name or ID {:?}", identifier(&request.name));
                Err(ApiError::new(Reason::ResourceNotFound, text))
            }
        };
        self.commit(("RevokeToken", &request), build).await?;
        Ok(pb::RevokeTokenResponse { meta: self.meta() })
    }

    async fn apply(&self, request: pb::ApplyPolicyRequest) -> Result<pb::ApplyPolicyResponse, ApiError> {
        let policy = policy::accept(request.policy.clone().unwrap_or_default());
        let policy =
            policy.map_err(|errors| ApiError::invalid(Reason::ArgumentInvalid, "the policy", errors))?;
        let receipt = self.commit(("ApplyPolicy", &request), |_| Ok(Kind::ApplyPolicy(policy))).await?;
        let unchanged = matches!(receipt, Receipt::Resource { unchanged: true, .. });
        Ok(pb::ApplyPolicyResponse { meta: self.meta(), unchanged })
    }

    async fn delete(&self, request: pb::DeletePolicyRequest) -> Result<pb::DeletePolicyResponse, ApiError> {
        let name = name("name", &request.name)?.to_string();
        self.commit(("DeletePolicy", &request), |_| Ok(Kind::DeletePolicy(name))).await?;
        Ok(pb::DeletePolicyResponse { meta: self.meta() })
    }
}

#[quorate_service_macro::service]
impl AuthService for AuthApi {
    async fn who_am_i(&self, _: Request<pb::WhoAmIRequest>) -> Result<Response<pb::WhoAmIResponse>, Status> {
        let view = self.core.node.view();
        let call = current();
        let caller = call.as_ref().map(|call| &call.caller);
        let (credential, id) = caller.map_or(("none", ""), |caller| caller.credential.parts());
        Ok(Response::new(pb::WhoAmIResponse {
            meta: self.meta(),
            name: caller.map_or(ANONYMOUS, |caller| &*caller.name).to_owned(),
            credential: credential.to_owned(),
            credential_id: id.to_owned(),
            policies: caller
                .and_then(|caller| caller.credential.policies(&view))
                .unwrap_or_default()
                .to_vec(),
            expire_time: caller.and_then(|caller| caller.expires).map(timestamp),
            rules: caller.map_or_else(|| Grants::ADMIN.rules(), |caller| caller.grants.rules()),
        }))
    }

    async fn check_access(
        &self,
        request: Request<pb::CheckAccessRequest>,
    ) -> Result<Response<pb::CheckAccessResponse>, Status> {
        let request = request.into_inner();
        let permission = policy::permission(&request.verb, &request.resource).map_err(invalid)?;
        let namespace = Some(request.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        namespace.map(|namespace| name("namespace", namespace)).transpose()?;
        let view = self.core.view(None).await?;
        let caller = current().map(|call| call.caller.refreshed(&view, self.core.clock.now())).transpose()?;
        let allowed = caller.is_none_or(|caller| caller.grants.allows(permission, namespace));
        Ok(Response::new(pb::CheckAccessResponse { meta: self.meta(), allowed }))
    }

    async fn create_token(
        &self,
        request: Request<pb::CreateTokenRequest>,
    ) -> Result<Response<pb::CreateTokenResponse>, Status> {
        let generated =
            AccessToken::generate().map_err(|error| ApiError::new(Reason::Internal, error.to_string()))?;
        let forward = async |channel, request| AuthServiceClient::new(channel).create_token(request).await;
        self.router.write(request, |body| self.create(body, &generated), forward).await
    }

    async fn list_tokens(
        &self,
        request: Request<pb::ListTokensRequest>,
    ) -> Result<Response<pb::ListTokensResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let mut tokens: Vec<_> = view.access_tokens().cloned().collect();
        tokens.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Response::new(pb::ListTokensResponse { meta: Some(self.core.meta(&view)), tokens }))
    }

    async fn revoke_token(
        &self,
        request: Request<pb::RevokeTokenRequest>,
    ) -> Result<Response<pb::RevokeTokenResponse>, Status> {
        let forward = async |channel, request| AuthServiceClient::new(channel).revoke_token(request).await;
        self.router.write(request, |body| self.revoke(body), forward).await
    }

    async fn apply_policy(
        &self,
        request: Request<pb::ApplyPolicyRequest>,
    ) -> Result<Response<pb::ApplyPolicyResponse>, Status> {
        let forward = async |channel, request| AuthServiceClient::new(channel).apply_policy(request).await;
        self.router.write(request, |body| self.apply(body), forward).await
    }

    async fn list_policies(
        &self,
        request: Request<pb::ListPoliciesRequest>,
    ) -> Result<Response<pb::ListPoliciesResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let policies = policy::built_in().cloned().chain(view.list::<pb::Policy>("").cloned()).collect();
        Ok(Response::new(pb::ListPoliciesResponse { meta: Some(self.core.meta(&view)), policies }))
    }

    async fn delete_policy(
        &self,
        request: Request<pb::DeletePolicyRequest>,
    ) -> Result<Response<pb::DeletePolicyResponse>, Status> {
        let forward = async |channel, request| AuthServiceClient::new(channel).delete_policy(request).await;
        self.router.write(request, |body| self.delete(body), forward).await
    }
}
