//! Makes the pairs follow the records of their volumes and copies, after any change to either.
//!
//! Promotions, moves, restores and deletions therefore need to know nothing of disks.

use std::collections::BTreeMap;

use quorate_proto::{
    agent::{DiskPart, NodeVolume},
    common::{CopyRole, SyncState},
};

use super::{evidence, of_volume, size_for};
use crate::{
    Resource as _, State,
    apply::Transaction,
    pb::{DiskPair, PairedDisk, VolumeRecord},
    volume::{copies, standby::set_number, storage_of},
};

/// The records on each disk, by its ID.
struct Contents(BTreeMap<String, Vec<VolumeRecord>>);

impl Contents {
    fn of(state: &State, namespace: &str) -> Self {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for record in state.list::<VolumeRecord>(&format!("{namespace}/")) {
            if let Some(id) = record.spec().disk_id() {
                all.entry(id.to_owned()).or_default().push(record.clone());
            }
        }
        Self(all)
    }

    fn on(&self, disk: &PairedDisk) -> &[VolumeRecord] {
        self.0.get(&disk.id).map_or(&[], Vec::as_slice)
    }
}

fn is_standby(record: &VolumeRecord) -> bool {
    record.spec().role() == Some(CopyRole::Standby)
}

fn is_volume(record: &VolumeRecord) -> bool {
    record.spec().copy.is_none()
}

fn has_same_data(one: &VolumeRecord, other: &VolumeRecord) -> bool {
    let [one, other] = [one, other].map(|record| record.spec().disk.as_ref().map(|part| &part.directory));
    one == other
}

fn update<T: crate::Resource + PartialEq>(tx: &mut Transaction<'_>, value: T) {
    if tx.state.get(&value.key()) != Some(&value) {
        tx.put(value);
    }
}

pub(in crate::volume) fn settle(tx: &mut Transaction<'_>) {
    let mut namespaces: Vec<String> =
        tx.state.list::<DiskPair>("").map(|pair| pair.namespace.clone()).collect();
    namespaces.dedup();
    for namespace in namespaces {
        // Each pass reads what the one before has written.
        for pass in [follow_roles, follow_volumes] {
            let contents = Contents::of(tx.state, &namespace);
            let pairs: Vec<DiskPair> = tx.state.list::<DiskPair>(&format!("{namespace}/")).cloned().collect();
            for pair in pairs {
                pass(tx, pair, &contents);
            }
        }
    }
}

/// Acts on copies that have taken their volumes' places, and on volumes that have left.
fn follow_roles(tx: &mut Transaction<'_>, pair: DiskPair, contents: &Contents) {
    let Some(standby) = &pair.standby else { return };
    let on_primary = contents.on(pair.primary());
    let on_standby = contents.on(standby);
    let is_replaced = |old: &VolumeRecord| {
        !is_volume(old) && on_standby.iter().any(|new| is_volume(new) && has_same_data(old, new))
    };
    let (replaced, others): (Vec<_>, Vec<_>) = on_primary.iter().partition(|old| is_replaced(old));
    let is_kept = |record: &&VolumeRecord| record.spec().role() == Some(CopyRole::Kept);
    let is_whole_swap = !replaced.is_empty() && others.iter().all(is_kept);
    let is_written = |record: &VolumeRecord| matches!(record.spec().role(), None | Some(CopyRole::Incoming));
    if is_whole_swap && pair.is_in_sync() {
        swap_roles(tx, &pair, &replaced);
        take_along(tx, &others, standby);
    } else if !on_standby.iter().all(is_standby) || !on_primary.iter().any(is_written) {
        // Either disk may have data that the other lacks, so neither may overwrite the other.
        unpair(tx, pair);
    }
}

/// `replaced` has no synced write that the standby lacks, and so becomes its standby.
fn swap_roles(tx: &mut Transaction<'_>, pair: &DiskPair, replaced: &[&VolumeRecord]) {
    // Otherwise the new primary would have to ask before it writes without a node that is known to be lost.
    let state = if pair.is_released { SyncState::InSync } else { SyncState::Stale };
    let unreported =
        |disk: &PairedDisk| PairedDisk { is_mounted: false, error: String::new(), ..disk.clone() };
    let mut swapped = DiskPair {
        primary: pair.standby.as_ref().map(unreported),
        standby: pair.primary.as_ref().map(unreported),
        role_changed_ms: role_stamp(tx.state, pair),
        session: pair.session + 1,
        state: state.into(),
        synced_ms: tx.state.now().as_millis(),
        link_changed_ms: tx.state.now().as_millis(),
        is_released: false,
        ..pair.clone()
    };
    let has_failed = replaced.iter().any(|old| old.nodes.values().any(|report| report.disk_failed));
    evidence::follow_swap(tx.state, &mut swapped, has_failed);
    tx.delete::<DiskPair>(&pair.key());
    tx.put(swapped);
    for old in replaced {
        let volume = copies::as_copy(tx.state, old.spec(), CopyRole::Standby, tx.state.applied().index.0);
        tx.put(VolumeRecord { volume: Some(volume), ..(*old).clone() });
    }
}

/// Records kept copies on the disk that has become the primary. It has their files already.
fn take_along(tx: &mut Transaction<'_>, kept: &[&VolumeRecord], primary: &PairedDisk) {
    for (number, old) in kept.iter().enumerate() {
        let original = old.spec().copy.as_ref().map_or("", |of| of.volume.as_str());
        // A new ID keeps the old node's deletion from reaching it.
        let id = format!("{}k{number}", crate::volume::new_id(tx.state, original));
        let set = set_number(old);
        let moved = copy_on(tx.state, old.spec(), primary, (CopyRole::Kept, set), id);
        tx.put(VolumeRecord { created_ms: old.created_ms, copied_ms: old.copied_ms, ..moved });
        // A node deletes no files for a standby copy.
        let left = copies::as_copy(tx.state, old.spec(), CopyRole::Standby, set);
        copies::erase(tx, &VolumeRecord { volume: Some(left), ..(*old).clone() });
    }
}

fn role_stamp(state: &State, pair: &DiskPair) -> u64 {
    state.now().as_millis().max(pair.role_changed_ms.saturating_add(1))
}

/// Ends the session of a pair, and with it any claim that its standby has every write.
pub(super) fn make_stale(state: &State, pair: &mut DiskPair) {
    if pair.is_in_sync() {
        pair.synced_ms = state.now().as_millis();
    }
    pair.set_state(SyncState::Stale);
    pair.session += 1;
    pair.percent = 0;
}

/// Makes the standby of a pair a disk of its own. Returns what is left of the pair.
pub(in crate::volume) fn unpair(tx: &mut Transaction<'_>, mut pair: DiskPair) -> DiskPair {
    let last_linked = pair.last_linked_standby().map(str::to_owned);
    let Some(standby) = pair.standby.take() else { return pair };
    pair.former_standby = last_linked.unwrap_or_default();
    make_stale(tx.state, &mut pair);
    pair.role_changed_ms = role_stamp(tx.state, &pair);
    pair.port = 0;
    pair.secret.clear();
    pair.awaits_seed = false;
    pair.seed = None;
    pair.is_on_trial = false;
    pair.is_doubted = false;
    tx.put(DiskPair {
        primary: Some(PairedDisk { is_connected: false, ..standby }),
        is_new: false,
        origin: 0,
        is_released: false,
        former_standby: String::new(),
        ..pair.clone()
    });
    tx.put(pair.clone());
    pair
}

fn follow_volumes(tx: &mut Transaction<'_>, mut pair: DiskPair, contents: &Contents) {
    let on_primary = contents.on(pair.primary());
    if on_primary.is_empty() {
        return delete(tx, &pair);
    }
    let is_parked = on_primary.iter().all(is_standby);
    for copy in on_primary.iter().filter(|record| is_standby(record)) {
        if is_parked {
            update(tx, with_state(copy.clone(), &pair));
        } else {
            copies::keep(tx, copy.clone());
        }
    }
    for record in on_primary.iter().filter(|record| is_volume(record)) {
        update(tx, VolumeRecord { disk_fault: pair.primary().fault, ..record.clone() });
    }
    if let Some(standby) = &pair.standby {
        follow_copies(tx, &pair, standby, on_primary, contents.on(standby));
    }
    pair.size_bytes = pair.size_bytes.max(size_for(on_primary.iter().map(VolumeRecord::spec)));
    pair.is_released &= super::orders::must_release(tx.state, &pair);
    update(tx, pair);
}

fn with_state(copy: VolumeRecord, pair: &DiskPair) -> VolumeRecord {
    VolumeRecord { sync_state: pair.state, copied_ms: pair.synced_ms, ..copy }
}

/// The standby has all that is on the primary, so each volume has exactly one copy there.
fn follow_copies(
    tx: &mut Transaction<'_>,
    pair: &DiskPair,
    standby: &PairedDisk,
    on_primary: &[VolumeRecord],
    known: &[VolumeRecord],
) {
    let volumes = || on_primary.iter().filter(|record| is_volume(record));
    let is_of = |copy: &VolumeRecord, volume: &VolumeRecord| {
        has_same_data(copy, volume)
            && copy.spec().copy.as_ref().is_some_and(|of| of.volume == volume.spec().name)
    };
    for copy in known.iter().filter(|copy| !volumes().any(|volume| is_of(copy, volume))) {
        copies::erase(tx, copy);
    }
    let set = known.first().map_or(tx.state.applied().index.0, set_number);
    for volume in volumes() {
        let found = known.iter().find(|copy| is_of(copy, volume)).cloned();
        let mut copy = found.unwrap_or_else(|| new_copy(tx.state, volume.spec(), standby, set));
        copy.volume.get_or_insert_default().size_bytes = volume.spec().size_bytes;
        update(tx, with_state(copy, pair));
    }
}

fn new_copy(state: &State, volume: &NodeVolume, disk: &PairedDisk, set: u64) -> VolumeRecord {
    // The volume may be of this very log entry, whose revision alone would give both one ID.
    let id = format!("{}s", crate::volume::new_id(state, &volume.name));
    copy_on(state, volume, disk, (CopyRole::Standby, set), id)
}

/// A record for the directory of `volume` on the other disk of its pair.
fn copy_on(
    state: &State,
    volume: &NodeVolume,
    disk: &PairedDisk,
    (role, set): (CopyRole, u64),
    id: String,
) -> VolumeRecord {
    let mut record = copies::with_id(state, volume, role, id);
    let copy = record.volume.get_or_insert_default();
    copy.disk = volume.disk.clone().map(|part| DiskPart { disk_id: disk.id.clone(), ..part });
    copy.copy.iter_mut().for_each(|of| of.set = set);
    record.nodes.entry(disk.node.clone()).or_default();
    record
}

fn delete(tx: &mut Transaction<'_>, pair: &DiskPair) {
    tx.delete::<DiskPair>(&pair.key());
    for disk in pair.disks() {
        let mut storage = storage_of(tx.state, &disk.node);
        storage.deleting_disks.push(disk.id.clone());
        tx.put(storage);
    }
}

/// Records the disk of a volume that only its node has known, so that it is mounted again.
pub(in crate::volume) fn adopt(tx: &mut Transaction<'_>, record: &VolumeRecord) {
    let volume = record.spec();
    let Some((id, node)) = volume.disk_id().zip(record.home()) else { return };
    if of_volume(tx.state, volume).is_none() {
        tx.put(DiskPair {
            namespace: volume.namespace.clone(),
            primary: Some(PairedDisk { id: id.to_owned(), node: node.to_owned(), ..PairedDisk::default() }),
            class: volume.class.clone(),
            role_changed_ms: tx.state.now().as_millis(),
            session: 1,
            state: SyncState::Stale.into(),
            ..DiskPair::default()
        });
    }
}

/// Makes every standby stale in a restored state, which cannot know what has happened since its backup. The sessions skip
/// ahead to `session`, past those that the nodes have seen.
pub(crate) fn distrust_all(state: &mut State, session: u64) {
    let old = state.clone();
    for mut pair in old.list::<DiskPair>("").cloned() {
        make_stale(&old, &mut pair);
        pair.session = pair.session.max(session);
        // A disk that has been mounted since must not be made anew.
        pair.is_new = false;
        evidence::distrust(&mut pair);
        for copy in pair.standby.iter().flat_map(|disk| Contents::of(&old, &pair.namespace).on(disk).to_vec())
        {
            state.put_unwatched(with_state(copy, &pair));
        }
        state.put_unwatched(pair);
    }
}
