//! What a drain does with the volumes of its node.

use quorate_base::Timestamp;
use quorate_model::{NodeId, quantity::memory};
use quorate_orchestrator::{
    DrainStep, DrainTask,
    volumes::drain::{self, Progress},
};
use quorate_state::{
    State,
    volume::{VolumeTransfer, VolumeTransferKind, transfers::noun},
};
use quorate_wire::api as pb;

const MAX_DETAIL_BYTES: usize = 600;

/// The volumes that have yet to leave a node. Corrects the entries of the tasks that go with them.
pub(super) fn plan(
    view: &State,
    node: NodeId,
    move_volumes: bool,
    now: Timestamp,
    tasks: &mut [DrainTask],
) -> Vec<pb::DrainVolume> {
    let Some(node) = view.node(node) else { return Vec::new() };
    let mut volumes = Vec::new();
    for (group, progress) in drain::report(view, node, move_volumes, now) {
        let blocked = matches!(progress, Progress::Blocked(_));
        let mut detail = match progress {
            Progress::Busy(transfer) => busy(transfer),
            Progress::Ready(start) => format!("moves to {}", start.node),
            Progress::Blocked(why) => why,
        };
        pb::shorten(&mut detail, MAX_DETAIL_BYTES);
        let mounting = group.placed_tasks(view);
        let is_pinned = |entry: &&mut DrainTask| {
            matches!(entry.step, DrainStep::Blocked | DrainStep::Dispensable)
                && mounting.iter().any(|task| task.id == entry.task)
        };
        for entry in tasks.iter_mut().filter(is_pinned) {
            entry.step = if blocked { DrainStep::Blocked } else { DrainStep::Waiting };
            entry.reason = if blocked { detail.clone() } else { "it moves with its volumes".to_owned() };
        }
        volumes.extend(group.volumes.iter().map(|record| pb::DrainVolume {
            namespace: record.spec().namespace.clone(),
            name: record.spec().name.clone(),
            blocked,
            detail: detail.clone(),
        }));
    }
    volumes
}

fn busy(transfer: &VolumeTransfer) -> String {
    if transfer.kind() != VolumeTransferKind::Move {
        return format!("waiting for its {} to end", noun(transfer.kind()));
    }
    let activity = if transfer.message.is_empty() { "starting" } else { &transfer.message };
    let whole_mebibytes = transfer.copied_bytes >> 20 << 20;
    let amount = if whole_mebibytes == 0 { String::new() } else { format!(", {}", memory(whole_mebibytes)) };
    format!("moving to {}: {activity}{amount}", transfer.node)
}
