//! The certificate authority, join tokens, and the registered keys of nodes and users.

mod nodes;

use quorate_base::Timestamp;
use quorate_proto::state::{
    CaAuthority, CaImport, CaJoinToken, CaNode, CaOperation, CaRotate, CaUser, ca_operation::Kind as Op,
};

pub(crate) use self::nodes::forget_node;
pub use self::nodes::{check_expiry, unknown_token};
use crate::{Command, ErrorKind, Receipt, Rejection, Resource, State, apply::Transaction, resource::Kind};

/// How many rotations a client may miss and still verify the managers.
const MAX_CROSS_CERTIFICATES: usize = 5;
const MAX_TOKENS: usize = 1000;
const MAX_USERS: usize = 10_000;

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<CaAuthority>(), Kind::of::<CaNode>(), Kind::of::<CaUser>(), Kind::of::<CaJoinToken>()];

impl Resource for CaAuthority {
    const KIND: u32 = 10;

    fn key(&self) -> String {
        String::new()
    }
}

impl Resource for CaNode {
    const KIND: u32 = 11;

    fn key(&self) -> String {
        self.name.clone()
    }
}

impl Resource for CaUser {
    const KIND: u32 = 12;

    fn key(&self) -> String {
        self.id.clone()
    }
}

impl Resource for CaJoinToken {
    const KIND: u32 = 13;

    fn key(&self) -> String {
        self.id.clone()
    }
}

impl State {
    /// The certificate authority, if the cluster has one.
    #[must_use]
    pub fn authority(&self) -> Option<&CaAuthority> {
        self.get("")
    }
}

impl From<Op> for Command {
    fn from(kind: Op) -> Self {
        CaOperation { kind: Some(kind) }.into()
    }
}

/// The certificate authority.
///
/// # Errors
/// The cluster has none.
pub fn authority(state: &State) -> Result<&CaAuthority, Rejection> {
    let text = "this cluster has no certificate authority; see `quorate ca init --help` to move it to mTLS";
    state.authority().ok_or_else(|| Rejection::new(ErrorKind::WrongState, text))
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &CaOperation) -> Result<Receipt, Rejection> {
    match operation.kind.as_ref().ok_or_else(incomplete)? {
        Op::Import(sent) => import(tx, sent),
        Op::Rotate(sent) => rotate(tx, sent),
        Op::FinishRotation(generation) => {
            let current = at_generation(tx.state, *generation)?;
            tx.put(CaAuthority { previous_root: String::new(), rotation_deadline_ms: 0, ..current });
            Ok(Receipt::Done)
        }
        Op::CreateToken(token) => create_token(tx, token),
        Op::RevokeToken(id) => match tx.delete::<CaJoinToken>(id) {
            true => Ok(Receipt::Done),
            false => Err(Rejection::new(ErrorKind::NotFound, format!("there is no join token {id}"))),
        },
        Op::Join(join) => nodes::join(tx, join),
        Op::RegisterManager(node) => nodes::register_manager(tx, node),
        Op::UpdateNode(update) => nodes::update(tx, update),
        Op::AddUser(user) => add_user(tx, user),
        Op::Revoke(id) => revoke(tx, id),
    }
}

fn incomplete() -> Rejection {
    Rejection::new(ErrorKind::Invalid, "the CA operation is incomplete")
}

fn import(tx: &mut Transaction<'_>, sent: &CaImport) -> Result<Receipt, Rejection> {
    let CaImport { authority: Some(authority), manager: Some(manager), admin: Some(admin) } = sent.clone()
    else {
        return Err(incomplete());
    };
    if tx.state.authority().is_some() {
        return Err(Rejection::new(
            ErrorKind::AlreadyExists,
            "this cluster already has a certificate authority",
        ));
    }
    tx.put(authority);
    tx.put(manager);
    tx.put(admin);
    Ok(Receipt::Done)
}

fn at_generation(state: &State, generation: u64) -> Result<CaAuthority, Rejection> {
    let current = Some(authority(state)?).filter(|current| current.generation == generation);
    current
        .cloned()
        .ok_or_else(|| Rejection::new(ErrorKind::Conflict, "the CA was rotated meanwhile; try again"))
}

fn rotate(tx: &mut Transaction<'_>, sent: &CaRotate) -> Result<Receipt, Rejection> {
    let old = at_generation(tx.state, sent.generation)?;
    if !old.previous_root.is_empty() {
        return Err(Rejection::new(
            ErrorKind::WrongState,
            "a CA rotation is in progress; follow it with: quorate ca info",
        ));
    }
    let chain = std::iter::once(sent.cross_certificate.clone()).chain(old.cross_certificates);
    tx.put(CaAuthority {
        root: sent.root.clone(),
        sealed_key: sent.sealed_key.clone(),
        generation: old.generation + 1,
        cross_certificates: chain.take(MAX_CROSS_CERTIFICATES).collect(),
        previous_root: old.root,
        rotation_deadline_ms: tx.state.now().as_millis().saturating_add(sent.grace_ms),
        lifetime_ms: sent.lifetime_ms,
    });
    // They pin the old root.
    delete_where::<CaJoinToken>(tx, |_| true);
    Ok(Receipt::Done)
}

fn create_token(tx: &mut Transaction<'_>, token: &CaJoinToken) -> Result<Receipt, Rejection> {
    at_generation(tx.state, token.generation)?;
    make_room::<CaJoinToken>(tx, MAX_TOKENS, "join tokens", token.created_ms, |old| old.expires_ms)?;
    tx.put(CaJoinToken { created_by: tx.edit.by.to_string(), ..token.clone() });
    Ok(receipt(&token.id, false))
}

fn add_user(tx: &mut Transaction<'_>, user: &CaUser) -> Result<Receipt, Rejection> {
    authority(tx.state)?;
    crate::access::check_bindings(tx.state, &user.policies)?;
    let other_user = tx.state.get::<CaUser>(&user.id).is_some_and(|old| old.name != user.name);
    if other_user || nodes::with_id(tx.state, &user.id).is_some() {
        return Err(key_in_use());
    }
    make_room::<CaUser>(tx, MAX_USERS, "user certificates", user.created_ms, |old| old.expires_ms)?;
    tx.put(user.clone());
    Ok(receipt(&user.id, false))
}

fn revoke(tx: &mut Transaction<'_>, id: &str) -> Result<Receipt, Rejection> {
    if let Some(name) = nodes::with_id(tx.state, id).map(Resource::key) {
        forget_node(tx, &name)?;
    } else if tx.delete::<CaUser>(id) {
        signal(tx);
    } else {
        return Err(Rejection::new(ErrorKind::NotFound, format!("there is no certificate {id}")));
    }
    Ok(Receipt::Done)
}

fn key_in_use() -> Rejection {
    Rejection::new(ErrorKind::AlreadyExists, "this key is registered under another name; generate a new key")
}

/// Deletes expired records, unless the table would still be full.
fn make_room<T: Resource>(
    tx: &mut Transaction<'_>,
    limit: usize,
    what: &str,
    now_ms: u64,
    expiry: impl Fn(&T) -> u64,
) -> Result<(), Rejection> {
    if tx.state.list::<T>("").filter(|one| expiry(one) > now_ms).count() >= limit {
        return Err(Rejection::new(
            ErrorKind::WrongState,
            format!("a cluster can have at most {limit} {what}; revoke some"),
        ));
    }
    // While there is room, those stay that may only seem expired to a clock that is ahead.
    let is_full = tx.state.count::<T>() >= limit;
    let certain = tx.state.without_leaps(Timestamp::from_millis(now_ms)).as_millis();
    let cutoff = if is_full { now_ms } else { certain };
    delete_where::<T>(tx, |one| expiry(one) <= cutoff);
    Ok(())
}

fn delete_where<T: Resource>(tx: &mut Transaction<'_>, condition: impl Fn(&T) -> bool) {
    let keys: Vec<String> = tx.state.list::<T>("").filter(|one| condition(one)).map(Resource::key).collect();
    for key in keys {
        tx.delete::<T>(&key);
    }
}

/// Advances the authority's revision, which makes managers check their open connections.
fn signal(tx: &mut Transaction<'_>) {
    if let Some(authority) = tx.state.authority().cloned() {
        tx.put(authority);
    }
}

fn receipt(key: &str, unchanged: bool) -> Receipt {
    Receipt::Resource { key: key.to_owned(), version: 0, unchanged }
}

/// One line for log listings.
pub(crate) fn summary(operation: &CaOperation) -> String {
    match &operation.kind {
        None => String::new(),
        Some(Op::Import(_)) => "create the CA".to_owned(),
        Some(Op::Rotate(_)) => "rotate the CA".to_owned(),
        Some(Op::FinishRotation(_)) => "finish the CA rotation".to_owned(),
        Some(Op::CreateToken(token)) => format!("create join token {}", token.id),
        Some(Op::RevokeToken(id)) => format!("revoke join token {id}"),
        Some(Op::Join(join)) => format!("join node {} with token {}", join.name, join.token_id),
        Some(Op::RegisterManager(node)) => format!("register the key of manager {}", node.name),
        Some(Op::UpdateNode(update)) => format!("update the identity of node {}", update.name),
        Some(Op::AddUser(user)) => format!("issue certificate {} to {}", user.id, user.name),
        Some(Op::Revoke(id)) => format!("revoke certificate {id}"),
    }
}
