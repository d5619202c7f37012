//! Standby copies, and the promotion of a copy.

pub mod emptied;
pub mod former;
mod promotion;
pub mod shutdown;
mod summary;

use std::{collections::BTreeMap, time::Duration};

use quorate_base::time::Timestamp;
use quorate_model::Task;
use quorate_proto::{
    agent::DiskFault,
    common::{CopyRole, SyncState, VolumeTransferKind},
};

pub(super) use self::promotion::promote;
pub use self::promotion::{automatic_cause, is_lossless, kept_by, plan};
use super::{
    copies, disks,
    groups::Group,
    moves,
    transfers::{self, clip, stale},
    unavailable, wrong_state,
};
use crate::{
    Rejection, State,
    apply::Transaction,
    feature::{AgentFeatures as _, Feature},
    pb::{DiskPair, StandbyCreate, StandbyRelease, StandbyReport, VolumeRecord},
};

/// After this many updates in a row that its own node has failed, a copy is replaced.
const MAX_RECEIVER_ERRORS: u32 = 2;
/// Bounds the failed nodes that a record lists.
const MAX_FAILED_NODES: usize = 16;

/// What is wrong with data for which [`has_failed_disk`] holds.
pub const DISK_FAILED: &str = "its file system no longer accepts writes";

/// Standby copies that are updated together, and so show one moment.
#[derive(Debug, Clone, Default)]
pub struct Set<'a> {
    /// In the order of their volumes.
    pub copies: Vec<&'a VolumeRecord>,
}

impl<'a> Set<'a> {
    /// The node that has them.
    #[must_use]
    pub fn node(&self) -> &'a str {
        self.copies.first().and_then(|copy| copy.home()).unwrap_or_default()
    }

    /// The moment that they show. `None` while they are incomplete.
    #[must_use]
    pub fn copied_ms(&self) -> Option<u64> {
        self.copies.iter().map(|copy| copy.copied_ms).min().filter(|at| *at > 0)
    }

    /// Whether they are on a synchronous disk.
    #[must_use]
    pub fn is_synchronous(&self) -> bool {
        self.copies.iter().any(|copy| copy.spec().disk.is_some())
    }

    /// Whether they have every synced write. [`Self::copied_ms`] is then the time since which that is so.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.is_synchronous() && self.copies.iter().all(|copy| copy.sync_state() == SyncState::InSync)
    }

    /// Whether only a user may promote them, because they lack writes that were acknowledged as replicated.
    #[must_use]
    pub fn is_behind(&self, group: &Group<'_>) -> bool {
        (self.is_synchronous() || disks::is_used_by(group)) && !self.is_in_sync()
    }

    /// The span of writes that they lack at some moment. `None` while they are incomplete.
    #[must_use]
    pub fn age(&self, at: Timestamp) -> Option<Duration> {
        let copied = Timestamp::from_millis(self.copied_ms()?);
        Some(if self.is_in_sync() { Duration::ZERO } else { at.since(copied) })
    }

    /// Whether they are on the standby of this pair.
    #[must_use]
    pub fn is_standby_of(&self, pair: &DiskPair) -> bool {
        pair.standby.as_ref().is_some_and(|disk| self.disk_id() == Some(&disk.id))
    }

    fn disk_id(&self) -> Option<&'a str> {
        self.copies.first().and_then(|copy| copy.spec().disk_id())
    }

    /// Whether they are unfinished, and serve no purpose once others have replaced them. `pair` has their volumes.
    #[must_use]
    pub fn is_expendable(&self, pair: Option<&DiskPair>) -> bool {
        // That disk may have caught up unrecorded, and then taken writes that a failed primary lacks.
        let is_last_linked =
            pair.and_then(DiskPair::last_linked_standby).is_some_and(|id| self.disk_id() == Some(id));
        // One that has found other data in its place marks its node as unfit.
        let is_occupied = self.copies.iter().any(|copy| copies::is_occupied(copy));
        self.copied_ms().is_none() && !is_last_linked && !is_occupied
    }

    /// Their names.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.copies.iter().map(|copy| copy.spec().name.clone()).collect()
    }

    /// The copy of a volume.
    #[must_use]
    pub fn copy_of(&self, name: &str) -> Option<&'a VolumeRecord> {
        self.copies.iter().copied().find(|copy| original(copy) == name)
    }

    /// A volume of the group that has no copy here.
    #[must_use]
    pub fn lacks<'b>(&self, group: &Group<'b>) -> Option<&'b str> {
        group
            .volumes
            .iter()
            .map(|record| record.spec().name.as_str())
            .find(|name| self.copy_of(name).is_none())
    }

    /// Whether their node is ready, and has all of them.
    #[must_use]
    pub fn is_available(&self, state: &State) -> bool {
        self.copies.iter().all(|copy| unavailable(state, copy).is_none())
    }

    /// Whether their node has reported that the data of one is gone.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.copies.iter().any(|copy| is_lost(copy))
    }

    /// Why their node cannot keep them, if it has reported that or keeps failing their updates.
    #[must_use]
    pub fn fault(&self) -> Option<&'a str> {
        self.copies.iter().copied().find_map(|copy| {
            let reported = copy.nodes.values().map(|one| &one.error).find(|error| !error.is_empty());
            let repeated = (copy.receiver_errors >= MAX_RECEIVER_ERRORS).then_some(&copy.copy_error);
            reported.or(repeated).map(String::as_str).or_else(|| has_failed_disk(copy).then_some(DISK_FAILED))
        })
    }

    /// Whether there is a copy of the same size and kind for each volume of the group.
    #[must_use]
    pub fn matches(&self, group: &Group<'_>) -> bool {
        group.volumes.iter().map(|record| record.spec()).all(|volume| {
            self.copy_of(&volume.name).map(VolumeRecord::spec).is_some_and(|copy| {
                copy.size_bytes == volume.size_bytes && copy.disk.is_some() == volume.disk.is_some()
            })
        })
    }
}

fn original(copy: &VolumeRecord) -> &str {
    copy.spec().copy.as_ref().map_or("", |of| &of.volume)
}

/// The standby copies of a group, oldest set first.
#[must_use]
pub fn sets<'a>(state: &'a State, group: &Group<'a>) -> Vec<Set<'a>> {
    let mut sets = BTreeMap::<_, Set<'a>>::new();
    for copy in group.volumes.iter().flat_map(|record| copies::of(state, record.spec(), CopyRole::Standby)) {
        let number = copy.spec().copy.as_ref().map(|of| of.set);
        sets.entry((number, copy.home())).or_default().copies.push(copy);
    }
    sets.into_values().collect()
}

/// A record that stands for the local data of a task. The rest of its group is on the same node, and is copied with it.
#[must_use]
pub fn data_of<'a>(state: &'a State, task: &Task) -> Option<&'a VolumeRecord> {
    let namespace = state.job(task.job)?.namespace.as_str();
    let mut mounted = super::mounted_by(state, task).filter_map(|name| state.volume(namespace, &name));
    let record = mounted.find(|record| record.home().is_some())?;
    Some(super::locations::holder(state, record).unwrap_or(record))
}

/// The newest standby copy of [`data_of`]. It is cheaper to find than the task's group.
#[must_use]
pub fn copy_for<'a>(state: &'a State, task: &Task) -> Option<&'a VolumeRecord> {
    let all = copies::of(state, data_of(state, task)?.spec(), CopyRole::Standby);
    all.filter(|copy| !copies::is_occupied(copy)).max_by_key(|copy| set_number(copy))
}

/// Orders copies by their creation.
#[must_use]
pub fn set_number(copy: &VolumeRecord) -> u64 {
    copy.spec().copy.as_ref().map_or(0, |of| of.set)
}

/// The set that a promotion of this volume uses: the most recent one that can be read.
///
/// # Errors
/// Why there is none.
pub fn promotable<'a>(state: &'a State, group: &Group<'a>, name: &str) -> Result<Set<'a>, String> {
    let mut complete = sets(state, group);
    complete.retain(|set| set.copy_of(name).is_some() && set.copied_ms().is_some());
    let unusable = |copy: &&VolumeRecord| {
        unavailable(state, copy).or_else(|| has_failed_disk(copy).then(|| DISK_FAILED.to_owned()))
    };
    let obstacle = |set: &Set<'_>| set.copies.iter().find_map(unusable);
    let best = complete
        .into_iter()
        .max_by_key(|set| (obstacle(set).is_none(), !set.is_behind(group), set.copied_ms()));
    let best = best.ok_or_else(|| format!("volume {name} has no complete standby copy"))?;
    obstacle(&best).map_or(Ok(best), |why| Err(format!("the standby copy cannot be used: {why}")))
}

/// Whether the node of a volume or a copy has reported that its data is gone.
#[must_use]
pub fn is_lost(record: &VolumeRecord) -> bool {
    record.nodes.values().any(|one| one.lost)
}

/// Whether the node of a volume or a copy has reported that its file system has stopped accepting writes, or that its
/// synchronous disk cannot serve.
#[must_use]
pub fn has_failed_disk(record: &VolumeRecord) -> bool {
    record.disk_fault() != DiskFault::Unspecified || record.nodes.values().any(|one| one.disk_failed)
}

/// The set that a move to `node` updates and switches to, instead of copying everything again.
#[must_use]
pub fn reusable<'a>(state: &'a State, group: &Group<'a>, node: &str) -> Option<Set<'a>> {
    // Older agents do not report whether a container could still write during the last update.
    let is_current = |name| super::node(state, name).is_some_and(|one| one.facts.has(Feature::Handovers));
    let takes_tasks = super::node(state, node).is_some_and(|one| one.takes_tasks());
    if !state.has(Feature::Handovers)
        || !takes_tasks
        || !is_current(node)
        || !group.node().is_some_and(is_current)
    {
        return None;
    }
    if disks::is_used_by(group) {
        // The move waits until it has caught up.
        let pair = disks::of_group(state, group)?;
        let is_usable = |set: &Set<'_>| set.node() == node && set.matches(group) && set.fault().is_none();
        return sets(state, group).into_iter().find(|set| set.is_standby_of(pair) && is_usable(set));
    }
    sets(state, group).into_iter().rfind(|set| {
        let is_intact = set.copied_ms().is_some() && set.fault().is_none() && set.emptied_ms().is_none();
        // A move's own passes need no pause, and so succeed where updates do not.
        let is_updated = set.copies.iter().all(|copy| copy.copy_error.is_empty());
        set.node() == node && set.matches(group) && is_intact && is_updated
    })
}

/// The nodes on which the copies in `sets` and their predecessors have failed, oldest first.
#[must_use]
pub fn failed_nodes<'a>(sets: &[Set<'a>]) -> Vec<&'a str> {
    let newest = sets.last().and_then(|set| set.copies.first().copied());
    let mut nodes: Vec<&str> =
        newest.iter().flat_map(|copy| &copy.failed_nodes).map(String::as_str).collect();
    for set in sets.iter().filter(|set| set.fault().is_some()) {
        nodes.retain(|node| *node != set.node());
        nodes.push(set.node());
    }
    nodes.split_off(nodes.len().saturating_sub(MAX_FAILED_NODES))
}

/// The group of a volume, if it can get new copies.
fn copyable_group<'a>(state: &'a State, namespace: &str, name: &str) -> Result<Group<'a>, Rejection> {
    let backup =
        transfers::active(state, namespace, name).filter(|one| one.kind() == VolumeTransferKind::Backup);
    if backup.is_none() || !state.has(Feature::StackBackups) {
        return moves::movable_group(state, namespace, name);
    }
    // A backup can take hours, and replaces no volume.
    let group = Group::containing(state, namespace, name);
    let unreadable = || group.volumes.iter().find_map(|record| unavailable(state, record));
    let obstacle = group.immovable(state).or_else(unreadable);
    obstacle.map_or(Ok(group), |why| Err(wrong_state(why)))
}

pub(super) fn create(tx: &mut Transaction<'_>, create: &StandbyCreate) -> Result<(), Rejection> {
    let before = tx.state.clone();
    let group = copyable_group(&before, &create.namespace, &create.name)?;
    if group.node() == Some(&create.node) {
        return Err(stale());
    }
    let pair = disks::of_group(&before, &group);
    if pair.is_some() {
        disks::require_support(&before, &create.node)?;
    } else if disks::is_used_by(&group) {
        return Err(stale());
    }
    let existing = sets(&before, &group);
    let failed: Vec<String> = failed_nodes(&existing).into_iter().map(str::to_owned).collect();
    // A complete set stays until the new one is. Without this, failed attempts would pile up.
    let unfinished = existing.into_iter().filter(|set| set.is_expendable(pair));
    // So does former data, which shows an earlier moment in full.
    let is_last_resort = |set: &Set<'_>| set.node() != create.node && set.has_sole_former_data(&before);
    let unfinished = unfinished.filter(|set| !is_last_resort(set));
    let unfinished: Vec<VolumeRecord> = unfinished.flat_map(|set| set.copies).cloned().collect();
    let names = former::create_copies(tx, &before, &group, &create.node)?;
    if let Some(pair) = pair {
        disks::replace_standby(tx, pair, &names);
    }
    if tx.state.has(Feature::Handovers) && !failed.is_empty() {
        for copy in named(tx.state, &create.namespace, &names)? {
            tx.put(VolumeRecord { failed_nodes: failed.clone(), ..copy });
        }
    }
    for copy in unfinished {
        discard(tx, copy);
    }
    Ok(())
}

/// Deletes a standby copy, unless it may be the best data there is.
fn discard(tx: &mut Transaction<'_>, copy: VolumeRecord) {
    if copy.emptied_ms > 0 {
        copies::keep(tx, copy);
    } else if is_lost(&copy) {
        copies::erase(tx, &copy);
    } else if let Some(copy) = former::spare(tx, copy) {
        copies::release(tx, copy);
    }
}

fn named(state: &State, namespace: &str, names: &[String]) -> Result<Vec<VolumeRecord>, Rejection> {
    let find = |name: &String| {
        let record = state.volume(namespace, name);
        record.filter(|record| record.spec().role() == Some(CopyRole::Standby)).cloned().ok_or_else(stale)
    };
    names.iter().map(find).collect()
}

pub(super) fn report(tx: &mut Transaction<'_>, report: &StandbyReport) -> Result<(), Rejection> {
    for mut copy in named(tx.state, &report.namespace, &report.copies)? {
        if report.confirmed_ms > 0 && tx.state.has(Feature::Fences) {
            copy.confirmed_ms = tx.state.limit_past(report.confirmed_ms);
            tx.put(copy);
            continue;
        }
        copy.copied_ms = report.copied_ms.map_or(copy.copied_ms, |at| tx.state.limit_past(at));
        copy.has_former_data &= report.copied_ms.is_none();
        copy.copy_error = clip(&report.error);
        if tx.state.has(Feature::CopiedOneShots) {
            copy.copied_revision = copy.copied_revision.max(report.copied_revision);
        }
        if tx.state.has(Feature::Handovers) {
            record_details(&mut copy, report);
        }
        tx.put(copy);
    }
    Ok(())
}

fn record_details(copy: &mut VolumeRecord, report: &StandbyReport) {
    copy.last_update = shutdown::last_update(copy, report);
    if report.error.is_empty() {
        copy.pause_ms = report.pause_ms;
        copy.update_ms = report.update_ms;
        copy.copy_warnings.clone_from(&report.warnings);
        copy.receiver_errors = 0;
    } else if report.is_receiver_error {
        copy.receiver_errors = copy.receiver_errors.saturating_add(1);
    }
}

pub(super) fn release(tx: &mut Transaction<'_>, release: &StandbyRelease) -> Result<(), Rejection> {
    let find = |name: &String| {
        let record = tx.state.volume(&release.namespace, name);
        let is_spare =
            |copy: &&VolumeRecord| copy.spec().role() == Some(CopyRole::Standby) || former::is_retired(copy);
        record.filter(is_spare).cloned().ok_or_else(stale)
    };
    for copy in release.copies.iter().map(find).collect::<Result<Vec<_>, _>>()? {
        // A pair would record its copy again.
        if let Some(pair) = disks::of_volume(tx.state, copy.spec()).cloned() {
            disks::unpair(tx, pair);
        }
        discard(tx, copy);
    }
    Ok(())
}
