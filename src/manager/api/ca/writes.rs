//! Rotation, user certificates and join tokens, on the leader.

use std::{ops::RangeInclusive, time::Duration};

use quorate_model::Invalid;
use quorate_pki::{Authority, DEFAULT_LIFETIME, JoinToken, LIFETIMES, PublicKey, Role, Subject};
use quorate_state::{
    Receipt, Request as IdempotencyKey, State,
    ca::authority,
    pb::{CaJoinToken, CaRotate, CaUser, ca_operation::Kind as Op},
};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use super::roles::is_manager;
use crate::{
    access::{certificate::node_role, principal},
    core::Core,
    keys::{
        self,
        ca::{
            OPERATION_BYTES, bad_request, internal, millis,
            signer::{seal, signer},
            views,
        },
    },
    request::{invalid, name, request_hash_of, span},
};

const DEFAULT_GRACE: Duration = Duration::from_secs(60);
const GRACES: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(24 * 3600);
const DEFAULT_TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);
const TTLS: RangeInclusive<Duration> = Duration::from_secs(1)..=*LIFETIMES.end();

pub(super) async fn rotate_ca(
    core: &Core,
    request: pb::RotateCaRequest,
) -> Result<pb::RotateCaResponse, ApiError> {
    let once = idempotency("RotateCa", &request.request_id, &request)?;
    let grace = span("grace", request.grace.map(|d| (d.seconds, d.nanos)), &GRACES)?;
    let lifetime =
        span("certificate_lifetime", request.certificate_lifetime.map(|d| (d.seconds, d.nanos)), &LIFETIMES)?;
    let view = core.view(None).await?;
    let now = core.clock.now();
    let current = authority(&view)?;
    let next = Authority::generate(now).map_err(internal)?;
    let rotate = CaRotate {
        generation: current.generation,
        root: next.root().to_owned(),
        sealed_key: seal(&next, &keys::data_key(core)?)?,
        cross_certificate: signer(core, &view)?.cross_sign(&next, now).map_err(internal)?,
        grace_ms: millis(grace.unwrap_or(DEFAULT_GRACE)),
        lifetime_ms: lifetime.map_or(current.lifetime_ms, millis),
    };
    let (view, _) = write(core, once, Op::Rotate(rotate)).await?;
    Ok(pb::RotateCaResponse { meta: Some(core.meta(&view)), ca: Some(views::authority(&view)?) })
}

pub(super) async fn issue_certificate(
    core: &Core,
    request: pb::IssueCertificateRequest,
) -> Result<pb::IssueCertificateResponse, ApiError> {
    let once = idempotency("IssueCertificate", &request.request_id, &request)?;
    quorate_pki::check_name(&request.name)
        .map_err(|error| invalid(Invalid::new("name", error.to_string())))?;
    let ttl = span("ttl", request.ttl.map(|d| (d.seconds, d.nanos)), &TTLS)?.unwrap_or(DEFAULT_LIFETIME);
    let key =
        PublicKey::from_csr(&request.csr).map_err(|error| invalid(Invalid::new("csr", error.to_string())))?;
    let view = core.view(None).await?;
    let now = view.credential_time(core.clock.now());
    let signer = signer(core, &view)?;
    quorate_state::access::check_bindings(&view, &request.policies)?;
    let created_ms = now.as_millis();
    let expires_ms = now.saturating_add(ttl).as_millis();
    let user =
        CaUser { id: key.id(), name: request.name, policies: request.policies, created_ms, expires_ms };
    let (view, _) = write(core, once, Op::AddUser(user)).await?;
    let user = view.get::<CaUser>(&key.id()).ok_or_else(|| revoked("certificate"))?;
    let subject = Subject {
        name: &user.name,
        role: Role::User,
        key: &key,
        hosts: &[],
        revision: Some(view.applied().index.0),
    };
    let left = Duration::from_millis(user.expires_ms.saturating_sub(created_ms));
    Ok(pb::IssueCertificateResponse {
        meta: Some(core.meta(&view)),
        holder: Some(views::user(user)),
        certificate: signer.issue(subject, now, left).map_err(bad_request)?,
        roots: views::roots(&view),
    })
}

pub(super) async fn revoke_certificate(
    core: &Core,
    request: pb::RevokeCertificateRequest,
) -> Result<pb::RevokeCertificateResponse, ApiError> {
    let once = idempotency("RevokeCertificate", &request.request_id, &request)?;
    let (view, _) = write(core, once, Op::Revoke(id(&request.id)?)).await?;
    Ok(pb::RevokeCertificateResponse { meta: Some(core.meta(&view)) })
}

pub(super) async fn create_join_token(
    core: &Core,
    request: pb::CreateJoinTokenRequest,
) -> Result<pb::CreateJoinTokenResponse, ApiError> {
    let once = idempotency("CreateJoinToken", &request.request_id, &request)?;
    let manager = is_manager(request.role())?;
    let ttl = span("ttl", request.ttl.map(|d| (d.seconds, d.nanos)), &TTLS)?.unwrap_or(DEFAULT_TOKEN_TTL);
    if !request.node.is_empty() {
        name("node", &request.node)?;
    }
    let view = core.view(None).await?;
    let now = view.credential_time(core.clock.now());
    let id = JoinToken::new_id();
    let signer = signer(core, &view)?;
    let record = CaJoinToken {
        hash: signer.join_token(node_role(manager), &id).map_err(internal)?.hash().into(),
        id,
        manager,
        node: request.node,
        created_ms: now.as_millis(),
        expires_ms: now.saturating_add(ttl).as_millis(),
        generation: authority(&view)?.generation,
        ..CaJoinToken::default()
    };
    // A retry gets the ID of the first attempt.
    let (view, Receipt::Resource { key: id, .. }) = write(core, once, Op::CreateToken(record)).await? else {
        return Err(internal("the new join token has no ID"));
    };
    Ok(pb::CreateJoinTokenResponse {
        meta: Some(core.meta(&view)),
        info: Some(views::token(view.get(&id).ok_or_else(|| revoked("join token"))?)),
        token: signer.join_token(node_role(manager), &id).map_err(internal)?.to_string(),
        addresses: views::join_addresses(core, &view),
    })
}

pub(super) async fn revoke_join_token(
    core: &Core,
    request: pb::RevokeJoinTokenRequest,
) -> Result<pb::RevokeJoinTokenResponse, ApiError> {
    let once = idempotency("RevokeJoinToken", &request.request_id, &request)?;
    let (view, _) = write(core, once, Op::RevokeToken(id(&request.id)?)).await?;
    Ok(pb::RevokeJoinTokenResponse { meta: Some(core.meta(&view)) })
}

/// Hashes the request instead of the operation, which has new keys and times in each attempt.
pub(super) fn idempotency(
    call: &'static str,
    request_id: &str,
    request: &impl prost::Message,
) -> Result<Option<IdempotencyKey>, ApiError> {
    request_hash_of(request_id, || pb::fingerprint(call, request))
}

/// Commits an operation, and returns a view that includes it.
pub(super) async fn write(
    core: &Core,
    once: Option<IdempotencyKey>,
    operation: Op,
) -> Result<(State, Receipt), ApiError> {
    let written = core.proposer.submit(principal(), once, operation.into(), OPERATION_BYTES).await;
    let committed = written.map_err(|error| core.write_failed(error))?;
    core.node.wait_applied(committed.revision).await.map_err(internal)?;
    Ok((core.node.view(), committed.receipt))
}

fn revoked(what: &str) -> ApiError {
    ApiError::new(Reason::ResourceNotFound, format!("the {what} was created, but has since been revoked"))
}

/// The error does not repeat the input, which may be a whole token.
fn id(text: &str) -> Result<String, ApiError> {
    let valid = (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    valid
        .then(|| text.to_ascii_lowercase())
        .ok_or_else(|| invalid(Invalid::new("id", "expected a hexadecimal ID")))
}
