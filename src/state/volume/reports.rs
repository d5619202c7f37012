//! The exchange with agents: what a node must do, and what it reports.

use quorate_model::{
    Name,
    volume::{MAX_ID, MAX_SIZE, check_name},
};
use quorate_proto::{
    agent::{NodeVolume, VolumeOrders, VolumeStatus},
    common::{CopyOf, CopyRole},
};

use super::{
    copies, image_volumes,
    locations::{self, claims},
    standby::{emptied, former},
    storage_of,
};
use crate::{
    State,
    apply::Transaction,
    feature::Feature,
    pb::{NodeStorage, StorageReport, VolumeCopy, VolumeRecord},
};

/// The volumes that a node must keep and delete.
#[must_use]
pub fn orders(state: &State, node: &str) -> VolumeOrders {
    // An older agent would take a location for a volume of its own.
    let takes_locations = locations::is_understood(state, node);
    let is_ordered = |record: &VolumeRecord| {
        record.spec().location.is_empty() || (takes_locations && is_kept_by_agent(state, record))
    };
    let keep = state.list::<VolumeRecord>("").filter_map(|record| {
        record.nodes.get(node).filter(|_| is_ordered(record))?;
        // A node that does not see the data of a shared volume must not start an empty copy.
        let created = record.nodes.values().any(|copy| copy.created);
        Some(VolumeStatus { volume: record.volume.clone(), created, ..VolumeStatus::default() })
    });
    let mut delete = storage_of(state, node).deleting;
    delete.retain(|volume| volume.location.is_empty() || takes_locations);
    VolumeOrders { keep: keep.collect(), delete }
}

/// Whether an agent watches or fills this location. A nested one is part of the path around it.
pub(super) fn is_kept_by_agent(state: &State, record: &VolumeRecord) -> bool {
    let has_own_place = record.spec().copy.is_some() || record.spec().disk.is_some();
    has_own_place || (record.written && locations::holder(state, record).is_none())
}

/// The part of a report that would change the state, if any.
#[must_use]
pub fn changes(state: &State, mut report: StorageReport) -> Option<StorageReport> {
    let storage = storage_of(state, &report.node);
    report.volumes.retain(|status| updated(state, &storage, status).is_some());
    report.deleted.retain(|volume| storage.deleting.iter().any(|one| same(one, volume)));
    report.found.retain(|found| image_volumes::adopted(state, &report.node, found).is_some());
    report.inventory = report.inventory.filter(|inventory| storage.inventory != Some(*inventory));
    let has_volumes = !report.volumes.is_empty() || !report.deleted.is_empty() || !report.found.is_empty();
    let has_news = storage.classes != report.classes || has_volumes || report.inventory.is_some();
    (has_news || !claims::unsettled(state, &report.node).is_empty()).then_some(report)
}

pub(super) fn apply(tx: &mut Transaction<'_>, report: &StorageReport) {
    let before = storage_of(tx.state, &report.node);
    for status in &report.volumes {
        if let Some(record) = updated(tx.state, &before, status) {
            emptied::note(tx, &record);
            super::disks::adopt(tx, &record);
            former::store_reported(tx, record);
        }
    }
    for found in &report.found {
        if let Some(record) = image_volumes::adopted(tx.state, &report.node, found) {
            tx.put(record);
        }
    }
    // Read again, because a status can lead to a deletion.
    let mut storage = storage_of(tx.state, &report.node);
    storage.classes.clone_from(&report.classes);
    storage.inventory = report.inventory.or(storage.inventory);
    storage.deleting.retain(|volume| !report.deleted.iter().any(|one| same(one, volume)));
    storage.reserved_bytes.clear();
    let here = tx.state.list::<VolumeRecord>("").filter(|record| record.home() == Some(report.node.as_str()));
    for volume in
        here.map(VolumeRecord::spec).chain(&storage.deleting).filter(|v| !v.shared && v.size_bytes > 0)
    {
        let reserved = storage.reserved_bytes.entry(volume.class.clone()).or_default();
        *reserved = reserved.saturating_add(volume.size_bytes);
    }
    if tx.state.get(&report.node) != Some(&storage) {
        tx.put(storage);
    }
    // This may order deletions, so it follows the write of the node's storage.
    for spec in claims::unsettled(tx.state, &report.node) {
        claims::settle(tx, &spec, &report.node);
    }
}

fn same(one: &NodeVolume, other: &NodeVolume) -> bool {
    one.namespace == other.namespace && one.id == other.id
}

/// The record of a volume that a node names.
pub(super) fn record_of<'a>(state: &'a State, volume: &NodeVolume) -> Option<&'a VolumeRecord> {
    // The node may not know yet that a copy has become the volume, or the other way round.
    let names = [&volume.name, &volume.id].into_iter().chain(volume.copy.as_ref().map(|copy| &copy.volume));
    let mut named = names.filter_map(|name| state.volume(&volume.namespace, name));
    named.find(|record| record.spec().id == volume.id)
}

/// The record after a node's report, if that changes it.
fn updated(state: &State, storage: &NodeStorage, status: &VolumeStatus) -> Option<VolumeRecord> {
    let volume =
        status.volume.as_ref().filter(|volume| !storage.deleting.iter().any(|one| same(one, volume)))?;
    let old = record_of(state, volume);
    let mut record = match old {
        Some(old) if old.nodes.contains_key(&storage.node) => old.clone(),
        // The state was restored from before the volume was bound or created.
        Some(old) if old.home().is_none() && status.created => old.clone(),
        None if status.created => recovered(state, volume)?,
        _ => return None,
    };
    let copy = record.nodes.entry(storage.node.clone()).or_default();
    let clip = |text: &str| text.chars().filter(|c| !c.is_control()).take(512).collect();
    *copy = VolumeCopy {
        created: copy.created || status.created,
        path: clip(&status.path),
        error: clip(&status.error),
        // Managers of earlier releases would drop these fields.
        lost: status.lost && state.has(Feature::DataLoss),
        emptied: status.emptied && state.has(Feature::DataLoss),
        occupied: status.occupied && state.has(Feature::DataLoss),
        disk_failed: status.disk_failed && state.has(Feature::MachineFaults),
        former: if state.has(Feature::Returns) { status.former().into() } else { 0 },
    };
    (old != Some(&record)).then_some(record)
}

/// A record for a volume that only its node knows. It takes its ID as its name if its own is taken. A node cannot
/// introduce driver options, which other nodes would then mount.
fn recovered(state: &State, volume: &NodeVolume) -> Option<VolumeRecord> {
    let names = [&volume.name, &volume.id];
    let valid = [&volume.namespace, &volume.class].iter().all(|name| name.parse::<Name>().is_ok())
        && names.iter().all(|name| check_name("name", name, MAX_ID).is_ok())
        && volume.size_bytes <= MAX_SIZE
        && volume.driver.is_empty()
        && volume.driver_options.is_empty()
        && (volume.location.is_empty() || is_recoverable_path(volume))
        && volume.disk.as_ref().is_none_or(|part| {
            let is_named = |name: &&String| check_name("name", name, MAX_ID).is_ok();
            state.has(Feature::SynchronousCopies) && [&part.disk_id, &part.directory].iter().all(is_named)
        })
        && volume.copy.as_ref().is_none_or(|copy| check_name("name", &copy.volume, MAX_ID).is_ok())
        && volume
            .image
            .as_ref()
            .is_none_or(|image| state.has(Feature::DataRecords) && image_volumes::is_valid(image));
    let name =
        names.into_iter().find(|name| valid && state.volume(&volume.namespace, name).is_none())?.clone();
    let mut volume = NodeVolume {
        name,
        seed_id: String::new(),
        superseded_ms: 0,
        frees_location: false,
        ..volume.clone()
    };
    let is_path = copies::is_path_on_disk(&volume);
    let is_contested =
        is_path && locations::overlapping(state, &volume.namespace, &volume.location).next().is_some();
    if is_contested {
        let copy = CopyOf { volume: locations::name_of(&volume.location), ..CopyOf::default() };
        // The node disputes so old a role, and so holds the tasks back until a user has chosen the data.
        volume = NodeVolume { name: volume.id.clone(), copy: Some(copy), role_changed_ms: 0, ..volume };
    }
    // Whatever was working on a copy is forgotten, so only a user can tell whether it is needed.
    volume.copy.iter_mut().for_each(|copy| copy.set_role(CopyRole::Kept));
    if !state.has(Feature::DataRecords) {
        // Managers of earlier releases would drop these fields.
        volume = NodeVolume { copy: None, role_changed_ms: 0, ..volume };
    }
    if !state.has(Feature::ProtectedPaths) {
        volume.accepted_ms = 0;
    }
    Some(VolumeRecord {
        volume: Some(volume),
        created_ms: state.now().as_millis(),
        written: is_path && !is_contested,
        ..VolumeRecord::default()
    })
}

/// Any other location keeps its files without a record. These are on a disk that nothing would mount.
fn is_recoverable_path(volume: &NodeVolume) -> bool {
    let name = volume.copy.as_ref().map_or(&volume.name, |copy| &copy.volume);
    volume.disk.is_some() && copies::check_saved(name, &volume.location, volume.image.as_ref()).is_ok()
}
