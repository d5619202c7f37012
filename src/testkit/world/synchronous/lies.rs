//! The ways in which the files of a disk go wrong without an error, on either machine, while that runs or is off.
//!
//! These combinations are left out, because two copies without checksums cannot survive them:
//!
//! - **No good copy is left.** A copy is spoiled only while the other is whole and has every acknowledged write. Until it is
//!   repaired, no other copy is spoiled and no disk fails.
//! - **The cluster cannot know that the standby is good.** A primary is spoiled only while its standby is recorded as in sync,
//!   and it has not asked to write alone. No move may take that standby away until the primary is repaired. Otherwise the
//!   volume rightly waits for a user.
//! - **A primary's damage leaves no trace.** That is an image which is not older than the recorded stamp, and an overwritten
//!   block or a lost write that no agent sees. A comparison finds the difference, but not which side is right.
//! - **A second fault follows damage that the files do not show** ([`Lie::is_lasting`]). Until the cluster has recorded such
//!   damage, it could promote the copy, and an agent that restarts would forget it. So no other fault is active then, except
//!   that a standby's own machine or agent may be down.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model::disk::Data;
use quorate_state::{
    pb::{DiskPair, PairedDisk},
    volume::{self, VolumeTransfer},
};

use super::{World, Writes, faults::Kind, kernel::Disk, pair};
use crate::{counters::Sometimes, generate::pick};

/// The probability that images are taken in one tick.
const IMAGE_CHANCE: f64 = 0.04;
/// How many images of each disk are kept.
const IMAGES: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lie {
    /// To an image from before the recorded stamp. DRBD's generation may well be the same.
    RolledBack,
    /// To a later one.
    JustRolledBack,
    CutShort,
    Removed,
    /// Another program destroys the file system, so that the disk cannot be mounted.
    Wiped,
    /// Another program destroys some writes.
    Overwritten,
    /// A flush fails, and DRBD acknowledges the writes.
    LostWrites,
}

const LIES: [Lie; 8] = [
    Lie::RolledBack,
    Lie::RolledBack,
    Lie::JustRolledBack,
    Lie::CutShort,
    Lie::Removed,
    Lie::Wiped,
    Lie::Overwritten,
    Lie::LostWrites,
];

impl Lie {
    /// Whether any later agent finds it in the files, before a task can use them.
    const fn is_lasting(self) -> bool {
        matches!(self, Self::RolledBack | Self::CutShort | Self::Removed | Self::Wiped)
    }

    const fn counter(self) -> Sometimes {
        match self {
            Self::RolledBack => Sometimes::DiskRolledBack,
            Self::JustRolledBack => Sometimes::DiskJustRolledBack,
            Self::CutShort => Sometimes::DiskCutShort,
            Self::Removed => Sometimes::DiskRemoved,
            Self::Wiped => Sometimes::DiskWiped,
            Self::Overwritten => Sometimes::DiskOverwritten,
            Self::LostWrites => Sometimes::DiskLostWrites,
        }
    }
}

/// The copy that is spoiled.
struct Spoiled {
    id: String,
    was_primary: bool,
    /// The pair's session at the time.
    session: u64,
    /// The number of the disk's stamp at the time.
    stamp: u64,
    /// Whether an agent has handed it to the kernel since, and so has examined it.
    is_reattached: bool,
    /// Whether other faults must wait.
    needs_calm: bool,
}

/// The lies of one seed.
#[derive(Default)]
pub(super) struct Lies {
    images: BTreeMap<String, VecDeque<Disk>>,
    spoiled: Option<Spoiled>,
    /// The disks that have asked to write alone, with the sessions in which they did.
    pub(super) alone_claims: BTreeSet<(String, u64)>,
}

impl Lies {
    /// Whether a fault may begin.
    pub(super) fn allow(&self, kind: Kind) -> bool {
        self.spoiled.as_ref().is_none_or(|spoiled| {
            let is_move = matches!(kind, Kind::Drain | Kind::Conversion);
            !(spoiled.needs_calm || kind == Kind::BadDisk || (is_move && spoiled.was_primary))
        })
    }

    /// Whether the cluster may not have had a chance to learn that this standby lacks writes.
    pub(super) fn excuse(&self, id: &str, session: u64) -> bool {
        let spoiled = self.spoiled.as_ref().filter(|spoiled| spoiled.id == id);
        spoiled.is_some_and(|spoiled| !spoiled.is_reattached || spoiled.session == session)
    }

    pub(super) fn note_attachment(&mut self, id: &str) {
        self.spoiled.iter_mut().for_each(|spoiled| spoiled.is_reattached |= spoiled.id == id);
    }
}

fn stamp_number(disk: &Disk) -> u64 {
    disk.files.stamp.map_or(0, |stamp| stamp.record.number)
}

impl World {
    /// Tells a lie with this probability, if one is possible.
    pub(super) fn run_lies(&mut self, chance: f64) {
        if chance == 0.0 {
            return;
        }
        let Some(pair) = pair(&self.state).cloned() else { return };
        self.follow_repair(&pair);
        if self.rng.chance(IMAGE_CHANCE) {
            self.take_images(&pair);
        }
        if self.synchronous.lies.spoiled.is_none() && self.rng.chance(chance) {
            let lie = pick(&mut self.rng, &LIES, Lie::Removed);
            let is_primary = self.rng.chance(0.4);
            let outage = pick(&mut self.rng, &[None, Some(Kind::AgentStopped), Some(Kind::PowerCut)], None);
            self.try_lie(&pair, lie, is_primary, outage);
        }
    }

    fn take_images(&mut self, pair: &DiskPair) {
        let spoiled = self.synchronous.lies.spoiled.as_ref().map(|spoiled| &spoiled.id);
        let sound = pair.disks().filter(|disk| Some(&disk.id) != spoiled);
        for disk in sound.filter_map(|disk| self.synchronous.kernel.disk(&disk.id)) {
            let images = self.synchronous.lies.images.entry(disk.id.clone()).or_default();
            images.push_front(disk.image());
            images.truncate(IMAGES);
        }
    }

    fn follow_repair(&mut self, pair: &DiskPair) {
        let is_replicating = pair.is_in_sync() && self.is_replicating(pair);
        let Some(spoiled) = &mut self.synchronous.lies.spoiled else { return };
        let standby = pair.standby.as_ref().filter(|standby| standby.id == spoiled.id && !pair.is_in_sync());
        let is_recorded = standby.is_some_and(|standby| {
            let is_doubted = standby.stamp.is_some_and(|stamp| stamp.doubted > spoiled.stamp);
            standby.fault().is_damage() || (is_doubted && !spoiled.was_primary)
        });
        spoiled.needs_calm &= !is_recorded;

        let kernel = &self.synchronous.kernel;
        let is_repaired = kernel.disk(&spoiled.id).is_none_or(|disk| {
            let is_paired = pair.disks().any(|one| one.id == spoiled.id);
            let has_all = disk.has_file_system() && disk.writes.covers(&self.synchronous.client.acknowledged);
            is_paired && is_replicating && has_all && pair.session != spoiled.session && spoiled.is_reattached
        });
        if is_repaired {
            self.synchronous.lies.spoiled = None;
            self.counters.record(Sometimes::SpoiledCopyRepaired);
        }
    }

    /// `outage` strikes the victim's machine just before.
    fn try_lie(&mut self, pair: &DiskPair, lie: Lie, is_primary: bool, outage: Option<Kind>) -> Option<()> {
        let (primary, standby) = (pair.primary(), pair.standby.as_ref()?);
        let (victim, other) = if is_primary { (primary, standby) } else { (standby, primary) };
        let disk = self.synchronous.kernel.disk(&victim.id)?;
        let (machine, stamp) = (disk.machine, stamp_number(disk));
        let has_target = victim.stamp_number() > 0
            && !self.synchronous.kernel.is_frozen[machine]
            && (lie != Lie::LostWrites || (disk.volatile.is_attached && outage != Some(Kind::PowerCut)));
        let is_survivable = self.is_good_copy(other)
            && if is_primary {
                self.may_spoil_primary(pair, lie, outage)
            } else {
                lie.is_lasting() || self.is_calm()
            };
        if !has_target || !is_survivable {
            return None;
        }
        let image = self.choose_image(victim, lie);
        if image.is_none() && matches!(lie, Lie::RolledBack | Lie::JustRolledBack) {
            return None;
        }

        if let Some(kind) = outage {
            self.strike(kind, machine);
        }
        self.line(|| format!("lie: {} on n{machine} is {lie:?}", victim.id));
        self.counters.record(lie.counter());
        self.spoil(&victim.id, lie, image);
        self.synchronous.lies.spoiled = Some(Spoiled {
            id: victim.id.clone(),
            was_primary: is_primary,
            session: pair.session,
            stamp,
            is_reattached: false,
            needs_calm: !is_lasting_on(lie, is_primary),
        });
        // The cluster then promotes the spoiled copy.
        if !is_primary && lie.is_lasting() && self.rng.chance(0.4) {
            let kind =
                pick(&mut self.rng, &[Kind::PowerCut, Kind::CableCut, Kind::FileSystemError], Kind::PowerCut);
            self.strike(kind, self.agent_named(&other.node)?);
        }
        Some(())
    }

    fn is_good_copy(&self, copy: &PairedDisk) -> bool {
        let is_good = |disk: &Disk| {
            let is_whole =
                disk.data == Data::UpToDate && !disk.volatile.has_failed && !disk.files.is_unflushed;
            is_whole && disk.writes.covers(&self.synchronous.client.acknowledged)
        };
        let has_bad_disk = self.synchronous.faults.has_anywhere(Kind::BadDisk)
            || self.synchronous.kernel.disks.iter().any(Disk::hides_failure);
        !has_bad_disk && self.synchronous.kernel.disk(&copy.id).is_some_and(is_good)
    }

    fn may_spoil_primary(&self, pair: &DiskPair, lie: Lie, outage: Option<Kind>) -> bool {
        let id = &pair.primary().id;
        let has_asked = self.synchronous.lies.alone_claims.contains(&(id.clone(), pair.session));
        let is_mounted = self.synchronous.kernel.disk(id).is_some_and(|disk| disk.volatile.is_mounted);
        let is_seen = is_mounted && outage.is_none() && self.is_calm();
        pair.is_in_sync() && !has_asked && !self.may_move() && (is_lasting_on(lie, true) || is_seen)
    }

    fn may_move(&self) -> bool {
        self.state.list::<VolumeTransfer>("").any(VolumeTransfer::is_active)
            || self.state.nodes().any(|node| node.drain.is_some())
            || [Kind::Drain, Kind::Conversion]
                .into_iter()
                .any(|kind| self.synchronous.faults.has_anywhere(kind))
    }

    /// Whether no fault is active, and the cluster has got over the last.
    pub(super) fn is_calm(&self) -> bool {
        let are_nodes_ready =
            self.state.nodes().all(|node| volume::is_ready(&self.state, node.name.as_str()));
        let is_serving = self.synchronous.client.is_served(self.now)
            && pair(&self.state).is_some_and(|pair| !pair.is_on_trial);
        self.synchronous.faults.is_quiet(self.now) && are_nodes_ready && is_serving && !self.may_move()
    }

    fn choose_image(&mut self, victim: &PairedDisk, lie: Lie) -> Option<Disk> {
        let fits = |image: &&Disk| (stamp_number(image) < victim.stamp_number()) == (lie == Lie::RolledBack);
        let images: Vec<&Disk> = self.synchronous.lies.images.get(&victim.id)?.iter().filter(fits).collect();
        images.get(self.rng.below(images.len().max(1) as u64) as usize).copied().cloned()
    }

    fn spoil(&mut self, id: &str, lie: Lie, image: Option<Disk>) {
        let Some(disk) = self.synchronous.kernel.disk_mut(id) else { return };
        let mut left = disk.writes.clone();
        let kept = left.end().saturating_sub(self.rng.between(1, 50) as usize).max(1);
        match lie {
            Lie::RolledBack | Lie::JustRolledBack => {
                image.into_iter().for_each(|image| disk.roll_back(image))
            }
            Lie::Removed => disk.files.are_removed = true,
            Lie::Wiped => {
                left.remove(&Writes::file_system());
                disk.overwrite(left);
            }
            Lie::CutShort | Lie::Overwritten => {
                left.limit_to(&Writes::below(kept));
                disk.overwrite(left);
                disk.files.is_cut_short |= lie == Lie::CutShort;
            }
            Lie::LostWrites => {
                left.limit_to(&Writes::below(kept));
                disk.lose_all_but(left);
                disk.volatile.has_lost_writes = true;
            }
        }
    }
}

/// A primary that stays mounted goes on writing to a wiped disk.
const fn is_lasting_on(lie: Lie, is_primary: bool) -> bool {
    lie.is_lasting() && !(is_primary && matches!(lie, Lie::Wiped))
}
