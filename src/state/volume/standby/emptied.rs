//! Volumes whose files have all vanished under a running task.
//!
//! That is a disaster for a database and routine for a spool directory. The standby copies from before are therefore held,
//! and then promoted or set aside. They are never updated or deleted.

use quorate_proto::common::CopyRole;

use super::{Set, is_lost, named, sets};
use crate::{
    Rejection, State,
    apply::Transaction,
    pb::{StandbyKeep, VolumeAccept, VolumeRecord},
    volume::{copies, groups::Group, not_found, wrong_state},
};

impl Set<'_> {
    /// When one of their volumes was emptied, if they show the data from before.
    #[must_use]
    pub fn emptied_ms(&self) -> Option<u64> {
        self.copies.iter().map(|copy| copy.emptied_ms).filter(|at| *at > 0).min()
    }
}

/// Whether the node of a volume has reported it as emptied.
#[must_use]
pub fn is_emptied(record: &VolumeRecord) -> bool {
    record.nodes.values().any(|one| one.emptied)
}

/// The most recent standby copies of a group that show the data from before it was emptied.
#[must_use]
pub fn held<'a>(state: &'a State, group: &Group<'a>) -> Option<Set<'a>> {
    sets(state, group).into_iter().filter(|set| set.emptied_ms().is_some()).max_by_key(Set::copied_ms)
}

/// The most recent standby or kept copy that shows a volume before it was emptied.
#[must_use]
pub fn earlier_copy<'a>(state: &'a State, record: &'a VolumeRecord) -> Option<&'a VolumeRecord> {
    let all = [CopyRole::Standby, CopyRole::Kept]
        .into_iter()
        .flat_map(|role| copies::of(state, record.spec(), role));
    all.filter(|copy| copy.emptied_ms > 0).max_by_key(|copy| (copy.emptied_ms, copy.copied_ms))
}

/// Holds or releases the complete standby copies of a volume. Call it before `record` is stored.
pub(in crate::volume) fn note(tx: &mut Transaction<'_>, record: &VolumeRecord) {
    let volume = record.spec();
    let was_emptied = tx.state.volume(&volume.namespace, &volume.name).is_some_and(is_emptied);
    if was_emptied == is_emptied(record) {
        return;
    }
    let emptied_ms = if was_emptied { 0 } else { tx.state.now().as_millis() };
    let complete = copies::of(tx.state, volume, CopyRole::Standby).filter(|copy| copy.copied_ms > 0);
    for copy in complete.cloned().collect::<Vec<_>>() {
        tx.put(VolumeRecord { emptied_ms, ..copy });
    }
}

pub(in crate::volume) fn keep(tx: &mut Transaction<'_>, keep: &StandbyKeep) -> Result<(), Rejection> {
    for copy in named(tx.state, &keep.namespace, &keep.copies)? {
        copies::keep(tx, copy);
    }
    Ok(())
}

pub(in crate::volume) fn accept(tx: &mut Transaction<'_>, accept: &VolumeAccept) -> Result<(), Rejection> {
    let VolumeAccept { namespace, name } = accept;
    let mut record = tx.state.volume(namespace, name).ok_or_else(|| not_found(namespace, name))?.clone();
    let was_lost = is_lost(&record);
    if !was_lost && !is_emptied(&record) {
        return Err(wrong_state(format!(
            "no data of volume {name} has vanished, so there is nothing to accept"
        )));
    }
    if was_lost {
        // Their successors start at once.
        copies::stop_tasks(tx, namespace, name)?;
    }
    // The next update would replace what may be the only good data.
    let group = Group::containing(tx.state, namespace, name);
    let mut earlier = sets(tx.state, &group);
    earlier.retain(|set| set.copied_ms().is_some() && (was_lost || set.emptied_ms().is_some()));
    for copy in earlier.into_iter().flat_map(|set| set.copies).cloned().collect::<Vec<_>>() {
        copies::keep(tx, copy);
    }
    let volume = record.volume.get_or_insert_default();
    volume.accepted_ms = tx.state.now().as_millis().max(volume.accepted_ms.saturating_add(1));
    for report in record.nodes.values_mut().filter(|report| report.lost || report.emptied) {
        report.lost = false;
        report.emptied = false;
        report.error.clear();
    }
    tx.put(record);
    Ok(())
}
