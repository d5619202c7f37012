//! Standby copies, and the promotion of a copy.

use std::collections::BTreeMap;

use quorate_model::{
    NodeStatus,
    volume::{MAX_NAME, check_name},
};
use quorate_proto::{agent::NodeVolume, common::CopyRole};

use super::{
    copies,
    groups::Group,
    moves, not_found,
    transfers::{self, clip, stale},
    unavailable, users, wrong_state,
};
use crate::{
    ErrorKind, Rejection, State,
    apply::Transaction,
    pb::{StandbyCreate, StandbyRelease, StandbyReport, VolumePromote, VolumeRecord},
};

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

    /// Whether there is a copy of the same size for each volume of the group.
    #[must_use]
    pub fn matches(&self, group: &Group<'_>) -> bool {
        group.volumes.iter().map(|record| record.spec()).all(|volume| {
            self.copy_of(&volume.name).is_some_and(|copy| copy.spec().size_bytes == volume.size_bytes)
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

/// The set that a promotion of this volume uses: the most recent one that can be read.
///
/// # Errors
/// Why there is none.
pub fn promotable<'a>(state: &'a State, group: &Group<'a>, name: &str) -> Result<Set<'a>, String> {
    let mut complete = sets(state, group);
    complete.retain(|set| set.copy_of(name).is_some() && set.copied_ms().is_some());
    let obstacle = |set: &Set<'_>| set.copies.iter().find_map(|copy| unavailable(state, copy));
    let best = complete.into_iter().max_by_key(|set| (obstacle(set).is_none(), set.copied_ms()));
    let best = best.ok_or_else(|| format!("volume {name} has no complete standby copy"))?;
    obstacle(&best).map_or(Ok(best), |why| Err(format!("the standby copy cannot be used: {why}")))
}

pub(super) fn create(tx: &mut Transaction<'_>, create: &StandbyCreate) -> Result<(), Rejection> {
    let group = moves::movable_group(tx.state, &create.namespace, &create.name)?;
    if group.node() == Some(&create.node) {
        return Err(stale());
    }
    let volumes: Vec<NodeVolume> = group.volumes.iter().map(|record| record.spec().clone()).collect();
    // A complete set stays until the new one is. Without this, failed attempts would pile up.
    let unfinished = sets(tx.state, &group).into_iter().filter(|set| set.copied_ms().is_none());
    let unfinished: Vec<VolumeRecord> = unfinished.flat_map(|set| set.copies).cloned().collect();
    copies::create(tx, &Vec::from_iter(&volumes), &create.node, CopyRole::Standby)?;
    for copy in unfinished {
        copies::release(tx, copy);
    }
    Ok(())
}

fn named(state: &State, namespace: &str, names: &[String]) -> Result<Vec<VolumeRecord>, Rejection> {
    let find = |name: &String| {
        let record = state.volume(namespace, name);
        record.filter(|record| record.spec().role() == Some(CopyRole::Standby)).cloned().ok_or_else(stale)
    };
    names.iter().map(find).collect()
}

pub(super) fn report(tx: &mut Transaction<'_>, report: &StandbyReport) -> Result<(), Rejection> {
    for copy in named(tx.state, &report.namespace, &report.copies)? {
        let copied_ms = report.copied_ms.map_or(copy.copied_ms, |at| tx.state.limit_past(at));
        tx.put(VolumeRecord { copied_ms, copy_error: clip(&report.error), ..copy });
    }
    Ok(())
}

pub(super) fn release(tx: &mut Transaction<'_>, release: &StandbyRelease) -> Result<(), Rejection> {
    for copy in named(tx.state, &release.namespace, &release.copies)? {
        copies::release(tx, copy);
    }
    Ok(())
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
    if !promote.copy.is_empty() {
        return chosen_copies(state, promote);
    }
    let record = state.volume(namespace, name).ok_or_else(|| not_found(namespace, name))?;
    let group = Group::containing(state, namespace, name);
    let set = promotable(state, &group, name).map_err(wrong_state)?;
    let home = record.home().and_then(|home| super::node(state, home));
    if promote.automatic && home.is_none_or(|node| node.status != NodeStatus::Down) {
        return Err(stale());
    }
    let is_available = group.volumes.iter().all(|member| unavailable(state, member).is_none());
    let doubt = if is_available {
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
    let is_plain =
        |volume: &NodeVolume| !volume.shared && volume.driver.is_empty() && volume.location.is_empty();
    let image_path = |volume: &NodeVolume| volume.image.as_ref().map(|image| image.path.clone());
    let fits = |volume: &NodeVolume| {
        is_plain(volume) && volume.copy.is_none() && image_path(volume) == image_path(copy)
    };
    if name == copy_name || !is_plain(copy) || record.nodes.is_empty() || !replaced.is_none_or(fits) {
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

pub(super) fn promote(tx: &mut Transaction<'_>, promote: &VolumePromote) -> Result<(), Rejection> {
    let namespace = &promote.namespace;
    let planned = plan(tx.state, promote)?;
    let planned: Vec<(String, String)> =
        planned.into_iter().map(|(name, copy)| (name, copy.spec().name.clone())).collect();
    for (name, _) in &planned {
        if let Some(transfer) = transfers::active(tx.state, namespace, name).cloned() {
            transfers::fail(tx, transfer, "a copy was promoted");
        }
        copies::stop_tasks(tx, namespace, name)?;
    }
    for (name, copy) in planned {
        let Some(copy) = tx.state.volume(namespace, &copy).cloned() else { continue };
        let replaced = tx.state.volume(namespace, &name).map(|record| record.spec().clone());
        // The other standby copies follow data that no longer counts.
        let others = [replaced.as_ref(), Some(copy.spec())].into_iter().flatten();
        let others = others.flat_map(|volume| copies::of(tx.state, volume, CopyRole::Standby));
        let others: Vec<VolumeRecord> = others.filter(|other| **other != copy).cloned().collect();
        for other in others {
            copies::release(tx, other);
        }
        copies::swap(tx, &name, copy, CopyRole::Kept);
    }
    Ok(())
}
