//! Whether the nodes reach each floating address, according to this node's map.

use quorate_proto::common::FloatingAddress;
use quorate_proto::floating::{Reachability, UNCHECKED};

use super::Check;
use crate::Desired;

pub(crate) fn checks(desired: &Desired) -> Vec<Check> {
    desired.map.head.floating_addresses.iter().map(|floating| check(desired, floating)).collect()
}

fn check(desired: &Desired, floating: &FloatingAddress) -> Check {
    let name = format!("floating address {}", floating.address);
    let live = desired.map.peers.values().filter(|peer| !peer.down);
    let reports = Vec::from_iter(live.filter_map(|peer| {
        let report = peer.floating.iter().find(|report| report.address == floating.address)?;
        Some((peer.name.as_str(), report))
    }));
    let Some((holder, report)) = reports.iter().find(|(_, report)| report.holds) else {
        return Check::new(&name, Err("no node holds it: see quorate gateway address ls".to_owned()))
            .optional();
    };
    let reach = Reachability::of(report, reports.iter().copied());
    if let Some(problem) = reach.problem(floating) {
        return Check::new(&name, Err(problem));
    }
    let found = match (reach.warning(floating), reach.reached_by.first()) {
        (Some(warning), _) => Err(warning),
        (None, Some(node)) => Ok(format!("node {node} reaches it on node {holder}")),
        (None, None) => Err(UNCHECKED.to_owned()),
    };
    Check::new(&name, found).optional()
}
