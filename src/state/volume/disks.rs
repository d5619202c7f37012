//! Synchronous disks, on which the volumes of a group lie if their standby copy is synchronous (ADR 0079).
//!
//! Volumes and their copies keep their ordinary records, which name a disk. A [`DiskPair`] follows those records, and adds
//! what only the two nodes can know: whether the standby has every write.

mod evidence;
pub mod orders;
pub mod reports;
mod settling;

use std::collections::BTreeSet;

use quorate_model::{Invalid, Job, JobSpec, Node, protection::standby_interval, volume::contains};
use quorate_proto::{
    agent::{DiskPart, NodeVolume},
    common::SyncState,
    own_port,
};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::settling::distrust_all;
pub(super) use self::settling::{adopt, settle, unpair};
use super::{
    groups::{self, Group},
    locations, new_id, policies, wrong_state,
};
use crate::{
    Rejection, Resource, State,
    apply::Transaction,
    feature::Feature,
    pb::{DiskPair, NodeStorage, PairedDisk, VolumeRecord},
};

/// The least size for volumes without one. The disk is sparse, and its node makes it as large as it has room.
const INITIAL_BYTES: u64 = 4 << 30;
/// A smaller file system has no room for its journal.
const MIN_BYTES: u64 = 32 << 20;

impl Resource for DiskPair {
    const KIND: u32 = 57;

    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.primary().id)
    }
}

/// The pair with the disk of a volume or a copy.
#[must_use]
pub fn of_volume<'a>(state: &'a State, volume: &NodeVolume) -> Option<&'a DiskPair> {
    of_disk(state, &volume.namespace, volume.disk_id()?)
}

/// The pair that has a disk.
#[must_use]
pub fn of_disk<'a>(state: &'a State, namespace: &str, id: &str) -> Option<&'a DiskPair> {
    let has_it = |pair: &&DiskPair| pair.disks().any(|disk| disk.id == id);
    state
        .get(&format!("{namespace}/{id}"))
        .or_else(|| state.list::<DiskPair>(&format!("{namespace}/")).find(has_it))
}

/// The pair that has all volumes of a group.
#[must_use]
pub fn of_group<'a>(state: &'a State, group: &Group<'_>) -> Option<&'a DiskPair> {
    let first = group.volumes.first()?.spec();
    let is_together = group.volumes.iter().all(|record| record.spec().disk_id() == first.disk_id());
    of_volume(state, first).filter(|_| is_together)
}

/// Whether any volume of a group is on a disk.
#[must_use]
pub fn is_used_by(group: &Group<'_>) -> bool {
    group.volumes.iter().any(|record| record.spec().disk.is_some())
}

/// Whether a group belongs on a disk.
#[must_use]
pub fn is_wanted<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> bool {
    let options = policies::standby(state, namespace, group);
    // A stack that is down takes its settings with it, which is no order to convert anything.
    let is_left_alone = group.jobs.is_empty() && !options.disabled && is_used_by(group);
    is_left_alone || (options.sync && standby_interval(&options).is_some())
}

/// Why a node cannot take a new disk, as a phrase that follows its name and ends with the remedy.
#[must_use]
pub fn obstacle(state: &State, node: &Node) -> Option<String> {
    let reported =
        state.get::<NodeStorage>(node.name.as_str()).and_then(|storage| storage.disk_obstacle.as_deref());
    let why = match reported {
        _ if !state.has(Feature::SynchronousCopies) => {
            "the cluster's version is too old: upgrade all managers"
        }
        _ if !state.network_settings().is_overlay() => {
            "it needs the overlay network: see quorate network status"
        }
        None => "it needs Docker and a current agent: install or upgrade them",
        Some("") if free_port(state, &[node.name.as_str()]).is_none() => "it has too many: use another node",
        Some("") => return None,
        Some(why) => why,
    };
    Some(format!("cannot have a synchronous volume, because {why}"))
}

/// Fails if [`obstacle`] finds one.
pub(super) fn require_support(state: &State, name: &str) -> Result<(), Rejection> {
    let why = super::node(state, name).and_then(|node| obstacle(state, node));
    why.map_or(Ok(()), |why| Err(wrong_state(format!("node {name} {why}"))))
}

/// Refuses a spec that writes a path around one that is on a disk. That would hide the inner path from its failovers.
pub(crate) fn check_paths(state: &State, spec: &JobSpec) -> Result<(), Rejection> {
    for outer in locations::mounts::written(state, spec).into_iter().map(|one| one.location) {
        let is_inside = |volume: &&NodeVolume| {
            volume.disk.is_some() && volume.location != outer && contains(&outer, &volume.location)
        };
        let overlapping = locations::overlapping(state, spec.namespace.as_str(), &outer);
        if let Some(inner) = overlapping.map(VolumeRecord::spec).find(is_inside) {
            let reason = format!(
                "{outer} contains {}, which has a synchronous copy: keep that path, or turn standby.sync off \
                 before you widen it",
                inner.location
            );
            return Err(Rejection::JobInvalid(Invalid::new("volumes", reason).into()));
        }
    }
    Ok(())
}

fn free_port(state: &State, nodes: &[&str]) -> Option<u32> {
    let is_there = |pair: &&DiskPair| pair.disks().any(|disk| nodes.contains(&disk.node.as_str()));
    let taken: BTreeSet<u32> = state.list::<DiskPair>("").filter(is_there).map(|pair| pair.port).collect();
    own_port::DISKS.map(u32::from).find(|port| !taken.contains(port))
}

/// The least size of a disk with these volumes.
fn size_for<'a>(volumes: impl Iterator<Item = &'a NodeVolume>) -> u64 {
    let sizes: Vec<u64> = volumes.map(|volume| volume.size_bytes).collect();
    let base = if sizes.contains(&0) { INITIAL_BYTES } else { 0 };
    sizes.into_iter().fold(base, u64::saturating_add).max(MIN_BYTES)
}

/// Never repeated, like the ID of a volume.
fn new_disk(state: &State, seed: &str, node: &str) -> PairedDisk {
    let id = format!("{:016x}", xxh3_64(new_id(state, &format!("{seed}/{node}")).as_bytes()));
    PairedDisk { id, node: node.to_owned(), ..PairedDisk::default() }
}

fn records(state: &State, namespace: &str, names: &[String]) -> Vec<VolumeRecord> {
    names.iter().filter_map(|name| state.volume(namespace, name)).cloned().collect()
}

fn put_on(tx: &mut Transaction<'_>, mut record: VolumeRecord, disk_id: &str, directory: &str) {
    let part = DiskPart { disk_id: disk_id.to_owned(), directory: directory.to_owned() };
    record.volume.get_or_insert_default().disk = Some(part);
    tx.put(record);
}

fn put_new_on(tx: &mut Transaction<'_>, new: Vec<VolumeRecord>, disk_id: &str) {
    for record in new {
        let directory = record.spec().id.clone();
        put_on(tx, record, disk_id, &directory);
    }
}

/// Puts volumes or incoming copies that their node has not created yet on a new disk.
pub(super) fn create(
    tx: &mut Transaction<'_>,
    namespace: &str,
    names: &[String],
    standby_node: Option<&str>,
) {
    let state = &*tx.state;
    let new = records(state, namespace, names);
    let Some((first, node)) = new.first().and_then(|first| Some((first, first.home()?))) else { return };
    let primary = new_disk(state, &first.key(), node);
    let disk_id = primary.id.clone();
    let pair = DiskPair {
        namespace: namespace.to_owned(),
        class: first.spec().class.clone(),
        role_changed_ms: state.now().as_millis(),
        session: 1,
        state: SyncState::Stale.into(),
        size_bytes: size_for(new.iter().map(VolumeRecord::spec)),
        is_new: true,
        // DRBD keeps a flag in the lowest bit, and gives small values a meaning.
        origin: (xxh3_64(disk_id.as_bytes()) | (1 << 63)) & !1,
        primary: Some(primary),
        ..DiskPair::default()
    };
    let pair = standby_node.and_then(|node| with_standby(state, &pair, node)).unwrap_or(pair);
    tx.put(pair);
    put_new_on(tx, new, &disk_id);
}

/// `None` if the two nodes have no free port in common.
fn with_standby(state: &State, pair: &DiskPair, node: &str) -> Option<DiskPair> {
    let awaits_seed = evidence::is_kept_on(state, node);
    Some(DiskPair {
        standby: Some(PairedDisk { is_preparing: awaits_seed, ..new_disk(state, &pair.key(), node) }),
        awaits_seed,
        port: free_port(state, &[&pair.primary().node, node])?,
        session: pair.session + 1,
        state: SyncState::Stale.into(),
        secret: String::new(),
        synced_ms: 0,
        link_changed_ms: state.now().as_millis(),
        percent: 0,
        ..pair.clone()
    })
}

/// Gives a pair a new standby on the node of these new copies. The one that it had is parked.
pub(super) fn replace_standby(tx: &mut Transaction<'_>, pair: &DiskPair, copies: &[String]) {
    let copies = records(tx.state, &pair.namespace, copies);
    let Some(node) = copies.first().and_then(VolumeRecord::home) else { return };
    let alone = unpair(tx, pair.clone());
    let Some(paired) = with_standby(tx.state, &alone, node) else { return };
    let disk_id = paired.standby.iter().map(|disk| disk.id.clone()).collect::<String>();
    tx.put(paired);
    for copy in copies {
        let original = copy.spec().copy.as_ref().and_then(|of| tx.state.volume(&pair.namespace, &of.volume));
        if let Some(part) = original.and_then(|original| original.spec().disk.clone()) {
            put_on(tx, copy, &disk_id, &part.directory);
        }
    }
}

/// Undoes [`replace_standby`]. Once the two disks are connected again, DRBD finds out which has the later writes.
fn reinstate(tx: &mut Transaction<'_>, pair: DiskPair, former: &DiskPair) {
    let Some(paired) = with_standby(tx.state, &pair, &former.primary().node) else { return };
    let unused = pair.standby.as_ref().map(|disk| disk.id.as_str());
    let all = tx.state.list::<VolumeRecord>(&format!("{}/", pair.namespace));
    let on_unused: Vec<VolumeRecord> =
        all.filter(|record| record.spec().disk_id() == unused).cloned().collect();
    for copy in &on_unused {
        super::copies::erase(tx, copy);
    }
    let alone = unpair(tx, pair);
    tx.delete::<DiskPair>(&former.key());
    tx.put(DiskPair {
        standby: former.primary.clone(),
        session: alone.session.max(former.session) + 1,
        role_changed_ms: alone.role_changed_ms,
        synced_ms: former.synced_ms,
        awaits_seed: false,
        ..paired
    });
}

/// Puts volumes that have just got their first node on the disk of their group, which spares them a conversion.
pub(super) fn take_new(tx: &mut Transaction<'_>, job: &Job, names: &[String], node: &Node) {
    let view = tx.state.clone();
    let namespace = job.namespace.as_str();
    let has_disks = view.list::<DiskPair>(&format!("{namespace}/")).next().is_some();
    if names.is_empty() || !(has_disks || job.spec().is_some_and(|spec| spec.asks_for_sync())) {
        return;
    }
    let is_new = |record: &&VolumeRecord| names.contains(&record.spec().name);
    let all = groups::of_jobs(&view, namespace, &view.with_stack_jobs(job));
    let Some(mut group) = all.into_iter().find(|group| group.volumes.iter().any(is_new)) else { return };
    if !is_wanted(&view, namespace, &group) || group.immovable(&view).is_some() {
        return;
    }
    group.volumes.retain(|record| !is_new(record));
    if let Some(pair) = of_group(&view, &group) {
        put_new_on(tx, records(&view, namespace, names), &pair.primary().id);
    } else if group.volumes.is_empty() && obstacle(&view, node).is_none() {
        create(tx, namespace, names, None);
    }
}
