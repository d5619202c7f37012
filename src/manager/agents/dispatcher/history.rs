//! Refuses an agent that has seen a newer state than this manager has.

use quorate_model::Name;
use quorate_wire::{agent as pb, status::Reason};

use super::Dispatcher;

impl Dispatcher {
    /// The refusal for such an agent. Assignments from an older state would stop its newer tasks.
    pub(super) async fn check_history(&self, hello: &pb::Hello) -> Option<pb::Refusal> {
        let seen = hello.position?;
        let name = Name::parse("node", &hello.node).ok()?;
        let is_own_cluster = self.core.node.identity().cluster?.to_string() == hello.cluster_id;
        if !is_own_cluster || !self.core.node.lacks(name.as_str(), seen).await {
            return None;
        }
        // The node runs its tasks, so they must not be replaced.
        let view = self.core.node.view();
        let node = view.node_named(&name).filter(|node| node.agent == hello.agent_id);
        if let (Some(leading), Some(node)) = (self.leading(), node) {
            leading.liveness.heard(node.id);
        }
        Some(pb::Refusal {
            reason: Reason::NoLeader.to_string(),
            message: format!(
                "manager {} lacks revision {} of term {}, which this agent has seen; see quorate cluster status",
                self.core.name, seen.revision, seen.term
            ),
            older_state: true,
            ..pb::Refusal::default()
        })
    }
}
