//! Whether a node's gateway works. Conditions, alerts, DNS records and floating addresses all follow this one rule.

use std::fmt;

use quorate_model::{Node, NodeStatus};

use super::NETWORKING_OFF;
use crate::State;

/// Why a node's gateway does not serve visitors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GatewayFault {
    /// The node is down.
    NodeDown,
    /// The node is not part of the cluster's network, for this reason.
    Absent(String),
    /// Its data plane has failed, for this reason. A network daemon that cannot start is one.
    Network(String),
    /// Its tunnels to most other nodes fail.
    CutOff,
    /// It does not listen on one of its ports.
    Port {
        /// The port.
        number: u32,
        /// Why not.
        cause: String,
    },
}

impl fmt::Display for GatewayFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NodeDown => f.write_str("the node is down"),
            Self::Absent(why) | Self::Network(why) => f.write_str(why),
            Self::CutOff => f.write_str("its tunnels to most other nodes fail"),
            Self::Port { number, cause } => write!(f, "port {number} is not open: {cause}"),
        }
    }
}

/// The gateway of one node.
#[derive(Debug, Clone)]
pub struct NodeGateway<'a> {
    /// Its node.
    pub node: &'a Node,
    /// Those of the whole node come before those of a port.
    faults: Vec<GatewayFault>,
}

impl NodeGateway<'_> {
    /// Whether it serves every route.
    #[must_use]
    pub fn works(&self) -> bool {
        self.faults.is_empty()
    }

    /// Its worst fault.
    #[must_use]
    pub fn fault(&self) -> Option<&GatewayFault> {
        self.faults.first()
    }

    /// Why it does not serve the visitors of one port. It may serve HTTPS although another program has the HTTP port.
    #[must_use]
    pub fn fault_on(&self, port: u32) -> Option<&GatewayFault> {
        self.faults.iter().find(|fault| match fault {
            GatewayFault::Port { number, .. } => *number == port,
            _ => true,
        })
    }

    /// Whether the node is drained or shutting down. It still serves, but visitors should be sent elsewhere if possible.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.node.is_leaving()
    }
}

impl State {
    /// The gateway of every node, in the order of [`State::nodes`].
    #[must_use]
    pub fn gateways(&self) -> Vec<NodeGateway<'_>> {
        let cut_off = self.failing_tunnels().cut_off_nodes();
        let closed_ports = self.closed_ports();
        let mut all = Vec::new();
        for node in self.nodes() {
            let mut faults = Vec::from_iter(self.data_plane_fault(node));
            faults.extend(cut_off.contains(&node.id).then_some(GatewayFault::CutOff));
            for port in closed_ports.of(node.id).into_iter().filter(|port| port.is_gateway) {
                faults.push(GatewayFault::Port { number: port.number, cause: port.cause.to_owned() });
            }
            all.push(NodeGateway { node, faults });
        }
        all
    }

    fn data_plane_fault(&self, node: &Node) -> Option<GatewayFault> {
        let settings = self.network_settings();
        if node.status == NodeStatus::Down {
            return Some(GatewayFault::NodeDown);
        }
        if !settings.is_enabled() {
            return Some(GatewayFault::Absent(NETWORKING_OFF.to_owned()));
        }
        let problem = self.overlay_problem(node.id).filter(|_| settings.is_overlay())?;
        let has_joined = self.network_peer(node.id).is_some_and(|peer| !peer.address.is_empty());
        Some(if has_joined { GatewayFault::Network(problem) } else { GatewayFault::Absent(problem) })
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{NodeId, Resources};
    use quorate_proto::common::NetworkSettings;

    use super::*;
    use crate::{
        Command,
        lab::Lab,
        pb::{NetworkPeer, network_operation::Action},
    };

    const TAKEN: &str = "the gateway cannot listen on [::]:80: taken";

    fn cluster(mode: &str) -> (Lab, [NodeId; 2]) {
        let mut lab = Lab::new();
        let settings = NetworkSettings { mode: mode.into(), ..Default::default() };
        lab.done(Action::Configure(settings).into()).unwrap();
        let capacity = Resources { cpu_millis: 1000, memory_bytes: 1 << 30 };
        let nodes = [1, 2].map(|number| lab.node(number, capacity).unwrap());
        (lab, nodes)
    }

    fn announce(lab: &mut Lab, node: NodeId, problem: &str, warning: &str) {
        let peer = NetworkPeer {
            node: node.0,
            address: "192.0.2.1".into(),
            problem: problem.into(),
            warnings: vec![warning.into()],
            ..Default::default()
        };
        lab.done(Action::Announce(peer).into()).unwrap();
    }

    #[test]
    fn a_gateway_needs_its_node_its_data_plane_and_its_port() {
        let (mut lab, [node, _]) = cluster("overlay");
        let fault_on = |lab: &Lab, port| lab.state.gateways()[0].fault_on(port).cloned();
        assert!(matches!(fault_on(&lab, 80), Some(GatewayFault::Absent(_))));

        announce(&mut lab, node, "", "cannot publish port 8080/tcp: taken");
        assert!(lab.state.gateways()[0].works());

        announce(&mut lab, node, "", TAKEN);
        assert_eq!(fault_on(&lab, 80), Some(GatewayFault::Port { number: 80, cause: "taken".into() }));
        assert_eq!(fault_on(&lab, 443), None);

        announce(&mut lab, node, "no daemon", TAKEN);
        assert_eq!(fault_on(&lab, 443), Some(GatewayFault::Network("no daemon".into())));

        lab.done(Command::SetNodeStatus { node, status: NodeStatus::Down, reason: String::new() }).unwrap();
        assert_eq!(fault_on(&lab, 80), Some(GatewayFault::NodeDown));
    }

    #[test]
    fn the_nodes_of_one_machine_share_a_taken_port() {
        let (mut lab, [node, _]) = cluster("bridge");
        assert!(lab.state.gateways().iter().all(NodeGateway::works));
        announce(&mut lab, node, "", TAKEN);
        assert!(!lab.state.gateways().iter().any(NodeGateway::works));
    }
}
