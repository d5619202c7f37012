//! Records what nodes report about their synchronous disks.
//!
//! A claim counts only in the session in which it was made, and a promotion ends that session too. So of a primary that
//! wants to write alone and the promotion of its standby, exactly one succeeds.

use quorate_model::volume::MAX_SIZE;
use quorate_proto::{
    agent::{DiskClaim, DiskFault, DiskStatus},
    common::SyncState,
};

use super::{evidence, of_disk, orders, reinstate, settling::make_stale};
use crate::{
    State,
    apply::Transaction,
    feature::Feature,
    pb::{DiskPair, DiskReport, NodeStorage},
    volume::{storage_of, transfers::clip},
};

/// DRBD takes no longer one.
const MAX_SECRET: usize = 63;

/// The part of a report that would change the state, if any.
#[must_use]
pub fn changes(state: &State, mut report: DiskReport) -> Option<DiskReport> {
    // Placement takes a node with this record for one whose storage is known.
    let storage = state.get::<NodeStorage>(&report.node)?;
    report.obstacle = clip(&report.obstacle);
    report.disks.retain(|status| {
        needs_former_standby(state, &report.node, status).is_some()
            || updated(state, &report.node, status).is_some()
    });
    report.deleted.retain(|id| storage.deleting_disks.contains(id));
    let has_new_obstacle = storage.disk_obstacle.as_ref() != Some(&report.obstacle);
    (has_new_obstacle || !report.disks.is_empty() || !report.deleted.is_empty()).then_some(report)
}

pub(in crate::volume) fn apply(tx: &mut Transaction<'_>, report: &DiskReport) {
    for status in &report.disks {
        if let Some((pair, former)) = needs_former_standby(tx.state, &report.node, status) {
            reinstate(tx, pair, &former);
        } else if let Some(mut pair) = updated(tx.state, &report.node, status) {
            evidence::announce(tx, &pair, status);
            evidence::follow_rate(tx.state, &mut pair);
            tx.put(pair);
        }
    }
    let mut storage = storage_of(tx.state, &report.node);
    storage.disk_obstacle = Some(clip(&report.obstacle));
    storage.deleting_disks.retain(|id| !report.deleted.contains(id));
    if tx.state.get(&report.node) != Some(&storage) {
        tx.put(storage);
    }
}

/// The pair of a primary that has failed while its standby was being replaced, and the parked disk that was that standby.
fn needs_former_standby(state: &State, node: &str, status: &DiskStatus) -> Option<(DiskPair, DiskPair)> {
    let pair = of_disk(state, &status.namespace, &status.id).filter(|pair| pair.session == status.session)?;
    let is_from_primary = pair.primary().id == status.id && pair.primary().node == node;
    if status.claim() != DiskClaim::Outdated || !is_from_primary {
        return None;
    }
    // Even one that is recorded as incomplete: it may have caught up just before the failure, unrecorded.
    let former = pair.last_linked_standby()?;
    let is_replaced = pair.standby.as_ref().is_some_and(|standby| standby.id != former);
    let parked = of_disk(state, &pair.namespace, former).filter(|parked| orders::is_parked(state, parked))?;
    is_replaced.then(|| (pair.clone(), parked.clone()))
}

/// The pair after a status, if that changes it.
fn updated(state: &State, node: &str, status: &DiskStatus) -> Option<DiskPair> {
    let old = of_disk(state, &status.namespace, &status.id).filter(|pair| pair.session == status.session)?;
    let mut pair = old.clone();
    let mut disks = pair.primary.iter_mut().chain(&mut pair.standby);
    let disk = disks.find(|disk| disk.id == status.id && disk.node == node)?;
    let keeps_evidence = state.has(Feature::DiskEvidence);
    // It was overtaken by a later report, or comes from a machine that was resumed from an image and does not know yet.
    let is_from_the_past = status.stamp.is_some_and(|stamp| stamp.number < disk.stamp_number());
    if keeps_evidence && is_from_the_past && status.fault() == DiskFault::Unspecified {
        return None;
    }
    disk.is_mounted = status.is_mounted;
    disk.is_connected = status.is_connected;
    disk.error = clip(&status.error);
    if status.is_connected {
        // The primary no longer counts its changes from the origin.
        pair.origin = 0;
    }
    if status.id == pair.primary().id {
        if status.is_connected != old.primary().is_connected {
            pair.link_changed_ms = state.now().as_millis();
        }
        if keeps_evidence {
            evidence::follow_primary(state, &mut pair, status);
        }
        follow_primary(state, &mut pair, status);
    } else if keeps_evidence {
        evidence::follow_standby(state, &mut pair, status);
    }
    (pair != *old).then_some(pair)
}

fn follow_primary(state: &State, pair: &mut DiskPair, status: &DiskStatus) {
    pair.is_new &= !status.is_mounted;
    pair.is_released = status.is_released && orders::must_release(state, pair);
    // A smaller standby could not connect.
    pair.size_bytes = pair.size_bytes.max(status.size_bytes.min(MAX_SIZE));
    if status.wanted_bytes > pair.size_bytes && orders::may_grow(state, pair) {
        pair.size_bytes = status.wanted_bytes.min(MAX_SIZE).max(pair.size_bytes);
    }
    let is_usable_secret =
        status.secret.len() <= MAX_SECRET && status.secret.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if pair.standby.is_some()
        && pair.secret.is_empty()
        && is_usable_secret
        && evidence::may_seed(pair, status)
    {
        pair.secret.clone_from(&status.secret);
        evidence::take_seed(state, pair, status);
    }
    match status.claim() {
        DiskClaim::Alone => make_stale(state, pair),
        DiskClaim::InSync if !pair.is_in_sync() && evidence::is_standby_trusted(state, pair) => {
            pair.set_state(SyncState::InSync);
            pair.synced_ms = state.now().as_millis().max(1);
            pair.percent = 100;
        }
        DiskClaim::InSync | DiskClaim::Outdated | DiskClaim::Unable | DiskClaim::Unspecified => {}
    }
    if !pair.is_in_sync() {
        follow_progress(pair, status.percent);
    }
}

fn follow_progress(pair: &mut DiskPair, percent: Option<u32>) {
    pair.set_state(if percent.is_some() { SyncState::Syncing } else { SyncState::Stale });
    pair.percent = percent.unwrap_or(0).min(99);
    let keeps_older = pair.standby.as_ref().is_some_and(|standby| standby.has_older);
    if percent.is_some() && !keeps_older {
        pair.synced_ms = 0;
    }
}
