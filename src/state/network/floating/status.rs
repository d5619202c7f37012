//! What the nodes' reports say about each floating address.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Node, NodeId, NodeStatus};
use quorate_proto::{
    api::FloatingAddressStatus,
    common::{FloatingAddress, FloatingReport},
    floating::Reachability,
};

use crate::{Resource as _, State, network::peers::node_key, pb::NetworkPeer};

/// The longest that a drain waits for the node's addresses to move.
const HANDOVER_LIMIT: Duration = Duration::from_secs(20);
/// How many nodes' problems are listed for one address.
const MAX_WARNINGS: usize = 8;

impl State {
    /// Who holds each floating address, and what is wrong with it.
    #[must_use]
    pub fn floating_statuses(&self) -> Vec<FloatingAddressStatus> {
        self.floating_addresses().map(|floating| self.floating_status(floating)).collect()
    }

    /// Until when the node's drain stays incomplete, if it has an address that another node is about to take.
    #[must_use]
    pub fn address_handover_deadline(&self, node: &Node) -> Option<Timestamp> {
        let drain = node.drain.as_ref().filter(|_| node.status == NodeStatus::Ready)?;
        let is_moving = |own: &FloatingReport| {
            let reports = self.live_reports(&own.address);
            let has_successor = reports.iter().any(|(other, report)| can_succeed(other, report));
            // Between the two nodes' reports, and while the successor's hook runs, nobody holds it.
            let has_arrived = !own.holds && reports.iter().any(|(_, report)| report.holds);
            has_successor && !has_arrived
        };
        let limit = drain.started_at.saturating_add(HANDOVER_LIMIT);
        let deadline = drain.deadline.map_or(limit, |deadline| deadline.min(limit));
        self.network_peer(node.id)?.floating.iter().any(is_moving).then_some(deadline)
    }

    fn reports_of(&self, address: &str, status: NodeStatus) -> Vec<(&Node, &FloatingReport)> {
        let reports = self.list::<NetworkPeer>("").filter_map(|peer| {
            let report = peer.floating.iter().find(|report| report.address == address)?;
            Some((&**self.node(NodeId(peer.node))?, report))
        });
        reports.filter(|(node, _)| node.status == status).collect()
    }

    fn live_reports(&self, address: &str) -> Vec<(&Node, &FloatingReport)> {
        self.reports_of(address, NodeStatus::Ready)
    }

    /// A node that is down may have lost only its agent. It still holds the address while a ready standby leaves that alone.
    fn lost_holder(&self, address: &str) -> Option<(&Node, &FloatingReport)> {
        self.latest_holder(&self.reports_of(address, NodeStatus::Down))
    }

    fn floating_status(&self, floating: &FloatingAddress) -> FloatingAddressStatus {
        let mut status = FloatingAddressStatus {
            address: floating.address.clone(),
            provider: floating.provider,
            no_api: floating.no_api,
            router_id: floating.router_id,
            ..FloatingAddressStatus::default()
        };
        let reports = self.live_reports(&floating.address);
        let holder = self.latest_holder(&reports);
        for (node, report) in reports.iter().filter(|(_, report)| !report.holds) {
            if report.ready {
                status.standbys.push(node.name.to_string());
            } else if can_succeed(node, report) {
                status.starting.push(node.name.to_string());
            } else if !report.problem.is_empty() && status.warnings.len() < MAX_WARNINGS {
                status.warnings.push(format!("node {}: {}", node.name, report.problem));
            }
        }
        let holder =
            holder.or_else(|| self.lost_holder(&floating.address).filter(|_| !status.standbys.is_empty()));
        status.holder = holder.map(|(node, _)| node.name.to_string()).unwrap_or_default();
        let checks = reports.iter().map(|(node, report)| (node.name.as_str(), *report));
        let reach = holder.map(|(_, report)| Reachability::of(report, checks)).unwrap_or_default();
        status.problem = match (holder, status.warnings.first()) {
            (Some((node, report)), _) if report.problem.is_empty() => {
                let problem = reach.problem(floating);
                problem
                    .map(|problem| format!("node {} holds it, but {problem}", node.name))
                    .unwrap_or_default()
            }
            (Some((node, report)), _) => format!("node {} holds it, but {}", node.name, report.problem),
            (None, Some(cause)) => format!("no node holds it; {cause}"),
            (None, None) if !reports.is_empty() => "no node holds it yet".to_owned(),
            (None, None) if floating.provider => {
                "no node holds it: no ready node has network.address_hook".to_owned()
            }
            (None, None) => "no node holds it: no ready node is on its subnet".to_owned(),
        };
        status.warnings.extend(reach.warning(floating));
        status.reached_by = reach.reached_by;
        status
    }

    /// A machine that has lost power cannot withdraw its report, so the later one counts.
    fn latest_holder<'r>(
        &self,
        reports: &[(&'r Node, &'r FloatingReport)],
    ) -> Option<(&'r Node, &'r FloatingReport)> {
        let reported_at = |node: &Node| {
            let key = node_key(node.id.0);
            self.stored(NetworkPeer::KIND, &key).map(|stored| stored.changed)
        };
        reports.iter().copied().filter(|(_, report)| report.holds).max_by_key(|(node, _)| reported_at(node))
    }
}

fn can_succeed(node: &Node, report: &FloatingReport) -> bool {
    !node.is_leaving() && !report.source.is_empty() && report.problem.is_empty()
}
