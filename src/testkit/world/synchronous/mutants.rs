//! Known bugs, each of which breaks one rule of synchronous volumes.
//!
//! They falsify what goes into the product's code or what comes out of it, so they need no build of their own.

use quorate_model::disk::{Data, DiskOrder, DiskRole, Found, Memory, Promotion, Step};
use quorate_state::{
    pb::{DiskPair, DiskReport, VolumePromote, volume_operation::Action},
    volume::{self, standby},
};

use super::{
    NAMESPACE, VOLUME, World,
    checks::{FALSE_RECORD, LOST_WRITE, STALE_PROMOTION, TWO_REACHABLE, TWO_WRITERS},
    pair,
};

/// A bug that the seeds of the synchronous workload must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A primary resumes its writes before the standby is recorded as stale.
    ResumesUnasked,
    /// A claim counts in any session.
    IgnoresSession,
    /// The leader promotes a stale copy when the primary's node is down.
    PromotesStaleCopy,
    /// A restarted agent forgets that its predecessor may have made a claim.
    TrustsFirstOrder,
    /// A primary is mounted after a crash without asking.
    MountsUnasked,
    /// The metadata of a failed disk is left as it is.
    NeverOutdates,
    /// A primary that was replaced lets its suspended writes complete.
    LoserResumes,
    /// A primary is mounted without its guard.
    MountsUnguarded,
    /// Packets reach a task until its ordinary lease ends.
    NoBriefFence,
}

impl Mutant {
    /// All of them.
    pub const ALL: [Self; 9] = [
        Self::ResumesUnasked,
        Self::IgnoresSession,
        Self::PromotesStaleCopy,
        Self::TrustsFirstOrder,
        Self::MountsUnasked,
        Self::NeverOutdates,
        Self::LoserResumes,
        Self::MountsUnguarded,
        Self::NoBriefFence,
    ];

    /// The invariants of which it must break one.
    #[must_use]
    pub const fn breaks(self) -> &'static [&'static str] {
        match self {
            Self::ResumesUnasked
            | Self::IgnoresSession
            | Self::TrustsFirstOrder
            | Self::MountsUnasked
            | Self::NeverOutdates
            | Self::MountsUnguarded => &[FALSE_RECORD, LOST_WRITE],
            Self::PromotesStaleCopy => &[STALE_PROMOTION],
            Self::LoserResumes => &[TWO_WRITERS, LOST_WRITE],
            Self::NoBriefFence => &[TWO_REACHABLE],
        }
    }
}

/// Wraps [`Memory::new`].
pub(super) fn memory(mutant: Option<Mutant>, first: &DiskOrder) -> Memory {
    if mutant == Some(Mutant::TrustsFirstOrder) {
        Memory::new(&DiskOrder::default())
    } else {
        Memory::new(first)
    }
}

/// Wraps the result of [`Memory::next`].
pub(super) fn step(
    mutant: Option<Mutant>,
    order: &DiskOrder,
    found: Found,
    real: Option<Step>,
) -> Option<Step> {
    let (Some(mutant), Found::Device(device)) = (mutant, found) else { return real };
    let must_serve = order.role() == DiskRole::Primary && !order.release && device.data == Data::UpToDate;
    match (mutant, real) {
        (Mutant::ResumesUnasked, None) if must_serve && device.is_suspended => Some(Step::Resume),
        (Mutant::MountsUnasked, None) if must_serve && !device.is_primary => {
            Some(Step::Promote(Promotion::Alone))
        }
        (Mutant::MountsUnasked, None) if must_serve && !device.is_mounted => Some(Step::Mount),
        (Mutant::LoserResumes, Some(Step::Abort)) if device.is_suspended => Some(Step::Resume),
        _ => real,
    }
}

impl World {
    /// Undoes a part of the step that was just run on a disk, whose metadata `had` this before.
    pub(super) fn mutate_disk(&mut self, id: &str, step: Step, had: Option<Data>) {
        let kernel = &mut self.synchronous.kernel;
        let Some(index) = kernel.find(id) else { return };
        let disk = &mut kernel.disks[index];
        match (self.synchronous.mutant, step, had) {
            (Some(Mutant::NeverOutdates), Step::Outdate, Some(data)) => disk.data = data,
            (Some(Mutant::MountsUnguarded), Step::Mount, _) => disk.volatile.is_guarded = false,
            _ => {}
        }
    }

    /// Falsifies a report as it reaches the leader.
    pub(super) fn mutate_report(&self, report: &mut DiskReport) {
        if self.synchronous.mutant != Some(Mutant::IgnoresSession) {
            return;
        }
        for status in &mut report.disks {
            let has_it = |pair: &&DiskPair| pair.disks().any(|disk| disk.id == status.id);
            status.session = self.state.list::<DiskPair>("").find(has_it).map_or(0, |pair| pair.session);
        }
    }

    /// Adds to the leader's plans. The state machine lets a user's promotion through, so it passes for one.
    pub(super) fn promote_by_mistake(&mut self) {
        if self.synchronous.mutant != Some(Mutant::PromotesStaleCopy) || self.leader().is_none() {
            return;
        }
        let promote = VolumePromote {
            namespace: NAMESPACE.to_owned(),
            name: VOLUME.to_owned(),
            ..VolumePromote::default()
        };
        let is_lost =
            |pair: &DiskPair| !pair.is_in_sync() && !volume::is_ready(&self.state, &pair.primary().node);
        if pair(&self.state).is_some_and(is_lost) && standby::plan(&self.state, &promote).is_ok() {
            self.propose_for_duty(self.term, Action::Promote(promote).into());
        }
    }
}
