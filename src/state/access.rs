//! Access tokens, policies and the audit log.

pub mod audit_log;
pub mod backups;
pub mod change;
mod permission;
pub mod policy;
mod ranges;
pub mod spec;
#[cfg(test)]
mod tests;

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::proto::{moment, timestamp};
use quorate_proto::{
    api::{AccessToken, Policy},
    state::{AccessOperation, AccessTokenRecord, AuditRecord, AuditRefusal, CaUser, access_operation},
};

pub(crate) use self::audit_log::record_command as audit;
pub use self::{
    permission::{Grants, Permission},
    policy::check_bindings,
};
use crate::{Command, ErrorKind, Receipt, Rejection, Resource, State, apply::Transaction, resource::Kind};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] = &[
    Kind::of::<AccessTokenRecord>(),
    Kind::of::<Policy>(),
    Kind::of::<AuditRecord>(),
    Kind::of::<AuditRefusal>(),
];

/// The maximum number of tokens.
pub const MAX_TOKENS: usize = 2000;
/// The maximum number of stored policies.
pub const MAX_POLICIES: usize = 256;
/// How long an expired token is kept, so that its holder learns why it is refused.
const EXPIRED_TOKEN_RETENTION: Duration = Duration::from_secs(24 * 3600);

impl Resource for AccessTokenRecord {
    const KIND: u32 = 20;

    fn key(&self) -> String {
        self.info.as_ref().map(|info| info.id.clone()).unwrap_or_default()
    }
}

impl Resource for Policy {
    const KIND: u32 = 21;

    fn key(&self) -> String {
        self.name.clone()
    }
}

impl From<access_operation::Kind> for Command {
    fn from(kind: access_operation::Kind) -> Self {
        AccessOperation { kind: Some(kind) }.into()
    }
}

impl State {
    /// All access tokens, by ID.
    pub fn access_tokens(&self) -> impl Iterator<Item = &AccessToken> {
        self.list::<AccessTokenRecord>("").filter_map(|record| record.info.as_ref())
    }
}

/// Whether the token has expired at `now`.
#[must_use]
pub fn is_expired(token: &AccessToken, now: Timestamp) -> bool {
    token.expire_time.as_ref().is_some_and(|at| moment(at) <= now)
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &AccessOperation) -> Result<Receipt, Rejection> {
    use access_operation::Kind as Op;
    match operation.kind.as_ref().ok_or_else(|| invalid("unknown access operation"))? {
        Op::CreateToken(record) => return create_token(tx, record),
        Op::ApplyPolicy(policy) => return apply_policy(tx, policy),
        Op::DeletePolicy(name) => delete_policy(tx, name)?,
        Op::RevokeToken(id) => {
            if !tx.delete::<AccessTokenRecord>(id) {
                return Err(Rejection::new(ErrorKind::NotFound, format!("there is no token {id}")));
            }
        }
        Op::RecordAction(event) => audit_log::append::<AuditRecord>(tx, event.clone()),
        Op::RecordRefusal(event) => audit_log::append::<AuditRefusal>(tx, event.clone()),
    }
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &AccessOperation) -> String {
    use access_operation::Kind as Op;
    match &operation.kind {
        Some(Op::CreateToken(record)) => format!("create access token {}", record.key()),
        Some(Op::RevokeToken(id)) => format!("revoke access token {id}"),
        Some(Op::ApplyPolicy(policy)) => format!("apply policy {}", policy.name),
        Some(Op::DeletePolicy(name)) => format!("delete policy {name}"),
        Some(Op::RecordAction(_) | Op::RecordRefusal(_)) => "record an audit event".to_owned(),
        None => "unknown access operation".to_owned(),
    }
}

fn invalid(message: impl Into<String>) -> Rejection {
    Rejection::new(ErrorKind::Invalid, message)
}

fn create_token(tx: &mut Transaction<'_>, record: &AccessTokenRecord) -> Result<Receipt, Rejection> {
    let info = record.info.as_ref().ok_or_else(|| invalid("the token has no name"))?;
    check_bindings(tx.state, &info.policies)?;
    let now = tx.state.now();
    let long_ago = tx.state.without_leaps(now).saturating_sub(EXPIRED_TOKEN_RETENTION);
    let full = tx.state.count::<AccessTokenRecord>() >= MAX_TOKENS;
    let (obsolete, kept): (Vec<_>, Vec<_>) = tx.state.access_tokens().partition(|old| {
        let in_the_way = full || old.name == info.name;
        is_expired(old, if in_the_way { now } else { long_ago })
    });
    if let Some(old) = kept.iter().find(|old| old.name == info.name || old.id == info.id) {
        let message = format!("token {} already exists: revoke it, or use another name", old.name);
        return Err(Rejection::new(ErrorKind::AlreadyExists, message));
    }
    if kept.len() >= MAX_TOKENS {
        let message = format!("the cluster has reached its limit of {MAX_TOKENS} tokens: revoke some");
        return Err(Rejection::new(ErrorKind::WrongState, message));
    }
    let obsolete: Vec<String> = obsolete.into_iter().map(|old| old.id.clone()).collect();
    for id in obsolete {
        tx.delete::<AccessTokenRecord>(&id);
    }
    let stored =
        AccessToken { create_time: Some(timestamp(now)), created_by: tx.edit.by.to_string(), ..info.clone() };
    tx.put(AccessTokenRecord { info: Some(stored), sha256: record.sha256.to_vec().into() });
    Ok(Receipt::Resource { key: info.id.clone(), version: 0, unchanged: false })
}

/// The API has validated the rules. The vocabulary grows between releases, so the outcome must not depend on it.
fn apply_policy(tx: &mut Transaction<'_>, policy: &Policy) -> Result<Receipt, Rejection> {
    refuse_built_in(&policy.name)?;
    let old = tx.state.get::<Policy>(&policy.name);
    if old.is_none() && tx.state.count::<Policy>() >= MAX_POLICIES {
        let message = format!("the cluster has reached its limit of {MAX_POLICIES} policies: delete some");
        return Err(Rejection::new(ErrorKind::WrongState, message));
    }
    let unchanged = old == Some(policy);
    if !unchanged {
        tx.put(policy.clone());
    }
    Ok(Receipt::Resource { key: policy.name.clone(), version: 0, unchanged })
}

fn delete_policy(tx: &mut Transaction<'_>, name: &str) -> Result<(), Rejection> {
    refuse_built_in(name)?;
    let is_role = |source: &&crate::pb::SourceRecord| {
        crate::source::settings(source).policies.iter().any(|policy| policy == name)
    };
    if let Some(source) = tx.state.sources(None).find(is_role) {
        let message =
            format!("policy {name} is used by source {}: update or remove that first", source.key());
        return Err(Rejection::new(ErrorKind::InUse, message));
    }
    if let Some(holder) = holder_of(tx.state, name) {
        return Err(Rejection::new(
            ErrorKind::InUse,
            format!("policy {name} is used by {holder}: revoke that first"),
        ));
    }
    if tx.delete::<Policy>(name) { Ok(()) } else { Err(policy::not_found(name)) }
}

/// Describes an unexpired credential that is bound to the policy.
fn holder_of(state: &State, name: &str) -> Option<String> {
    let binds = |bindings: &[String]| bindings.iter().any(|binding| policy::split_binding(binding).0 == name);
    let token = state.access_tokens().find(|token| !is_expired(token, state.now()) && binds(&token.policies));
    let user = state
        .list::<CaUser>("")
        .find(|user| user.expires_ms > state.now().as_millis() && binds(&user.policies));
    token
        .map(|token| format!("token {}", token.name))
        .or(user.map(|user| format!("the certificate of {}", user.name)))
}

fn refuse_built_in(name: &str) -> Result<(), Rejection> {
    if policy::is_built_in(name) {
        return Err(invalid(format!("policy {name} is built in and cannot be changed")));
    }
    Ok(())
}
