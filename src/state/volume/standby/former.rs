//! Former data: what a node had before a copy on another node took its place. It becomes that node's standby copy.
//!
//! Data without a write that the volume lacks is a retired copy, which only changes its role. Other data is a kept copy. It is
//! the seed of a new standby copy, and stays whole unless the volume turns out to have all its content.

use quorate_model::{protection::standby_interval, volume::overlaps};
use quorate_proto::{
    agent::{FormerData, NodeVolume},
    common::CopyRole,
};

use super::{Set, emptied::is_emptied, has_failed_disk, is_lost, original, sets};
use crate::{
    Rejection, State,
    apply::Transaction,
    feature::{Feature, RETURNS},
    pb::{PromotionCause, VolumePromote, VolumeRecord},
    volume::{self, copies, groups::Group, policies, transfers, unavailable, users},
};

/// What becomes of the data that a promotion replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// It has no write that the copy lacks.
    Retired,
    /// Its synchronous disk becomes the standby, when the pair follows the records.
    Standby,
    /// It is kept, and the next standby copy on its node starts from it.
    Seed,
    /// It is kept as it is, because it may be damaged, or a user may want it back.
    Kept,
}

impl Fate {
    pub(super) fn of(
        state: &State,
        promote: &VolumePromote,
        replaced: &VolumeRecord,
        cause: PromotionCause,
        is_lossless: bool,
    ) -> Self {
        if !promote.copy.is_empty() || !is_supported(state, replaced) || !is_intact(replaced) {
            Self::Kept
        } else if is_lossless {
            Self::Retired
        } else if matches!(cause, PromotionCause::NodeDown | PromotionCause::EngineLost) {
            Self::Seed
        } else {
            Self::Kept
        }
    }

    /// Applies it to the data that `promoted` has just replaced.
    pub(super) fn apply(self, tx: &mut Transaction<'_>, replaced: VolumeRecord, promoted: &VolumeRecord) {
        match self {
            Self::Retired => tx.put(retired(tx.state, replaced, promoted.copied_ms)),
            Self::Seed => tx.put(VolumeRecord { reusable: true, ..replaced }),
            Self::Standby | Self::Kept => {}
        }
    }
}

impl Set<'_> {
    /// Whether they were made from the data that their node had before.
    #[must_use]
    pub fn has_returned(&self) -> bool {
        self.copies.iter().any(|copy| copy.returned)
    }

    /// Whether that data still awaits its first update.
    #[must_use]
    pub fn has_former_data(&self) -> bool {
        self.copies.iter().any(|copy| copy.has_former_data)
    }

    /// Whether they are all that is left of that data, because no kept copy has it.
    pub(super) fn has_sole_former_data(&self, state: &State) -> bool {
        let has_seed = |copy: &NodeVolume| state.volume(&copy.namespace, &copy.seed_id).is_some();
        !self.is_lost() && self.copies.iter().any(|copy| copy.has_former_data && !has_seed(copy.spec()))
    }
}

fn is_supported(state: &State, record: &VolumeRecord) -> bool {
    let node = record.home().and_then(|home| volume::node(state, home));
    state.has(Feature::Returns)
        && record.spec().disk.is_none()
        && node.is_some_and(|node| node.facts.capabilities.contains(RETURNS))
}

fn is_intact(record: &VolumeRecord) -> bool {
    !is_lost(record) && !is_emptied(record) && !has_failed_disk(record)
}

fn reported(record: &VolumeRecord) -> FormerData {
    record.nodes.values().next().map_or(FormerData::Unspecified, |report| report.former())
}

/// Whether it is former data without a write that its volume lacks.
#[must_use]
pub fn is_retired(record: &VolumeRecord) -> bool {
    record.reusable && record.spec().role() == Some(CopyRole::Retired)
}

/// The former data of a volume, on any node.
pub fn of<'a>(state: &'a State, volume: &'a NodeVolume) -> impl Iterator<Item = &'a VolumeRecord> + use<'a> {
    let roles = [CopyRole::Retired, CopyRole::Kept].into_iter();
    roles.flat_map(move |role| copies::of(state, volume, role)).filter(|copy| copy.reusable)
}

/// For each volume of a group, the newest former data that `node` can use now.
fn usable_on<'a>(state: &'a State, group: &Group<'a>, node: &str) -> Vec<&'a VolumeRecord> {
    // The former data of a volume that is damaged may be the best there is.
    if !group.volumes.iter().all(|record| is_supported(state, record) && is_intact(record)) {
        return Vec::new();
    }
    let newest = |record: &&'a VolumeRecord| {
        let volume = record.spec();
        let is_usable = |copy: &&VolumeRecord| {
            copy.home() == Some(node)
                && copy.spec().size_bytes == volume.size_bytes
                && is_supported(state, copy)
                && is_intact(copy)
                && unavailable(state, copy).is_none()
                && is_idle(state, copy)
        };
        of(state, volume).filter(is_usable).max_by_key(|copy| copy.copied_ms)
    };
    group.volumes.iter().filter_map(newest).collect()
}

fn is_idle(state: &State, copy: &VolumeRecord) -> bool {
    let NodeVolume { namespace, name, .. } = copy.spec();
    transfers::active(state, namespace, name).is_none()
        && users(state, namespace).iter().all(|(mounted, _)| mounted != name)
}

/// The volumes that need a new copy, because they have no retired one among `former`.
fn lacking<'a>(group: &Group<'a>, former: &[&VolumeRecord]) -> Vec<&'a NodeVolume> {
    let has_retired =
        |volume: &NodeVolume| former.iter().any(|copy| is_retired(copy) && original(copy) == volume.name);
    group.volumes.iter().map(|record| record.spec()).filter(|volume| !has_retired(volume)).collect()
}

/// Whether standby copies on `node` can be made now, and would start from former data.
#[must_use]
pub fn can_reuse<'a>(state: &'a State, group: &Group<'a>, node: &str) -> bool {
    let former = usable_on(state, group, node);
    let lacking = lacking(group, &former);
    let has_room =
        || volume::node(state, node).is_some_and(|node| copies::room(state, &lacking, node).is_ok());
    !former.is_empty() && (lacking.is_empty() || has_room())
}

/// Gives each volume of a group a standby copy on `node`, from former data where there is any. Returns their names.
pub(super) fn create_copies<'a>(
    tx: &mut Transaction<'_>,
    before: &'a State,
    group: &Group<'a>,
    node: &str,
) -> Result<Vec<String>, Rejection> {
    let former = usable_on(before, group, node);
    let lacking = lacking(group, &former);
    let needs_none = lacking.is_empty() && !former.is_empty();
    let mut names =
        if needs_none { Vec::new() } else { copies::create(tx, &lacking, node, CopyRole::Standby)? };
    for old in former {
        let copy = if is_retired(old) {
            names.push(old.spec().name.clone());
            Some(reinstated(tx.state, old))
        } else {
            tx.put(VolumeRecord { reusable: false, ..old.clone() });
            let mut created = names.iter().filter_map(|name| tx.state.volume(&old.spec().namespace, name));
            created.find(|copy| original(copy) == original(old)).map(|copy| seeded(copy, old))
        };
        if let Some(copy) = copy {
            tx.put(VolumeRecord { returned: true, has_former_data: true, ..copy });
        }
    }
    Ok(names)
}

/// It counts as incomplete, because the leases of the tasks must name its node before it can be promoted.
fn reinstated(state: &State, old: &VolumeRecord) -> VolumeRecord {
    let standby = copies::as_copy(state, old.spec(), CopyRole::Standby, state.applied().index.0);
    VolumeRecord {
        volume: Some(NodeVolume { superseded_ms: old.spec().superseded_ms, ..standby }),
        created_ms: state.now().as_millis(),
        nodes: old.nodes.clone(),
        ..VolumeRecord::default()
    }
}

fn seeded(copy: &VolumeRecord, seed: &VolumeRecord) -> VolumeRecord {
    let volume = NodeVolume { seed_id: seed.spec().id.clone(), ..copy.spec().clone() };
    VolumeRecord { volume: Some(volume), ..copy.clone() }
}

fn retired(state: &State, copy: VolumeRecord, superseded_ms: u64) -> VolumeRecord {
    let volume = copies::as_copy(state, copy.spec(), CopyRole::Retired, super::set_number(&copy));
    VolumeRecord {
        volume: Some(NodeVolume { superseded_ms, ..volume }),
        created_ms: copy.created_ms,
        copied_ms: copy.copied_ms,
        nodes: copy.nodes,
        reusable: true,
        ..VolumeRecord::default()
    }
}

/// Whether the node of a copy is drained for maintenance, and if so, whether its volumes are to leave it for good.
fn drain_moves_volumes(state: &State, copy: &VolumeRecord) -> Option<bool> {
    Some(volume::node(state, copy.home()?)?.drain.as_ref()?.move_volumes)
}

/// Disposes of the source of a move that has succeeded. Returns whether it became a kept copy.
pub(in crate::volume) fn release_source(tx: &mut Transaction<'_>, source: VolumeRecord) -> bool {
    let state = &*tx.state;
    let namespace = &source.spec().namespace;
    let group = Group::containing(state, namespace, original(&source));
    // The two disks of a pair have swapped their roles.
    if source.spec().role() == Some(CopyRole::Standby) {
        return false;
    }
    // Its data can never become a standby copy.
    if source.spec().disk.is_some() || volume::disks::is_used_by(&group) {
        let switched_ms = source.copied_ms;
        return copies::release(tx, retired(state, source, switched_ms));
    }
    let is_protected = standby_interval(&policies::standby(state, namespace, &group)).is_some();
    if !is_protected || !is_supported(state, &source) {
        return copies::release(tx, source);
    }
    let has_standby = sets(state, &group).iter().any(|set| set.copied_ms().is_some());
    let is_needed = drain_moves_volumes(state, &source).map_or(!has_standby, |is_emptied| !is_emptied);
    let switched_ms = source.copied_ms;
    let source = retired(state, source, switched_ms);
    if !is_needed {
        return copies::release(tx, source);
    }
    tx.put(source);
    false
}

/// Saves what a standby copy that is being discarded can still give its node. Returns the copy unless that is all of it.
pub(super) fn spare(tx: &mut Transaction<'_>, copy: VolumeRecord) -> Option<VolumeRecord> {
    let state = &*tx.state;
    let set = Set { copies: vec![&copy] };
    if !copy.returned || set.fault().is_some() {
        return Some(copy);
    }
    if copy.copied_ms > 0 && drain_moves_volumes(state, &copy) == Some(false) {
        tx.put(retired(tx.state, copy, 0));
        return None;
    }
    // A node that has gone down meanwhile gets another attempt. Any other failure would repeat itself.
    let was_interrupted = copy.has_former_data && !volume::is_ready(state, set.node());
    let NodeVolume { namespace, seed_id, .. } = copy.spec();
    let seed = state.volume(namespace, seed_id).filter(|_| was_interrupted);
    if let Some(seed) = seed.cloned() {
        tx.put(VolumeRecord { reusable: true, ..seed });
    }
    Some(copy)
}

/// Stores a record that a node's report has changed, and acts on what that says about former data.
pub(in crate::volume) fn store_reported(tx: &mut Transaction<'_>, record: VolumeRecord) {
    let is_kept = record.spec().role() == Some(CopyRole::Kept);
    let is_unproven = record.spec().superseded_ms > 0 && (record.reusable || record.has_former_data);
    // A copy that was in use when it was found redundant may have got writes since.
    let earlier = tx.state.volume(&record.spec().namespace, &record.spec().name);
    let is_news = earlier.is_none_or(|earlier| reported(earlier) != reported(&record));
    match reported(&record) {
        FormerData::Modified if is_unproven => {
            tx.put(VolumeRecord { reusable: true, ..copies::as_kept(tx.state, record) });
        }
        FormerData::Foreign if is_unproven => copies::keep(tx, record),
        FormerData::Redundant if is_kept && is_news && is_idle(tx.state, &record) => {
            copies::erase(tx, &record)
        }
        FormerData::Foreign | FormerData::Redundant => {
            tx.put(VolumeRecord { reusable: false, ..record });
        }
        FormerData::Modified | FormerData::Unspecified => tx.put(record),
    }
}

/// Whether deleting a copy also deletes the data that it still has at its location.
#[must_use]
pub fn frees_location(state: &State, copy: &VolumeRecord) -> bool {
    let volume = copy.spec();
    let has_been_volume = volume.role() == Some(CopyRole::Kept) || volume.superseded_ms > 0;
    let is_own = !is_lost(copy) && !is_emptied(copy) && reported(copy) != FormerData::Foreign;
    let shares_location = |other: &VolumeRecord| {
        let NodeVolume { location, copy: of, .. } = other.spec();
        of.is_none()
            && other.home() == copy.home()
            && !location.is_empty()
            && overlaps(location, &volume.location)
    };
    !volume.location.is_empty()
        && has_been_volume
        && is_own
        && is_supported(state, copy)
        && !state.list::<VolumeRecord>("").any(shares_location)
}
