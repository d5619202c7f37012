//! The keys and roles of nodes.

use quorate_base::Timestamp;
use quorate_model::Name;
use quorate_model::recorded::errors::Phrase;
use quorate_proto::state::{CaJoin, CaJoinToken, CaNode, CaNodeUpdate, CaUser, ca_node_update::Change};

use super::{authority, delete_where, incomplete, key_in_use, receipt, signal};
use crate::{ErrorKind, Receipt, Rejection, Resource as _, State, apply::Transaction};

/// The rejection of a wrong or revoked token, which does not say which.
#[must_use]
pub fn unknown_token() -> Rejection {
    refused_token("is wrong or has been revoked")
}

/// Checks that a token is still valid.
///
/// # Errors
/// It has expired.
pub fn check_expiry(token: &CaJoinToken, now: Timestamp) -> Result<(), Rejection> {
    if now.as_millis() < token.expires_ms { Ok(()) } else { Err(refused_token("has expired")) }
}

fn refused_token(why: &str) -> Rejection {
    Rejection::new(
        ErrorKind::Unauthenticated,
        format!("the join token {why}; create a new one with: quorate cluster token create"),
    )
}

pub(super) fn with_id<'a>(state: &'a State, id: &str) -> Option<&'a CaNode> {
    state.list::<CaNode>("").find(|node| node.id == id)
}

/// Registers a key. The proposer has checked the token's secret.
pub(super) fn join(tx: &mut Transaction<'_>, join: &CaJoin) -> Result<Receipt, Rejection> {
    let CaJoin { name, id, .. } = join;
    let generation = authority(tx.state)?.generation;
    let now = tx.state.now().as_millis();
    let token = tx.state.get::<CaJoinToken>(&join.token_id).ok_or_else(unknown_token)?.clone();
    let bound = !token.node.is_empty();
    check_expiry(&token, tx.state.now())?;
    if bound && token.node != *name {
        return Err(refused_token(&format!("is only valid for node {}", token.node)));
    }
    match with_id(tx.state, id) {
        Some(same) if same.name == *name => return Ok(receipt(name, true)),
        None if tx.state.get::<CaUser>(id).is_none() => {}
        _ => return Err(key_in_use()),
    }
    if !token.used_by.is_empty() {
        return Err(refused_token("has already been used"));
    }
    let has_key = tx.state.get::<CaNode>(name).is_some();
    let is_member = tx.state.manager_named(name).is_some();
    let is_node = name.parse::<Name>().is_ok_and(|name| tx.state.node_named(&name).is_some());
    if !bound && (has_key || ((is_member || is_node) && !join.migrating)) {
        let text = format!(
            "the cluster {} {name}; choose another name, or replace that node with a token from: quorate cluster token \
             create --node {name}",
            Phrase::NodeNameTaken
        );
        return Err(Rejection::new(ErrorKind::AlreadyExists, text));
    }
    if is_member && !token.manager {
        return Err(Rejection::new(
            ErrorKind::PermissionDenied,
            format!("{name} is a manager and needs a manager token"),
        ));
    }
    let manager = token.manager;
    tx.put(CaNode {
        name: name.clone(),
        id: id.clone(),
        manager,
        joining: manager && !is_member,
        generation,
        created_ms: now,
    });
    if bound {
        tx.put(CaJoinToken { used_by: id.clone(), ..token });
        signal(tx);
    }
    Ok(receipt(name, false))
}

pub(super) fn register_manager(tx: &mut Transaction<'_>, node: &CaNode) -> Result<Receipt, Rejection> {
    authority(tx.state)?;
    delete_where::<CaNode>(tx, |old| old.id == node.id);
    tx.put(node.clone());
    signal(tx);
    Ok(Receipt::Done)
}

pub(super) fn update(tx: &mut Transaction<'_>, update: &CaNodeUpdate) -> Result<Receipt, Rejection> {
    authority(tx.state)?;
    let name = &update.name;
    let Some(mut node) = tx.state.get::<CaNode>(name).cloned() else {
        return Err(Rejection::new(
            ErrorKind::NodeNotFound,
            format!("there is no node {name} with a certificate"),
        ));
    };
    if update.expect != 0
        && tx.state.stored(CaNode::KIND, name).is_some_and(|now| now.changed.0 != update.expect)
    {
        return Err(Rejection::new(ErrorKind::Conflict, format!("node {name} has changed")));
    }
    match update.change.ok_or_else(incomplete)? {
        Change::Manager(manager) if manager == node.manager => return Ok(receipt(name, true)),
        Change::Manager(manager) => {
            node.manager = manager;
            node.joining = manager;
            signal(tx);
        }
        Change::Joining(joining) => {
            node.joining = joining;
            // Nodes learn of the new manager.
            signal(tx);
        }
        Change::Generation(generation) => node.generation = generation,
    }
    tx.put(node);
    Ok(receipt(name, false))
}

/// Revokes a node's key, if it has one. A manager must be demoted first.
pub(crate) fn forget_node(tx: &mut Transaction<'_>, name: &str) -> Result<(), Rejection> {
    if tx.state.get::<CaNode>(name).is_some_and(|node| node.manager) {
        return Err(Rejection::new(
            ErrorKind::WrongState,
            format!("node {name} is a manager; first run: quorate node demote {name}"),
        ));
    }
    if tx.delete::<CaNode>(name) {
        signal(tx);
    }
    Ok(())
}
