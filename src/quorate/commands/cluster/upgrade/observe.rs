//! Reads the version and the health of every member, with calls that every release serves.

use quorate_client::ManagerAnswer;
use quorate_wire::api::{
    GetClusterStatusResponse, ListManagersRequest, ListNodesRequest, Manager, ManagerRole, ManagerState,
    Node, NodeStatus,
};

use super::floor;
use super::plan::{Member, Role};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::pages;

/// A manager that is further behind than this many log entries has not caught up.
const MAX_LAG: u64 = 100;

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) id: String,
    pub(crate) members: Vec<Member>,
    pub(crate) nodes: Vec<Node>,
    pub(crate) responses: Vec<ManagerAnswer>,
}

impl Cluster {
    /// Fails if a member is below the version floor, so that no step is ever planned for such a cluster.
    pub(crate) async fn observe(context: &Context) -> Result<Self, Failure> {
        // This linearizable read fails without a quorum, and gives the revision that every manager should have reached.
        let listed = context.client.list_managers(ListManagersRequest::default()).await?;
        let meta = listed.meta.unwrap_or_default();
        let responses = context.client.cluster_status_each().await;
        let nodes = pages::nodes(context, ListNodesRequest::default()).await?.nodes;
        let managers = listed.managers.into_iter().map(|manager| Member {
            role: match manager.role() {
                _ if manager.leader => Role::Leader,
                ManagerRole::Learner => Role::Learner,
                _ => Role::Follower,
            },
            problem: problem(&manager, &responses, meta.applied_revision),
            name: manager.name,
            version: manager.binary_version,
        });
        let agents = nodes.iter().map(|node| Member {
            role: Role::Agent,
            problem: (node.status() != NodeStatus::Ready).then(|| "is down".to_owned()),
            name: node.name.clone(),
            version: node.agent_version.clone(),
        });
        let members: Vec<Member> = managers.chain(agents).collect();
        floor::check(&members)?;
        Ok(Self { id: meta.cluster_id, members, nodes, responses })
    }

    pub(crate) fn statuses(&self) -> impl Iterator<Item = &GetClusterStatusResponse> {
        self.responses.iter().flat_map(|one| &one.answer)
    }

    /// The cluster version.
    pub(crate) fn version(&self) -> u32 {
        self.statuses().map(|status| status.cluster_version).max().unwrap_or(0)
    }

    pub(crate) fn managers(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_manager())
    }

    pub(crate) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }
}

fn problem(manager: &Manager, responses: &[ManagerAnswer], revision: u64) -> Option<String> {
    let own =
        |status: &&GetClusterStatusResponse| status.meta.iter().any(|meta| meta.manager == manager.name);
    let Some(GetClusterStatusResponse { meta: Some(meta), raft: Some(raft), divergences, .. }) =
        responses.iter().filter_map(|one| one.answer.as_ref().ok()).find(own)
    else {
        return Some(format!("does not respond at {}", manager.api_address));
    };
    let lag = revision.saturating_sub(meta.applied_revision);
    if meta.leader.is_empty() || !matches!(raft.state(), ManagerState::Leader | ManagerState::Follower) {
        Some("is not following the leader".to_owned())
    } else if !divergences.is_empty() {
        Some("reports diverged states (see quorate raft verify)".to_owned())
    } else {
        (lag > MAX_LAG).then(|| format!("is {lag} log entries behind"))
    }
}
