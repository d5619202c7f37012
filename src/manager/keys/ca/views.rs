//! The public forms of the CA's records.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_pki::Certificate;
use quorate_state::{
    State,
    pb::{CaJoinToken, CaNode, CaUser},
};
use quorate_wire::{
    api::{CertificateAuthority, CertificateHolder, CertificateRole, JoinToken},
    ca::{Enrollment, ManagerAddresses},
    common::{duration, timestamp},
    status::ApiError,
};

/// The trusted roots, the current one first.
pub(crate) fn roots(view: &State) -> String {
    view.authority().map(|ca| format!("{}{}", ca.root, ca.previous_root)).unwrap_or_default()
}

pub(crate) fn authority(view: &State) -> Result<CertificateAuthority, ApiError> {
    let ca = quorate_state::ca::authority(view)?;
    let root = Certificate::from_pem(&ca.root).map_err(super::internal)?;
    let pending = view.list::<CaNode>("").filter(|node| node.generation != ca.generation);
    Ok(CertificateAuthority {
        roots: roots(view),
        fingerprint: root.fingerprint(),
        expire_time: Some(timestamp(root.not_after)),
        certificate_lifetime: Some(duration(Duration::from_millis(ca.lifetime_ms))),
        rotating: !ca.previous_root.is_empty(),
        nodes: u32::try_from(view.count::<CaNode>()).unwrap_or(u32::MAX),
        pending_nodes: pending.map(|node| node.name.clone()).collect(),
    })
}

pub(crate) fn enrollment(view: &State, certificate: String) -> Enrollment {
    let managers = view.managers().map(|manager| ManagerAddresses {
        name: manager.name.to_string(),
        api: manager.api_addr.clone(),
        agents: manager.agent_addr.clone(),
        raft: manager.raft_addr.clone(),
    });
    Enrollment {
        certificate,
        roots: roots(view),
        managers: managers.collect(),
        revision: view.applied().index.0,
    }
}

pub(crate) fn node(node: &CaNode) -> CertificateHolder {
    CertificateHolder {
        id: node.id.clone(),
        name: node.name.clone(),
        role: role(node.manager).into(),
        create_time: Some(timestamp(Timestamp::from_millis(node.created_ms))),
        ..CertificateHolder::default()
    }
}

pub(crate) fn user(user: &CaUser) -> CertificateHolder {
    CertificateHolder {
        id: user.id.clone(),
        name: user.name.clone(),
        role: CertificateRole::User.into(),
        policies: user.policies.clone(),
        create_time: Some(timestamp(Timestamp::from_millis(user.created_ms))),
        expire_time: Some(timestamp(Timestamp::from_millis(user.expires_ms))),
    }
}

pub(crate) fn token(token: &CaJoinToken) -> JoinToken {
    JoinToken {
        id: token.id.clone(),
        role: role(token.manager).into(),
        node: token.node.clone(),
        create_time: Some(timestamp(Timestamp::from_millis(token.created_ms))),
        expire_time: Some(timestamp(Timestamp::from_millis(token.expires_ms))),
        created_by: token.created_by.clone(),
    }
}

fn role(manager: bool) -> CertificateRole {
    if manager { CertificateRole::Manager } else { CertificateRole::Agent }
}
