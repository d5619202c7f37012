//! The ports that nodes should listen on, and do not.

use quorate_model::{NodeId, NodeStatus, recorded::ports::ClosedPort};

use crate::State;

/// The closed ports of every node.
#[derive(Debug)]
pub struct ClosedPorts<'a> {
    state: &'a State,
    /// In bridge mode the nodes share one machine. One of them serves its ports, and what that reports holds for all.
    shared: Option<Vec<ClosedPort<'a>>>,
}

impl<'a> ClosedPorts<'a> {
    /// Those of one node.
    #[must_use]
    pub fn of(&self, node: NodeId) -> Vec<ClosedPort<'a>> {
        self.shared.clone().unwrap_or_else(|| self.state.reported_closed_ports(node).collect())
    }
}

impl State {
    /// The published ports and those of the gateway that are not open.
    #[must_use]
    pub fn closed_ports(&self) -> ClosedPorts<'_> {
        let shared = self.network_settings().is_bridge().then(|| {
            let ready = self.nodes().filter(|node| node.status == NodeStatus::Ready);
            ready.flat_map(|node| self.reported_closed_ports(node.id)).collect()
        });
        ClosedPorts { state: self, shared }
    }

    fn reported_closed_ports(&self, node: NodeId) -> impl Iterator<Item = ClosedPort<'_>> {
        let warnings = self.network_peer(node).into_iter().flat_map(|peer| &peer.warnings);
        warnings.filter_map(|warning| ClosedPort::parse(warning))
    }
}
