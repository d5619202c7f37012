//! What the nodes report about their synchronous disks if all goes well. Forecasts use it in place of the agents.

use std::collections::BTreeSet;

use quorate_model::disk::{DiskClaim, DiskOrder, DiskRole, SyncState};
use quorate_state::{
    State,
    pb::{DiskPair, DiskReport, NodeStorage, volume_operation::Action},
    volume::{self, disks},
};
use quorate_wire::agent::{DiskComparison, DiskStatus};

/// The reports that change something. A pair with an error stays as it is.
#[must_use]
pub fn reports(view: &State) -> Vec<Action> {
    of_pairs(view, &|_| true)
}

/// Those about the pairs that have a disk on one of the `lost` nodes, which are down.
pub(crate) fn after_loss(view: &State, lost: &BTreeSet<&str>) -> Vec<Action> {
    of_pairs(view, &|pair| pair.disks().any(|disk| lost.contains(disk.node.as_str())))
}

fn of_pairs(view: &State, includes: &dyn Fn(&DiskPair) -> bool) -> Vec<Action> {
    let is_reported = |pair: &&DiskPair| includes(pair) && pair.disks().all(|disk| disk.error.is_empty());
    let status_of = |order: &DiskOrder| {
        let pair = disks::of_disk(view, &order.namespace, &order.id).filter(is_reported)?;
        Some(status(view, pair, order))
    };
    let all = view.list::<DiskPair>("").filter(is_reported).flat_map(DiskPair::disks);
    let nodes: BTreeSet<&str> =
        all.map(|disk| disk.node.as_str()).filter(|node| volume::is_ready(view, node)).collect();
    let report = |node: &str| {
        let orders = disks::orders::of_node(view, node);
        let report = DiskReport {
            node: node.to_owned(),
            obstacle: view.get::<NodeStorage>(node)?.disk_obstacle.clone()?,
            disks: orders.keep.iter().filter_map(status_of).collect(),
            deleted: orders.delete,
        };
        disks::reports::changes(view, report).map(Action::ReportDisks)
    };
    nodes.into_iter().filter_map(report).collect()
}

fn status(view: &State, pair: &DiskPair, order: &DiskOrder) -> DiskStatus {
    let is_primary = order.role() == DiskRole::Primary;
    let is_connected = order.has_peer && pair.disks().all(|disk| volume::is_ready(view, &disk.node));
    let is_mounted = is_primary && !order.release;
    let claim = match (is_mounted, is_connected, order.state()) {
        (true, true, _) => DiskClaim::InSync,
        (true, false, SyncState::InSync) => DiskClaim::Alone,
        _ => DiskClaim::Unspecified,
    };
    DiskStatus {
        id: order.id.clone(),
        namespace: order.namespace.clone(),
        session: order.session,
        claim: claim.into(),
        is_mounted,
        is_connected,
        is_released: order.release,
        comparison: (is_connected && order.is_doubted)
            .then_some(DiskComparison { number: order.comparison, differing_bytes: 0 }),
        ..DiskStatus::default()
    }
}
