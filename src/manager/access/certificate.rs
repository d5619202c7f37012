//! Maps a connection's key to a node or user. The replicated state decides the role, not the certificate.

use quorate_base::Timestamp;
use quorate_pki::{Certificate, Connection, Identity, Role};
use quorate_state::{
    State,
    pb::{CaNode, CaUser},
};
use quorate_wire::status::{ApiError, Reason};

use crate::request::RETRY_AFTER;

/// The holder of a registered key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    /// Its name.
    pub(crate) name: String,
    /// Its current role.
    pub(crate) role: Role,
    /// A hash of its key.
    pub(crate) id: String,
    /// A user's policies.
    pub(crate) policies: Vec<String>,
}

/// The client of an API connection, or `None` if it has no certificate.
///
/// # Errors
/// [`Reason::Unauthenticated`], or a retryable error if `state` is too old to know the key.
pub(crate) fn authenticate(
    state: &State,
    connection: &Connection,
    now: Timestamp,
) -> Result<Option<Peer>, ApiError> {
    let Some(certificate) = connection.certificate() else { return Ok(None) };
    let peer = holder(state, certificate, now)?;
    // An agent's certificate grants nothing on the API port.
    if peer.role != Role::Agent {
        connection.mark_authenticated();
    }
    Ok(Some(peer))
}

pub(crate) fn holder(state: &State, certificate: &Certificate, now: Timestamp) -> Result<Peer, ApiError> {
    let foreign = || refused("the client certificate is not registered in this cluster");
    let Identity { name, role, id } = certificate.identity.clone().ok_or_else(foreign)?;
    if role == Role::User {
        let now = state.credential_time(now);
        match state.get::<CaUser>(&id) {
            Some(user) if now.as_millis() < user.expires_ms => {
                return Ok(Peer { name: user.name.clone(), role, id, policies: user.policies.clone() });
            }
            None if now < certificate.not_after => {}
            _ => return Err(refused("the client certificate has expired")),
        }
    } else if let Some(node) = state.get::<CaNode>(&name).filter(|node| node.id == id) {
        return Ok(Peer { name, role: node_role(node.manager), id, policies: Vec::new() });
    }
    let authority = state.authority().ok_or_else(not_ready)?;
    Err(match role {
        _ if !certificate.names_issuer(&authority.root) => foreign(),
        _ if is_ahead(state, certificate) => not_ready(),
        // A restored manager is about to register its key.
        Role::Manager if certificate.revision.is_none() => not_ready(),
        Role::User => refused("the client certificate has been revoked"),
        Role::Manager | Role::Agent => {
            refused(&format!("node {name} was removed or replaced; it must join the cluster again"))
        }
    })
}

/// Whether the certificate claims to be from a later state than this.
pub(crate) fn is_ahead(state: &State, certificate: &Certificate) -> bool {
    state.authority().is_none() || certificate.revision.is_some_and(|issued| issued > state.applied().index.0)
}

/// Checks that an agent's request concerns its own node. `who` is absent in plain text.
///
/// # Errors
/// [`Reason::PermissionDenied`].
pub(crate) fn speaks_for(who: Option<&Identity>, node: &str) -> Result<(), ApiError> {
    match who {
        Some(who) if who.name != node => Err(ApiError::new(
            Reason::PermissionDenied,
            format!("the certificate of node {} is not valid for another node", who.name),
        )),
        _ => Ok(()),
    }
}

pub(crate) fn refused(why: &str) -> ApiError {
    ApiError::new(Reason::Unauthenticated, why)
}

pub(crate) fn not_ready() -> ApiError {
    ApiError::new(Reason::NoLeader, "this manager has not caught up with the certificate authority yet")
        .after(RETRY_AFTER)
}

pub(crate) fn node_role(manager: bool) -> Role {
    if manager { Role::Manager } else { Role::Agent }
}
