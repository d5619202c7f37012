//! Gets past the locks that this cluster's dead runs have left in a repository.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::Timestamp;
use quorate_model::{Node, NodeStatus, options::BackupOptions};
use quorate_state::State;
use quorate_wire::{
    agent::{BackupUnlock, CopyResult, backup_order::Action},
    common::timestamp,
    status::{ApiError, Reason},
};
use tokio::sync::OwnedRwLockWriteGuard;
use tracing::debug;

use crate::{leader::volumes::duty::Duty, relay::copies::Progress};

/// An agent that has lost its leader interrupts its restic. This long after its node is down, that has happened.
const EXIT_GRACE: Duration = Duration::from_secs(10);
/// How long a backup waits for a lock. It outlasts the grace.
const PATIENCE: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Has a node work on a repository. If that is locked, removes the locks of dead runs and tries again.
pub(super) async fn order(
    duty: &Duty,
    node: &str,
    repository: (&str, &BackupOptions),
    action: Action,
    progress: &Progress,
) -> Result<CopyResult, ApiError> {
    let began = duty.core().clock.monotonic();
    // Backups would queue behind retention, which the next backup repeats anyway.
    let patience = if matches!(action, Action::Save(_)) { PATIENCE } else { Duration::ZERO };
    let mut is_last = false;
    loop {
        match duty.copies.backup(node, repository, action.clone(), progress).await {
            Err(error) if error.reason == Reason::ResourceInUse && is_last => {
                return Err(ApiError { reason: Reason::TransferFailed, ..error });
            }
            Err(error) if error.reason == Reason::ResourceInUse => {}
            result => return result,
        }
        is_last = duty.core().clock.monotonic().since(began) >= patience;
        let hosts = {
            let _turn = take_turn(duty, &repository.1.target).await;
            unlock(duty, node, repository, lost_hosts(&duty.view(), duty.moment().now)).await
        };
        unlock_on(duty, &hosts, repository).await;
        if !hosts.is_empty() && !is_last {
            duty.sleep(RETRY_PAUSE).await;
        }
    }
}

/// Removing all locks twice would also remove that of a backup which has begun in between.
pub(in crate::leader::volumes) async fn take_turn(duty: &Duty, target: &str) -> OwnedRwLockWriteGuard<()> {
    duty.repository(&format!("unlock {target}")).write_owned().await
}

/// Has the nodes with these host names remove the locks of their own dead processes, which only they can tell.
pub(in crate::leader::volumes) async fn unlock_on(
    duty: &Duty,
    hosts: &[String],
    repository: (&str, &BackupOptions),
) {
    let is_asked = |node: &&Node| hosts.contains(&node.facts.hostname) && node.status == NodeStatus::Ready;
    let nodes: Vec<String> =
        duty.view().nodes().map(AsRef::as_ref).filter(is_asked).map(|node| node.name.to_string()).collect();
    for node in nodes {
        unlock(duty, &node, repository, BTreeMap::new()).await;
    }
}

/// Returns the hosts of the locks that remain.
async fn unlock(
    duty: &Duty,
    node: &str,
    repository: (&str, &BackupOptions),
    lost: BTreeMap<String, Timestamp>,
) -> Vec<String> {
    let lost_hosts = lost.into_iter().map(|(host, time)| (host, timestamp(time))).collect();
    let progress = Progress::default();
    let work = duty.copies.backup(node, repository, Action::Unlock(BackupUnlock { lost_hosts }), &progress);
    match duty.watch(&[node], &|_| true, Box::pin(work)).await {
        Ok(result) => result.lock_hosts,
        Err(error) => {
            debug!(node, error = error.message, "cannot remove the locks of dead runs");
            Vec::new()
        }
    }
}

/// The host names of the lost nodes, each with the time after which its restic cannot have run.
pub(in crate::leader::volumes) fn lost_hosts(view: &State, now: Timestamp) -> BTreeMap<String, Timestamp> {
    let ended = |node: &Node| node.status_since.saturating_add(EXIT_GRACE);
    let (lost, others): (Vec<&Node>, Vec<&Node>) = view
        .nodes()
        .map(AsRef::as_ref)
        .partition(|node: &&Node| node.status == NodeStatus::Down && ended(node) <= now);
    let is_unambiguous =
        |node: &&Node| others.iter().all(|other| other.facts.hostname != node.facts.hostname);
    lost.into_iter().filter(is_unambiguous).map(|node| (node.facts.hostname.clone(), ended(node))).collect()
}
