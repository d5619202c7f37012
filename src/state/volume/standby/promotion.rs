//! Puts a copy in a volume's place.

use quorate_model::{
    NodeStatus, RuntimeKind, Task, TaskState, TaskStatus,
    volume::{MAX_NAME, check_name},
};
use quorate_proto::{agent::NodeVolume, common::CopyRole};

use super::{
    discard, emptied::is_emptied, has_failed_disk, is_lost, original, promotable, shutdown, summary,
};
use crate::{
    ErrorKind, Rejection, State,
    apply::{Transaction, task},
    feature::Feature,
    notification::{self, AlertKind},
    pb::{Promotion, PromotionCause, VolumePromote, VolumeRecord},
    volume::{
        self, copies,
        groups::Group,
        locations, not_found,
        transfers::{self, stale},
        unavailable, users, wrong_state,
    },
};

/// What has happened to a group that can justify a promotion without a user.
#[must_use]
pub fn automatic_cause<'a>(state: &'a State, group: &Group<'a>) -> Option<PromotionCause> {
    let home = volume::node(state, group.node()?)?;
    if home.status == NodeStatus::Down {
        Some(PromotionCause::NodeDown)
    } else if group.volumes.iter().any(|record| is_lost(record)) {
        Some(PromotionCause::DataLost)
    } else if group.volumes.iter().any(|record| has_failed_disk(record)) {
        Some(PromotionCause::DiskFailed)
    } else if group.volumes.iter().any(|record| is_emptied(record)) {
        Some(PromotionCause::Emptied)
    } else {
        let has_lost_engine = state.has(Feature::MachineFaults) && home.has_lost_runtime(RuntimeKind::Docker);
        has_lost_engine.then_some(PromotionCause::EngineLost)
    }
}

/// Whether the copies that a promotion would use are known to have every write.
#[must_use]
pub fn is_lossless(state: &State, promote: &VolumePromote) -> bool {
    let group = Group::containing(state, &promote.namespace, &promote.name);
    let planned = plan(state, promote).unwrap_or_default();
    let set = super::Set { copies: planned.into_iter().map(|(_, copy)| copy).collect() };
    shutdown::is_lossless(state, &group, &set)
}

/// The names of the kept copies that a promotion would leave.
#[must_use]
pub fn kept_by(state: &State, promote: &VolumePromote) -> Vec<String> {
    let records = summary::of(state, promote, &plan(state, promote).unwrap_or_default(), "");
    records.into_iter().map(|(record, _)| record.kept).filter(|name| !name.is_empty()).collect()
}

/// The copies that a promotion would use, each with the name of the volume whose place it takes.
///
/// # Errors
/// Why the promotion is refused.
pub fn plan<'a>(
    state: &'a State,
    promote: &VolumePromote,
) -> Result<Vec<(String, &'a VolumeRecord)>, Rejection> {
    let VolumePromote { namespace, name, force, .. } = promote;
    let group = Group::containing(state, namespace, name);
    // Only the copy from before a volume was emptied is named by the leader.
    let applies = |cause| (cause == PromotionCause::Emptied) != promote.copy.is_empty();
    let is_outdated = promote.automatic && !automatic_cause(state, &group).is_some_and(applies);
    if !promote.copy.is_empty() {
        if is_outdated && state.has(Feature::Handovers) {
            return Err(stale());
        }
        return chosen_copies(state, promote);
    }
    state.volume(namespace, name).ok_or_else(|| not_found(namespace, name))?;
    let set = promotable(state, &group, name).map_err(wrong_state)?;
    // The primary may have been allowed to write alone since this was planned.
    if is_outdated || (promote.automatic && set.is_behind(&group)) {
        return Err(stale());
    }
    let is_available = group.volumes.iter().all(|member| unavailable(state, member).is_none());
    let is_half_dead = matches!(
        automatic_cause(state, &group),
        Some(PromotionCause::DiskFailed | PromotionCause::EngineLost)
    );
    let doubt = if is_available && !is_half_dead && set.emptied_ms().is_none() {
        Some(format!("volume {name} is available, and quorate volume move would lose no writes"))
    } else if let Some(other) = set.lacks(&group) {
        Some(format!("the tasks also mount volume {other}, which has no standby copy"))
    } else {
        group.immovable(state)
    };
    if let Some(doubt) = doubt.filter(|_| !force) {
        return Err(wrong_state(format!("{doubt}: pass --force to promote the copy anyway")));
    }
    Ok(set.copies.into_iter().map(|copy| (original(copy).to_owned(), copy)).collect())
}

/// The copy that a user has named, and those that were set aside together with it.
fn chosen_copies<'a>(
    state: &'a State,
    promote: &VolumePromote,
) -> Result<Vec<(String, &'a VolumeRecord)>, Rejection> {
    let chosen = chosen_copy(state, promote)?;
    let origin = |record: &VolumeRecord| record.spec().copy.as_ref().map(|of| (of.role, of.set));
    let is_own_copy = original(chosen) == promote.name;
    let mut planned = vec![(promote.name.clone(), chosen)];
    let group = Group::containing(state, &promote.namespace, &promote.name);
    for name in group.volumes.iter().map(|record| &record.spec().name).filter(|name| **name != promote.name) {
        let is_sibling = |other: &&VolumeRecord| {
            is_own_copy
                && original(other) == name
                && origin(other) == origin(chosen)
                && other.home() == chosen.home()
        };
        if let Some(sibling) = state.list::<VolumeRecord>(&format!("{}/", promote.namespace)).find(is_sibling)
        {
            let for_sibling =
                VolumePromote { name: name.clone(), copy: sibling.spec().name.clone(), ..promote.clone() };
            planned.push((name.clone(), chosen_copy(state, &for_sibling)?));
        } else if !promote.force {
            let place = if group.node() == chosen.home() { "" } else { ", on another node" };
            return Err(wrong_state(format!(
                "the tasks also mount volume {name}, which would stay as it is{place}: pass --force to promote the copy anyway"
            )));
        }
    }
    Ok(planned)
}

fn chosen_copy<'a>(state: &'a State, promote: &VolumePromote) -> Result<&'a VolumeRecord, Rejection> {
    let VolumePromote { namespace, name, copy: copy_name, force, .. } = promote;
    check_name("name", name, MAX_NAME).map_err(|invalid| Rejection::Invalid(invalid.into()))?;
    let record = state.volume(namespace, copy_name).ok_or_else(|| not_found(namespace, copy_name))?;
    let copy = record.spec();
    let replaced = state.volume(namespace, name).map(VolumeRecord::spec);
    let is_plain = |volume: &NodeVolume| {
        !volume.shared
            && volume.driver.is_empty()
            && (volume.location.is_empty() || state.has(Feature::ProtectedPaths))
    };
    let image_path = |volume: &NodeVolume| volume.image.as_ref().map(|image| image.path.clone());
    let fits = |volume: &NodeVolume| {
        let is_same_kind = image_path(volume) == image_path(copy) && volume.location == copy.location;
        is_plain(volume) && volume.copy.is_none() && is_same_kind
    };
    let is_misnamed = state.has(Feature::ProtectedPaths) && !locations::may_replace(copy, name);
    let is_usable = is_plain(copy) && !is_misnamed && !record.nodes.is_empty();
    if name == copy_name || !is_usable || !replaced.is_none_or(fits) {
        let why = "it needs two different local volumes of the same kind, of which the copy has data";
        return Err(wrong_state(format!("volume {copy_name} cannot take the place of {name}: {why}")));
    }
    replaced.map_or(Ok(()), copies::require_replaceable)?;
    if users(state, namespace).iter().any(|(mounted, _)| mounted == copy_name) {
        return Err(Rejection::new(
            ErrorKind::InUse,
            format!("volume {copy_name} is in use: stop its job first"),
        ));
    }
    // A move that has switched is ended by the promotion, and leaves its source behind.
    if copy.role() != Some(CopyRole::Retired) {
        transfers::require_idle(state, namespace, copy_name)?;
    }
    let is_incomplete = copy.copy.is_some() && record.copied_ms == 0;
    let incomplete = is_incomplete.then(|| format!("volume {copy_name} may be incomplete"));
    let doubt = incomplete.or_else(|| unavailable(state, record)).filter(|_| !force);
    doubt.map_or(Ok(record), |doubt| Err(wrong_state(format!("{doubt}: pass --force to promote it anyway"))))
}

pub(in crate::volume) fn promote(tx: &mut Transaction<'_>, promote: &VolumePromote) -> Result<(), Rejection> {
    let namespace = &promote.namespace;
    let planned = plan(tx.state, promote)?;
    let records = summary::of(tx.state, promote, &planned, &tx.edit.by);
    let planned: Vec<(String, String)> =
        planned.into_iter().map(|(name, copy)| (name, copy.spec().name.clone())).collect();
    let is_halted = is_lossless(tx.state, promote);
    crate::one_shot::repeat_lost(tx, promote);
    for (name, _) in &planned {
        if let Some(transfer) = transfers::active(tx.state, namespace, name).cloned() {
            transfers::fail(tx, transfer, "a copy was promoted");
        }
        copies::stop_tasks(tx, namespace, name)?;
    }
    // The node of a standby copy holds the successors back itself, for as long as its confirmations last.
    if promote.copy.is_empty() {
        for (name, _) in &planned {
            crate::fencing::stranded::forget_volume(tx, namespace, name);
        }
    }
    if is_halted {
        end_halted_tasks(tx, namespace, &promote.name);
    }
    for ((name, copy), (record, fate)) in planned.into_iter().zip(records) {
        let Some(copy) = tx.state.volume(namespace, &copy).cloned() else { continue };
        let replaced = tx.state.volume(namespace, &name).map(|record| record.spec().clone());
        // The other standby copies follow data that no longer counts.
        let others = [replaced.as_ref(), Some(copy.spec())].into_iter().flatten();
        let others = others.flat_map(|volume| copies::of(tx.state, volume, CopyRole::Standby));
        let others: Vec<VolumeRecord> = others.filter(|other| **other != copy).cloned().collect();
        for other in others {
            discard(tx, other);
        }
        let aside = copies::swap(tx, &name, copy.clone(), CopyRole::Kept);
        let aside = aside.and_then(|aside| tx.state.volume(namespace, &aside)).cloned();
        let former_node = aside.as_ref().and_then(VolumeRecord::home).unwrap_or_default().to_owned();
        if let Some(aside) = aside {
            fate.apply(tx, aside, &copy);
        }
        if tx.state.has(Feature::Handovers) {
            announce(tx, namespace, &name, record, &former_node);
        }
    }
    Ok(())
}

/// A shutdown has stopped these tasks, and they wait for the leader after the boot. Their successors need no fence.
fn end_halted_tasks(tx: &mut Transaction<'_>, namespace: &str, name: &str) {
    let placed = Group::containing(tx.state, namespace, name).placed_tasks(tx.state);
    let halted: Vec<Task> = placed.into_iter().cloned().collect();
    for old in halted {
        let status = TaskStatus { state: TaskState::Shutdown, at: tx.state.now(), ..old.status.clone() }
            .with_reason("its machine was shut down, and its standby copy was promoted");
        task::write_status(tx.state, tx.edit.at, &old, status, tx.events);
    }
}

/// Records and notifies a promotion in its own log entry, so that none can go unreported.
fn announce(tx: &mut Transaction<'_>, namespace: &str, name: &str, promotion: Promotion, former_node: &str) {
    let Some(record) = tx.state.volume(namespace, name).cloned() else { return };
    notification::fire(
        tx,
        AlertKind::VolumePromoted,
        namespace,
        &format!("volume {name}"),
        &promotion.message,
        former_node,
    );
    tx.put(VolumeRecord { promotion: Some(promotion), ..record });
}
