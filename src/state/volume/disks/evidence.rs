//! Decides which disk of a pair is good, from what the nodes have found in the files below DRBD.
//!
//! - A standby that is damaged is *renewed*: it loses its secret, and is built anew from a seed that the primary proposes.
//! - A primary that goes on without a standby that was in sync is *on trial* until it is mounted. No task uses it meanwhile, so
//!   that standby still has every acknowledged write, and is in sync again if the trial fails.
//! - After a disk was not stopped cleanly, the pair is *doubted* until the two have been compared.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::volume::MAX_SIZE;
use quorate_proto::{
    agent::{DiskClaim, DiskFault, DiskSeed, DiskStatus},
    common::SyncState,
};

use super::{of_disk, orders, settling::make_stale};
use crate::{
    State,
    apply::Transaction,
    feature::{AgentFeatures as _, Feature},
    notification::{self, AlertKind},
    pb::{DiskPair, PairedDisk},
    volume::{self, groups::Group, policies},
};

/// How long a primary tries to repair itself before a standby that could not serve either gets another turn.
const TURN: Duration = Duration::from_secs(300);
/// A seed with more is taken for the whole disk.
const MAX_SEED_BOUNDS: usize = 1024;

/// Whether a node stamps its disks, and follows seeds and trials.
pub(super) fn is_kept_on(state: &State, node: &str) -> bool {
    let is_current = volume::node(state, node).is_some_and(|node| node.facts.has(Feature::DiskEvidence));
    state.has(Feature::DiskEvidence) && is_current
}

pub(super) fn can_compare(state: &State, pair: &DiskPair) -> bool {
    pair.disks().all(|disk| is_kept_on(state, &disk.node))
}

/// Whether the primary's word is enough to put the standby in sync.
pub(super) fn is_standby_trusted(state: &State, pair: &DiskPair) -> bool {
    // A disk that has failed cannot be compared. Its tasks already run on the standby's data.
    let has_failed =
        orders::on_primary(state, pair).flat_map(|record| record.nodes.values()).any(|one| one.disk_failed);
    let awaits_comparison = pair.is_doubted && can_compare(state, pair) && !has_failed;
    pair.standby.as_ref().is_some_and(|standby| !standby.fault().is_damage()) && !awaits_comparison
}

/// Records a later stamp. Returns whether it tells of an unclean stop that was not known.
fn record_stamp(disk: &mut PairedDisk, status: &DiskStatus) -> bool {
    let Some(stamp) = status.stamp.filter(|stamp| stamp.number > disk.stamp_number()) else { return false };
    let is_doubted = stamp.doubted > disk.stamp_number();
    disk.stamp = Some(stamp);
    is_doubted
}

fn doubt(pair: &mut DiskPair) {
    pair.is_doubted = pair.standby.is_some();
    pair.comparison += 1;
}

fn end_comparison(state: &State, pair: &mut DiskPair) {
    pair.is_doubted = false;
    pair.compared_ms = state.now().as_millis();
    pair.comparison += 1;
}

/// Comes before the primary's claim is followed.
pub(super) fn follow_primary(state: &State, pair: &mut DiskPair, status: &DiskStatus) {
    let Some(primary) = &mut pair.primary else { return };
    primary.set_fault(status.fault());
    primary.promised_bytes = status.promised_bytes;
    if record_stamp(primary, status) {
        doubt(pair);
    }
    if status.comparison.is_some_and(|done| done.number == pair.comparison) {
        end_comparison(state, pair);
    }
    match status.claim() {
        DiskClaim::Unable => fail_trial(state, pair),
        DiskClaim::Outdated if pair.is_on_trial => {
            // It needs the standby's data, which must therefore not be overwritten.
            pair.is_on_trial = false;
            pair.awaits_seed &= pair.standby.as_ref().is_some_and(|standby| standby.fault().is_damage());
        }
        DiskClaim::Alone if pair.is_in_sync() && !status.is_mounted => {
            pair.is_on_trial = is_kept_on(state, &pair.primary().node);
        }
        _ if status.is_mounted && !pair.is_in_sync() => pair.is_on_trial = false,
        _ => {}
    }
}

/// Puts the standby back in sync, so that it can be promoted.
fn fail_trial(state: &State, pair: &mut DiskPair) {
    let Some(fault) = pair.standby.as_ref().map(PairedDisk::fault) else { return };
    let has_had_turn = state.now().since(Timestamp::from_millis(pair.role_changed_ms)) >= TURN;
    let is_hopeless = pair.primary().fault().is_damage();
    let may_serve = fault == DiskFault::Unspecified || (!fault.is_damage() && (has_had_turn || is_hopeless));
    if pair.is_on_trial && !pair.is_in_sync() && may_serve {
        pair.set_state(SyncState::InSync);
        pair.session += 1;
        pair.synced_ms = state.now().as_millis().max(1);
        pair.percent = 100;
    }
}

pub(super) fn follow_standby(state: &State, pair: &mut DiskPair, status: &DiskStatus) {
    record_standby(state, pair, status);
    // A primary that is down cannot say that its trial has failed.
    if !volume::is_ready(state, &pair.primary().node) {
        fail_trial(state, pair);
    }
}

fn record_standby(state: &State, pair: &mut DiskPair, status: &DiskStatus) {
    let built_from = status.stamp.map(|stamp| stamp.seed);
    if pair.seed.take_if(|seed| Some(seed.id) == built_from).is_some() {
        // A late report about its former files must not count against the new ones.
        pair.session += 1;
    }
    let is_being_renewed = pair.awaits_seed || pair.seed.is_some();
    let Some(standby) = &mut pair.standby else { return };
    standby.capacity_bytes = status.capacity_bytes;
    standby.has_older = status.has_older;
    if is_being_renewed {
        // An agent that restarts forgets the fault.
        if !standby.fault().is_damage() {
            standby.set_fault(status.fault());
        }
        return;
    }
    standby.set_fault(status.fault());
    standby.parent = status.parent;
    if std::mem::replace(&mut standby.is_preparing, status.is_preparing) && !status.is_preparing {
        pair.link_changed_ms = state.now().as_millis();
    }
    if status.fault().is_damage() {
        make_stale(state, pair);
        pair.is_on_trial = false;
        renew(pair);
    } else if record_stamp(standby, status) {
        doubt(pair);
    }
}

/// Has the standby built anew. The caller has begun a new session.
fn renew(pair: &mut DiskPair) {
    let Some(standby) = &mut pair.standby else { return };
    let keeps_older = standby.has_older && standby.fault() == DiskFault::Interrupted;
    if standby.fault().is_damage() && !keeps_older {
        pair.synced_ms = 0;
    }
    standby.parent = 0;
    standby.is_preparing = true;
    pair.secret.clear();
    pair.awaits_seed = true;
    pair.seed = None;
}

/// Whether a primary may have the standby overwritten. One that is outdated may not while the damaged standby can still hold
/// the only later writes.
pub(super) fn may_seed(pair: &DiskPair, status: &DiskStatus) -> bool {
    let fault = pair.standby.as_ref().map(PairedDisk::fault);
    let has_latest_data = matches!(fault, Some(DiskFault::Altered | DiskFault::LostWrites));
    !(has_latest_data && status.claim() == DiskClaim::Outdated)
}

/// Records the seed that has come with the pair's new secret.
pub(super) fn take_seed(state: &State, pair: &mut DiskPair, status: &DiskStatus) {
    if !pair.awaits_seed || pair.secret.is_empty() {
        return;
    }
    let is_usable = |seed: &DiskSeed| seed.bounds_mib.len() <= MAX_SEED_BOUNDS && seed.size_bytes <= MAX_SIZE;
    let seed = status.seed.clone().filter(is_usable).unwrap_or_default();
    pair.size_bytes = pair.size_bytes.max(seed.size_bytes);
    pair.seed = Some(DiskSeed { id: pair.session, ..seed });
    pair.awaits_seed = false;
    end_comparison(state, pair);
}

/// Completes a pair whose disks have just swapped their roles. `has_failed` says that the former primary had an I/O error.
pub(super) fn follow_swap(state: &State, pair: &mut DiskPair, has_failed: bool) {
    let has_failed_trial = pair.is_on_trial;
    let (Some(primary), Some(standby)) = (&mut pair.primary, &mut pair.standby) else { return };
    let has_missed_writes = has_failed || primary.parent != 0;
    let is_damaged = standby.fault().is_damage();
    *primary = PairedDisk {
        fault: DiskFault::Unspecified.into(),
        parent: 0,
        capacity_bytes: None,
        has_older: false,
        is_preparing: false,
        ..primary.clone()
    };
    standby.promised_bytes = 0;
    let (may_try, may_renew) = (is_kept_on(state, &primary.node), is_kept_on(state, &standby.node));
    pair.is_on_trial = may_try && !pair.is_in_sync() && !has_missed_writes;
    // DRBD would take the disk of a failed trial for the later one.
    if may_renew && (is_damaged || has_failed_trial) {
        pair.set_state(SyncState::Stale);
        renew(pair);
    }
}

/// For a restored state. A seed may have been used since, and a trial may have ended.
pub(super) fn distrust(pair: &mut DiskPair) {
    pair.is_on_trial = false;
    if pair.seed.is_some() {
        renew(pair);
    }
}

/// Brings the rate up to date with the volumes' settings. Each catch-up begins with a report, so that is soon enough.
pub(super) fn follow_rate(state: &State, pair: &mut DiskPair) {
    let first = orders::on_primary(state, pair).find(|record| record.spec().copy.is_none());
    let Some(name) = first.map(|record| &record.spec().name).filter(|_| state.has(Feature::DiskEvidence))
    else {
        return;
    };
    let group = Group::containing(state, &pair.namespace, name);
    pair.limit_rate = policies::standby(state, &pair.namespace, &group).limit_rate;
}

/// Fires the alert for damage that a status has brought to light. It may be repaired before the leader next looks.
pub(super) fn announce(tx: &mut Transaction<'_>, pair: &DiskPair, status: &DiskStatus) {
    let Some((old, standby)) = of_disk(tx.state, &pair.namespace, &status.id).zip(pair.standby.as_ref())
    else {
        return;
    };
    let is_newly_damaged = old.standby.as_ref().is_some_and(|old| old.fault != standby.fault)
        && standby.fault().is_damage()
        && standby.fault() != DiskFault::Interrupted;
    let is_new_comparison = pair.comparison != old.comparison;
    let differing = status.comparison.filter(|done| done.number == old.comparison && is_new_comparison);
    let what = match differing.map_or(0, |done| done.differing_bytes) {
        _ if is_newly_damaged => format!("{}, and is built anew", standby.fault().phrase()),
        0 => return,
        bytes => format!("differs from the volume in {} KiB, which it gets again", bytes >> 10),
    };
    let message = format!("its standby copy on {} {what}", standby.node);
    let volumes = orders::on_primary(tx.state, pair).filter(|record| record.spec().copy.is_none());
    let subjects: Vec<String> = volumes.map(|record| format!("volume {}", record.spec().name)).collect();
    for subject in subjects {
        notification::fire(tx, AlertKind::StandbyFailed, &pair.namespace, &subject, &message, "");
    }
}
