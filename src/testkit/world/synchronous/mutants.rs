//! Known bugs, each of which breaks one rule of synchronous volumes.
//!
//! They falsify what goes into the product's code or what comes out of it, so they need no build of their own.

use quorate_model::disk::{Data, DiskFault, DiskOrder, DiskRole, Found, Link, Memory, Promotion, Step};
use quorate_state::{
    pb::{DiskPair, DiskReport, VolumePromote, volume_operation::Action},
    volume::{self, disks::orders, standby},
};
use quorate_wire::agent::DiskLink;

use super::{
    NAMESPACE, VOLUME, World,
    checks::{FALSE_RECORD, LOST_WRITE, STALE_PROMOTION, TWO_REACHABLE, TWO_WRITERS, UNPROVEN_SOURCE},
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
    /// Files with an earlier stamp than the recorded one are used.
    TrustsAnyStamp,
    /// A disk on trial and its standby connect before it is mounted.
    ConnectsDuringTrial,
    /// A standby is in sync after an unclean stop without a comparison.
    SkipsComparison,
    /// A primary does not learn that its standby has taken writes alone.
    IgnoresParent,
    /// Tasks use a disk that is on trial.
    ServesDuringTrial,
}

impl Mutant {
    /// All of them.
    pub const ALL: [Self; 14] = [
        Self::ResumesUnasked,
        Self::IgnoresSession,
        Self::PromotesStaleCopy,
        Self::TrustsFirstOrder,
        Self::MountsUnasked,
        Self::NeverOutdates,
        Self::LoserResumes,
        Self::MountsUnguarded,
        Self::NoBriefFence,
        Self::TrustsAnyStamp,
        Self::ConnectsDuringTrial,
        Self::SkipsComparison,
        Self::IgnoresParent,
        Self::ServesDuringTrial,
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
            | Self::MountsUnguarded
            | Self::TrustsAnyStamp
            | Self::SkipsComparison
            | Self::IgnoresParent
            | Self::ServesDuringTrial => &[FALSE_RECORD, LOST_WRITE],
            Self::PromotesStaleCopy => &[STALE_PROMOTION],
            Self::LoserResumes => &[TWO_WRITERS, LOST_WRITE],
            Self::ConnectsDuringTrial => &[UNPROVEN_SOURCE],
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

/// Wraps what an examination of the files has found.
pub(super) fn fault(mutant: Option<Mutant>, real: DiskFault) -> DiskFault {
    let is_ignored = mutant == Some(Mutant::TrustsAnyStamp) && real == DiskFault::RolledBack;
    if is_ignored { DiskFault::Unspecified } else { real }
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
        (Mutant::ConnectsDuringTrial, Some(Step::Mount))
            if order.is_on_trial && order.link.is_some() && device.link == Link::None =>
        {
            Some(Step::Connect)
        }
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

    /// Falsifies an order as it leaves the leader.
    pub(super) fn mutate_order(&self, order: &mut DiskOrder) {
        match (self.synchronous.mutant, order.role()) {
            (Some(Mutant::IgnoresParent), _) => order.peer_parent = 0,
            (Some(Mutant::ConnectsDuringTrial), DiskRole::Standby) if order.is_on_trial => {
                order.link = self.link_to_primary();
            }
            _ => {}
        }
    }

    fn link_to_primary(&self) -> Option<DiskLink> {
        let primary = pair(&self.state)?.primary();
        let order =
            orders::of_node(&self.state, &primary.node).keep.into_iter().find(|one| one.id == primary.id);
        let link = order?.link?;
        Some(DiskLink { own_address: link.peer_address, peer_address: link.own_address, ..link })
    }

    /// Falsifies a report as it reaches the leader.
    pub(super) fn mutate_report(&self, report: &mut DiskReport) {
        for status in &mut report.disks {
            match self.synchronous.mutant {
                Some(Mutant::IgnoresSession) => {
                    let has_it = |pair: &&DiskPair| pair.disks().any(|disk| disk.id == status.id);
                    status.session =
                        self.state.list::<DiskPair>("").find(has_it).map_or(0, |pair| pair.session);
                }
                Some(Mutant::SkipsComparison) => status.stamp.iter_mut().for_each(|stamp| stamp.doubted = 0),
                _ => {}
            }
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
