//! The public forms of the CA's records.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_pki::Certificate;
use quorate_raft::Advertised;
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

use crate::core::Core;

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

/// The managers' addresses. This one's come from itself: for a moment after a restore or a change of address, its record
/// has earlier ones.
pub(crate) fn managers(core: &Core, view: &State) -> Vec<ManagerAddresses> {
    let addresses = view.managers().map(|manager| {
        let name = manager.name.to_string();
        if manager.name == core.name {
            let Advertised { api_addr, agent_addr, .. } = core.node.advertised();
            return ManagerAddresses {
                name,
                api: api_addr,
                agents: agent_addr,
                raft: core.node.identity().addr,
            };
        }
        ManagerAddresses {
            name,
            api: manager.api_addr.clone(),
            agents: manager.agent_addr.clone(),
            raft: manager.raft_addr.clone(),
        }
    });
    addresses.collect()
}

/// Where a machine can join, this manager first. One that has yet to rejoin a restored cluster has no address.
pub(crate) fn join_addresses(core: &Core, view: &State) -> Vec<String> {
    let mut managers = managers(core, view);
    managers.sort_by_key(|manager| manager.name != core.name.as_str());
    managers.into_iter().map(|manager| manager.agents).filter(|address| !address.is_empty()).collect()
}

pub(crate) fn enrollment(core: &Core, view: &State, certificate: String) -> Enrollment {
    Enrollment {
        certificate,
        roots: roots(view),
        managers: managers(core, view),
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

#[cfg(test)]
mod tests {
    use quorate_base::TaskGroup;
    use quorate_model::{ClusterVersion, Manager, RaftId, Revision};
    use quorate_state::{Actor, Command};

    use super::*;
    use crate::core::fixtures::{AGENT_ADDRESS, alone};

    #[tokio::test]
    async fn a_restored_manager_names_its_present_address_before_its_record_has_it() {
        let group = TaskGroup::new("test", |_| {});
        let core = alone(&group).await;
        for (id, name, agent_addr) in [(1, "a1", "10.0.0.9:7421"), (2, "m1", "127.0.0.1:7421"), (3, "m2", "")]
        {
            let manager = Manager {
                id: RaftId(id),
                name: name.parse().unwrap(),
                api_addr: String::new(),
                agent_addr: agent_addr.to_owned(),
                raft_addr: "10.0.0.9:7422".to_owned(),
                binary_version: String::new(),
                can_follow: ClusterVersion::NEWEST,
                voter: false,
                gave_up: None,
                changed: Revision(0),
            };
            let actor = Actor::Manager(core.name.clone());
            core.proposer.submit(actor, None, Command::UpsertManager { manager }, 0).await.unwrap();
        }
        let view = core.node.view();

        assert_eq!(join_addresses(&core, &view), [AGENT_ADDRESS, "10.0.0.9:7421"]);
        let listed = enrollment(&core, &view, String::new()).managers;
        let own = listed.iter().find(|manager| manager.name == "m1").unwrap();
        assert_eq!(own.agents, AGENT_ADDRESS);
        assert_eq!(own.raft, core.node.identity().addr);
    }
}
