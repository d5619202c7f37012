//! What an agent finds out about the files of a disk, after `worker/evidence.rs` of the real one.

use quorate_model::disk::{
    Data, DiskFault, DiskOrder, DiskRole, DiskStamp, Evidence, Found, Link, Seal, Stamp, SyncState,
};

use super::super::{Mutant, kernel::Disk, mutants};

/// The least time between two stamps, in milliseconds.
const STAMP_MS: u64 = 5_000;
/// How long a primary with a fault leaves it to a good standby to take over, in milliseconds.
const HANDOVER_MS: u64 = 20_000;
/// The same without such a standby, for a fault that may be gone at the next attempt.
const RETRY_MS: u64 = 3_000;
/// The same for any other.
const LONG_PAUSE_MS: u64 = 10_000;

/// A fault, from when it is found until the disk works again.
#[derive(Clone, Copy)]
struct Trouble {
    fault: DiskFault,
    /// `None` while the disk is tried again.
    since: Option<u64>,
}

/// What an agent knows about the files. It is lost with the agent.
#[derive(Default)]
pub(super) struct Knowledge {
    pub(super) stamp: Option<DiskStamp>,
    pub(super) parent: u64,
    generation: u64,
    attached_as: u64,
    /// Whether it has the files open, and hears of writes by other programs.
    is_watching: bool,
    /// When it last stamped them, and the device's count of writes then.
    stamped: Option<(u64, u64)>,
    /// Whether the next stamp calls for a comparison.
    must_doubt: bool,
    trouble: Option<Trouble>,
}

/// What an agent goes by when it looks at a disk.
#[derive(Clone, Copy)]
pub(super) struct Look<'a> {
    pub(super) now: u64,
    pub(super) order: &'a DiskOrder,
    pub(super) found: Found,
    pub(super) mutant: Option<Mutant>,
}

impl Knowledge {
    /// That about files which have just been made.
    pub(super) fn of_new(order: &DiskOrder) -> Self {
        Self { stamp: Some(Stamp::first(order).record), ..Self::default() }
    }

    /// The fault, unless the disk is being tried again.
    pub(super) fn fault(&self) -> DiskFault {
        self.trouble.filter(|one| one.since.is_some()).map(|one| one.fault).unwrap_or_default()
    }

    /// The fault also then.
    pub(super) fn last_fault(&self) -> DiskFault {
        self.trouble.map(|one| one.fault).unwrap_or_default()
    }

    /// Whether the files of a disk that an earlier agent has attached are still to be examined.
    pub(super) fn is_blind(&self) -> bool {
        !self.is_watching && self.trouble.is_none()
    }

    pub(super) fn evidence(&self, order: &DiskOrder, disk: Option<&Disk>) -> Evidence {
        let has_older = disk.is_some_and(|disk| disk.files.older.is_some() && disk.files.is_unflushed);
        Evidence {
            fault: self.fault(),
            seed: self.stamp.map_or(0, |stamp| stamp.seed),
            attached_as: self.attached_as,
            generation: self.generation,
            can_revert: has_older && !order.has_peer,
        }
    }

    pub(super) fn find_fault(&mut self, fault: DiskFault, now: u64) {
        let known = self.fault();
        let is_vague = known == DiskFault::Altered || !known.is_damage();
        let says_more = known == DiskFault::Unspecified || (is_vague && fault.is_damage() && fault != known);
        if fault != DiskFault::Unspecified && says_more {
            self.trouble = Some(Trouble { fault, since: Some(now) });
        }
    }

    /// Finds faults, lets those pass that are over, and stamps a disk that is written.
    pub(super) fn weigh(&mut self, look: Look<'_>, stands_down: bool, disk: Option<&mut Disk>) {
        let Look { now, order, found, .. } = look;
        self.let_fault_pass(look, stands_down);
        let is_expected = order.stamp > 0 && !order.is_new && order.role() != DiskRole::Parked;
        if found == Found::Nothing && is_expected && order.seed.is_none() {
            self.find_fault(DiskFault::Removed, now);
        }
        let is_working = matches!(found, Found::Device(device) if device.data != Data::Failed);
        let Some(disk) = disk.filter(|_| is_working) else { return };
        if disk.volatile.has_lost_writes {
            self.find_fault(DiskFault::LostWrites, now);
        }
        if disk.volatile.is_mounted && disk.volatile.has_file_system_error {
            self.find_fault(DiskFault::FileSystem, now);
        }
        if std::mem::take(&mut disk.volatile.was_written) && self.is_watching {
            self.find_fault(DiskFault::Altered, now);
        }
        self.inspect(look, disk);
    }

    fn let_fault_pass(&mut self, Look { now, order, found, .. }: Look<'_>, stands_down: bool) {
        let Some(trouble) = &mut self.trouble else { return };
        let (is_attached, is_mounted, is_connected) = match found {
            Found::Device(device) => (true, device.is_mounted, matches!(device.link, Link::Connected(_))),
            Found::Nothing | Found::Files => (false, false, false),
        };
        let is_primary = order.role() == DiskRole::Primary;
        let has_good_standby = order.state() == SyncState::InSync || order.is_on_trial;
        let pause = match trouble.fault {
            _ if is_primary && has_good_standby => HANDOVER_MS,
            DiskFault::FileSystem | DiskFault::Altered => RETRY_MS,
            _ => LONG_PAUSE_MS,
        };
        let has_paused = trouble.since.is_some_and(|since| now >= since + pause);
        let is_over = if is_primary {
            let is_mere_suspicion = trouble.fault == DiskFault::Altered && has_paused && !stands_down;
            is_mounted && (trouble.since.is_none() || is_mere_suspicion)
        } else {
            !trouble.fault.is_damage() && is_connected
        };
        if is_over {
            self.must_doubt |= trouble.fault == DiskFault::Altered;
            self.trouble = None;
        } else if is_primary && has_paused && (!is_attached || !stands_down) && !is_mounted {
            trouble.since = None;
        } else if !is_primary && trouble.since.is_none() {
            trouble.since = Some(now);
        }
    }

    fn inspect(&mut self, look: Look<'_>, disk: &mut Disk) {
        let Look { now, order, .. } = look;
        let fault = self.examine(look, disk);
        self.find_fault(fault, now);
        let count = disk.volatile.write_count;
        let is_written = self.stamped.is_none_or(|(at, then)| then != count && now >= at + STAMP_MS);
        if !self.is_watching {
            self.is_watching = fault != DiskFault::Removed;
            // Nothing has watched them since the last agent.
            self.must_doubt |= self.is_watching;
        } else if (is_written || self.must_doubt) && fault == DiskFault::Unspecified {
            let next = if std::mem::take(&mut self.must_doubt) { Stamp::opened } else { Stamp::advanced };
            disk.files.stamp = Some(next(disk.files.stamp.unwrap_or_default(), order));
            self.stamped = Some((now, count));
        }
        self.learn(disk, fault);
    }

    fn examine(&self, look: Look<'_>, disk: &Disk) -> DiskFault {
        let known = self.stamp.filter(|_| self.is_watching);
        let fault = match known.zip(disk.files.stamp) {
            _ if disk.files.are_removed => DiskFault::Removed,
            _ if disk.files.is_cut_short => DiskFault::Truncated,
            Some((known, found)) if found.record.number < known.number => DiskFault::RolledBack,
            _ => Stamp::fault(disk.files.stamp, look.order),
        };
        mutants::fault(look.mutant, fault)
    }

    fn learn(&mut self, disk: &Disk, fault: DiskFault) {
        if matches!(fault, DiskFault::Unspecified | DiskFault::Altered) {
            self.stamp = disk.files.stamp.map(|stamp| stamp.record).or(self.stamp);
        }
        (self.generation, self.parent) = (disk.generation(), disk.parent);
    }

    /// Examines and stamps the files before an attachment. Returns whether the kernel gets them.
    pub(super) fn open(&mut self, look: Look<'_>, disk: &mut Disk, is_attachable: bool) -> bool {
        let Look { now, order, .. } = look;
        let fault = self.examine(look, disk);
        let stamp = disk.files.stamp.unwrap_or_default();
        let lacks_blocks = disk.files.is_unflushed && stamp.seal != Seal::Intact && order.has_peer;
        let is_tolerated = fault == DiskFault::Altered && order.role() == DiskRole::Primary;
        if fault == DiskFault::Unspecified || is_tolerated {
            disk.files.stamp = Some(stamp.opened(order));
        }
        self.learn(disk, fault);
        let is_replaceable = order.role() == DiskRole::Standby || order.is_on_trial;
        let is_interrupted = fault == DiskFault::Unspecified && lacks_blocks && is_replaceable;
        if is_interrupted || fault != DiskFault::Unspecified {
            self.find_fault(if is_interrupted { DiskFault::Interrupted } else { fault }, now);
            return false;
        }
        if !is_attachable {
            disk.files.stamp.iter_mut().for_each(|opened| opened.seal = stamp.seal);
            return false;
        }
        if lacks_blocks {
            disk.invalidate();
        }
        self.attached_as = self.stamp.map_or(0, |stamp| stamp.number);
        self.stamped = Some((now, 0));
        self.is_watching = true;
        true
    }

    /// For files that the kernel has just given back. They are sealed if nothing has gone wrong.
    pub(super) fn close(&mut self, look: Look<'_>, disk: &mut Disk) {
        let fault = self.fault();
        let has_failed = matches!(look.found, Found::Device(device) if device.data == Data::Failed);
        let is_standby = look.order.role() == DiskRole::Standby;
        disk.files.is_unflushed |=
            fault == DiskFault::LostWrites || (fault == DiskFault::Altered && is_standby);
        if self.is_watching && !has_failed && fault == DiskFault::Unspecified && !self.must_doubt {
            disk.files.stamp.iter_mut().for_each(|stamp| stamp.seal = Seal::Intact);
        }
        (self.is_watching, self.stamped) = (false, None);
    }
}
