//! Promotion and demotion. A promoted node starts a manager, which adds itself to Raft. A demoted one leaves Raft
//! first, so that it keeps voting until the quorum no longer needs it.

use quorate_model::Invalid;
use quorate_raft::{ChangeOptions, MemberChange, MembershipError};
use quorate_state::{
    Receipt,
    ca::authority,
    pb::{CaNode, ca_node_update::Change},
};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use super::writes::{idempotency, write};
use crate::{
    api::{cluster::members::refused, common::replayed},
    core::{Core, proposer::WriteError},
    keys::ca::update_node,
    request::{invalid, name},
};

pub(super) fn is_manager(role: pb::CertificateRole) -> Result<bool, ApiError> {
    match role {
        pb::CertificateRole::Manager => Ok(true),
        pb::CertificateRole::Agent => Ok(false),
        _ => Err(invalid(Invalid::new("role", "required: manager or agent"))),
    }
}

pub(super) async fn set_node_role(
    core: &Core,
    request: pb::SetNodeRoleRequest,
) -> Result<pb::SetNodeRoleResponse, ApiError> {
    let once = idempotency("SetNodeRole", &request.request_id, &request)?;
    let node = name("name", &request.name)?;
    let manager = is_manager(request.role())?;
    let view = core.view(None).await?;
    authority(&view)?;
    let mut left = false;
    if !manager && replayed(&view, once.as_ref()).is_none() && view.get::<CaNode>(node.as_str()).is_some() {
        left = leave_raft(core, node.as_str()).await?;
        if node == core.name {
            // It no longer hears of elections, so the client must finish the request at any other manager.
            let error = core.write_failed(WriteError::NotLeader);
            return Err(match view.managers().find(|other| other.name != node) {
                Some(other) => error.with("leader", &other.name).with("leader_address", &other.api_addr),
                None => error,
            });
        }
    }
    let (view, receipt) = write(core, once, update_node(node.as_str(), Change::Manager(manager))).await?;
    let unchanged = !left && matches!(receipt, Receipt::Resource { unchanged: true, .. });
    Ok(pb::SetNodeRoleResponse { meta: Some(core.meta(&view)), unchanged })
}

/// Returns whether the node was a member.
async fn leave_raft(core: &Core, node: &str) -> Result<bool, ApiError> {
    let options = ChangeOptions { allow_even: true, dry_run: false };
    match core.node.change_managers(MemberChange::Remove, &[node.to_owned()], options).await {
        Ok(()) => Ok(true),
        Err(MembershipError::NotFound { .. }) => Ok(false),
        Err(MembershipError::LastVoter { .. }) => Err(ApiError::new(
            Reason::LastVoter,
            format!("{node} is the last manager and cannot be demoted; promote another node first"),
        )),
        Err(error) => Err(refused(core, error)),
    }
}
