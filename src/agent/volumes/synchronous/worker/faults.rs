//! Holds on to what is wrong with a disk, until it works again or is tried again.

use std::time::Duration;

use quorate_base::Mono;
use quorate_model::disk::{Data, DiskFault, DiskOrder, DiskRole, Found, Link, Step, SyncState};

use super::{Attempt, LONG_PAUSE, Look, PATIENCE, Worker};

/// How long a primary with a fault leaves it to a good standby to take over, before it tries again itself.
const HANDOVER_PAUSE: Duration = Duration::from_secs(20);
/// The same without such a standby.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// How long tasks keep a file system that an error has made read-only. They can do it no harm, and can fail their requests
/// and log the cause before they are killed.
const READ_ONLY_GRACE: Duration = Duration::from_secs(8);

/// A fault, from when it is found until the disk works again.
#[derive(Debug)]
struct Trouble {
    fault: DiskFault,
    detail: String,
    /// `None` while the disk is tried again.
    since: Option<Mono>,
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    trouble: Option<Trouble>,
    read_only_since: Option<Mono>,
}

impl Faults {
    /// The fault, unless the disk is being tried again.
    pub(super) fn current(&self) -> DiskFault {
        self.trouble.as_ref().filter(|one| one.since.is_some()).map(|one| one.fault).unwrap_or_default()
    }

    /// The fault also then, and what else is known about it.
    pub(super) fn last(&self) -> Option<(DiskFault, &str)> {
        self.trouble.as_ref().map(|one| (one.fault, one.detail.as_str()))
    }

    /// Whether nothing is wrong, or about to be declared so.
    pub(super) const fn are_absent(&self) -> bool {
        self.trouble.is_none() && self.read_only_since.is_none()
    }
}

impl Worker<'_> {
    pub(super) fn find_fault(&mut self, fault: DiskFault, detail: String) {
        let known = self.faults.current();
        // A write by another program goes with most other faults, and says the least.
        let says_more =
            fault.is_damage() && (!known.is_damage() || known == DiskFault::Altered) && fault != known;
        if known != DiskFault::Unspecified && !says_more {
            return;
        }
        if self.faults.last().is_none_or(|(last, _)| last != fault) {
            let directory = self.files.directory().display();
            tracing::error!(disk = self.id, %directory, detail, "a synchronous disk {}", fault.phrase());
        }
        self.faults.trouble = Some(Trouble { fault, detail, since: Some(self.now()) });
    }

    /// Finds faults, lets those pass that are over, and begins an inspection if one is due.
    pub(super) fn weigh_evidence(&mut self, order: &DiskOrder, look: Look) {
        self.let_fault_pass(order, look);
        let is_expected = order.stamp > 0 && !order.is_new && order.role() != DiskRole::Parked;
        // A standby's files are missing for a moment while it is built.
        if look.found == Found::Nothing && is_expected && order.seed.is_none() {
            match self.parent.check() {
                Ok(()) => self.find_fault(DiskFault::Removed, String::new()),
                // They return with their file system.
                Err(absent) => self.find_fault(DiskFault::Unusable, absent),
            }
        }
        if let Some(error) = self.unusable(order) {
            self.attempt = None;
            self.find_fault(DiskFault::Unusable, error);
        }
        // A disk that has failed has its own steps, and the kernel closes its files then.
        let working = look.device().zip(look.status).filter(|(device, _)| device.data != Data::Failed);
        let Some((device, status)) = working else {
            self.faults.read_only_since = None;
            return;
        };
        // Only a receiver loses writes this way. Once tasks have built on what is left, no other disk is better.
        if status.has_lost_writes && (!device.is_primary || order.is_on_trial) {
            self.find_fault(DiskFault::LostWrites, String::new());
        }
        let has_error = || self.attachment.as_ref().is_some_and(|disk| disk.has_turned_read_only());
        let is_read_only = device.is_mounted && !self.is_changing_mount() && has_error();
        let now = self.now();
        self.faults.read_only_since = is_read_only.then(|| self.faults.read_only_since.unwrap_or(now));
        if self.faults.read_only_since.is_some_and(|since| now.since(since) >= READ_ONLY_GRACE) {
            self.find_fault(DiskFault::FileSystem, String::new());
        }
        if self.knowledge.inspection.is_none() {
            self.inspect_if_due(order, device, status.written_kib);
        }
    }

    /// The error that keeps the disk from being attached or mounted.
    fn unusable(&self, order: &DiskOrder) -> Option<String> {
        let Attempt { step, first_at, last_at, error } =
            self.attempt.as_ref().filter(|_| self.chore.is_none())?;
        let is_lasting = match step {
            // It has already been tried twice, around a repair.
            Step::Mount => order.role() == DiskRole::Primary,
            Step::Attach | Step::Promote(_) => last_at.since(*first_at) >= PATIENCE,
            _ => false,
        };
        error.clone().filter(|_| is_lasting && self.failed_at.is_none())
    }

    fn let_fault_pass(&mut self, order: &DiskOrder, look: Look) {
        let stands_down = self.memory.is_some_and(|memory| memory.stands_down(order, look.found));
        let is_mounted = look.is_mounted() && !self.is_changing_mount();
        let now = self.now();
        let Some(trouble) = &mut self.faults.trouble else { return };
        let is_primary = order.role() == DiskRole::Primary;
        let has_good_standby = order.state() == SyncState::InSync || order.is_on_trial;
        let pause = match trouble.fault {
            _ if is_primary && has_good_standby && order.keeps_evidence => HANDOVER_PAUSE,
            DiskFault::FileSystem | DiskFault::Altered => RETRY_PAUSE,
            _ => LONG_PAUSE,
        };
        let has_paused = trouble.since.is_some_and(|since| now.since(since) >= pause);
        let is_connected = look.device().is_some_and(|device| matches!(device.link, Link::Connected(_)));
        let is_over = if is_primary {
            let is_mere_suspicion = trouble.fault == DiskFault::Altered && has_paused && !stands_down;
            is_mounted && (trouble.since.is_none() || is_mere_suspicion)
        } else {
            !trouble.fault.is_damage() && is_connected
        };
        if is_over {
            self.knowledge.must_doubt |= trouble.fault == DiskFault::Altered;
            self.faults.trouble = None;
        } else if is_primary && has_paused && (look.device().is_none() || !stands_down) && !is_mounted {
            // Lasting damage is found again when the files are opened.
            trouble.since = None;
        } else if !is_primary && trouble.since.is_none() {
            trouble.since = Some(now);
        }
    }
}
