//! What the runs of a source may do, and the token with which they do it.

use std::sync::LazyLock;

use quorate_model::proto::timestamp;
use quorate_proto::api::{AccessToken, SourceSettings};

use super::{settings, time_limit};
use crate::{
    Resource as _, State,
    access::{Grants, Permission},
    apply::Transaction,
    pb::{AccessTokenRecord, SourceBegin, SourceRecord},
};

/// The default role in a token's bindings. `@source/POLICY` is a policy as a source gets it. Neither is a valid name, so
/// no user's policy or credential can have one.
const ROLE: &str = "@source";

/// `up` writes a stack's secrets, and deletes those that it no longer has.
static DEFAULT: LazyLock<Grants> = LazyLock::new(|| {
    State::new().policy_grants("submitter").with(&[Permission::WriteSecret, Permission::DeleteSecret])
});

/// What the runs of a source with these settings may do. `allow_build` is not part of it.
#[must_use]
pub fn grants(state: &State, namespace: &str, settings: &SourceSettings) -> Grants {
    state.grants(&bindings(namespace, settings))
}

/// A binding to a namespace drops the permissions for tokens and policies, so a run cannot make a credential.
fn bindings(namespace: &str, settings: &SourceSettings) -> Vec<String> {
    if settings.policies.is_empty() {
        return vec![format!("{ROLE}:{namespace}")];
    }
    settings.policies.iter().map(|policy| format!("{ROLE}/{policy}:{namespace}")).collect()
}

/// What the name in a binding allows, if it is a source's.
pub(crate) fn resolve(state: &State, name: &str) -> Option<Grants> {
    let Some(policy) = name.strip_prefix(ROLE)?.strip_prefix('/') else { return Some(DEFAULT.clone()) };
    let withheld = [Permission::WriteSource, Permission::DeleteSource, Permission::UseHostBuild];
    Some(state.policy_grants(policy).without(&withheld))
}

const AUTHOR_PREFIX: &str = "source:";

/// The name under which the runs of a source write.
pub(super) fn author(source: &SourceRecord) -> String {
    format!("{AUTHOR_PREFIX}{}", source.key())
}

/// Whether the author of a change is a source's run. In a cluster without TLS, runs are anonymous.
#[must_use]
pub fn is_run_author(name: &str) -> bool {
    name.starts_with(AUTHOR_PREFIX)
}

/// The end of the run deletes the token. It also expires, in case that is never recorded.
pub(super) fn issue_token(tx: &mut Transaction<'_>, source: &SourceRecord, begin: &SourceBegin) {
    let now = tx.state.now();
    let info = AccessToken {
        id: begin.token_id.clone(),
        name: author(source),
        policies: bindings(&source.namespace, settings(source)),
        create_time: Some(timestamp(now)),
        created_by: source.author.clone(),
        expire_time: Some(timestamp(tx.state.credential_time(now).saturating_add(time_limit(source)))),
        ..AccessToken::default()
    };
    tx.put(AccessTokenRecord { info: Some(info), sha256: begin.token_sha256.to_vec().into() });
}
