//! `SyncDisks`: records what a node reports about its synchronous disks, and waits for its next orders.

use std::time::Duration;

use quorate_model::Name;
use quorate_state::{
    Actor, State,
    pb::{DiskPair, DiskReport, NodeStorage, volume_operation::Action},
    volume::disks::{orders, reports},
};
use quorate_wire::{
    agent::{SyncDisksRequest, SyncDisksResponse},
    status::ApiError,
};

use crate::core::Core;

/// How long a call waits for new orders.
const POLL: Duration = Duration::from_secs(30);
/// The minimum time between two checks of a waiting call, so that a busy log does not wake every call per entry.
const RECHECK: Duration = Duration::from_millis(25);

/// `view` is current, and shows that the caller is the agent of `node`.
pub(super) async fn sync(
    core: &Core,
    view: State,
    node: Name,
    request: SyncDisksRequest,
) -> Result<SyncDisksResponse, ApiError> {
    let SyncDisksRequest { obstacle, disks, deleted, known_hash, .. } = request;
    let name = node.to_string();
    let report = DiskReport { node: name.clone(), obstacle, disks, deleted };
    let change = |view: &State| reports::changes(view, report.clone());
    if let Some(change) = change(&view) {
        Box::pin(core.submit_operation(Actor::Agent(node), None, Action::ReportDisks(change).into())).await?;
    } else {
        let has_news =
            |view: &State| orders::of_node(view, &name).orders_hash != known_hash || change(view).is_some();
        let _unchanged = tokio::time::timeout(POLL, until(core, view, &name, has_news)).await;
    }
    Ok(orders::of_node(&core.node.view(), &name))
}

async fn until(core: &Core, mut view: State, node: &str, has_news: impl Fn(&State) -> bool) {
    let mut applied = core.node.applied();
    let mut may_differ = true;
    while !(may_differ && has_news(&view)) {
        core.clock.sleep(RECHECK).await;
        if applied.changed().await.is_err() {
            return;
        }
        let before = std::mem::replace(&mut view, core.node.view());
        // Orders also depend on transfers, nodes and addresses, but most clusters have no disk at all.
        may_differ = view.count::<DiskPair>() + before.count::<DiskPair>() > 0
            || view.settings().version != before.settings().version
            || view.get::<NodeStorage>(node) != before.get::<NodeStorage>(node);
    }
}
