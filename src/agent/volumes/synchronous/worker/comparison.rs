//! Has DRBD compare a primary with its standby, one part with data after the other.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::disk::{Device, DiskOrder, Link, SyncState};
use quorate_wire::agent::{DiskComparison, DiskSeed};
use tokio::sync::SemaphorePermit;

use super::{Chore, Worker};
use crate::volumes::synchronous::kernel::Status;

/// How often two disks are compared without a cause.
const INTERVAL: Duration = Duration::from_hours(7 * 24);
/// The most bytes per second for a comparison that nothing waits for.
pub(super) const ROUTINE_RATE: u64 = 32 << 20;
/// Reading a narrower gap takes less time than beginning another part.
const MIN_GAP_MIB: u64 = 4;

/// A comparison in progress.
struct Run<'a> {
    number: u64,
    /// `None` until the survey has ended.
    parts_mib: Option<VecDeque<Range<u64>>>,
    total_mib: u64,
    /// Whether the kernel has the first part, and has not lost the connection since.
    has_begun: bool,
    /// A routine one has this.
    _turn: Option<SemaphorePermit<'a>>,
}

#[derive(Default)]
pub(super) struct Comparisons<'a> {
    run: Option<Run<'a>>,
    result: Option<DiskComparison>,
}

/// Whether the standby is not in sync until the comparison has ended.
fn is_urgent(order: &DiskOrder) -> bool {
    order.is_doubted && order.state() != SyncState::InSync
}

fn length(parts: &VecDeque<Range<u64>>) -> u64 {
    parts.iter().map(|part| part.end - part.start).sum()
}

impl Comparisons<'_> {
    pub(super) const fn is_active(&self) -> bool {
        self.run.is_some()
    }

    pub(super) fn is_routine(&self, order: &DiskOrder) -> bool {
        self.is_active() && !is_urgent(order)
    }

    /// Has the present part done again.
    pub(super) fn interrupt(&mut self) {
        self.run.iter_mut().for_each(|run| run.has_begun = false);
    }

    pub(super) fn percent(&self) -> Option<u64> {
        let run = self.run.as_ref()?;
        Some(run.parts_mib.as_ref().map_or(0, |parts| 100 - length(parts) * 100 / run.total_mib.max(1)))
    }

    /// The result that the cluster has not recorded yet.
    pub(super) fn result(&self, order: &DiskOrder) -> Option<DiskComparison> {
        self.result.filter(|result| result.number == order.comparison)
    }

    pub(super) fn use_survey(&mut self, survey: &DiskSeed) {
        let Some(run) = self.run.as_mut().filter(|run| run.parts_mib.is_none()) else { return };
        let mut parts = VecDeque::<Range<u64>>::new();
        for &[start, end] in survey.bounds_mib.as_chunks().0 {
            match parts.back_mut() {
                Some(last) if start - last.end < MIN_GAP_MIB => last.end = end,
                _ => parts.push_back(start..end),
            }
        }
        run.total_mib = length(&parts);
        run.parts_mib = Some(parts);
    }
}

impl Worker<'_> {
    /// Begins or ends a comparison, as the order and the time require.
    pub(super) fn plan_comparison(&mut self, order: &DiskOrder, device: Device, may_compare: bool) {
        let is_possible = device.is_mounted && may_compare;
        self.comparisons.run.take_if(|run| !is_possible || run.number != order.comparison);
        let is_ready = is_possible && device.is_replicating() && self.comparisons.result(order).is_none();
        if !is_ready || self.comparisons.is_active() {
            return;
        }
        let is_due = self.disks.clock.now().since(Timestamp::from_millis(order.compared_ms)) >= INTERVAL;
        let is_routine = (is_due || order.is_doubted) && !is_urgent(order);
        let turn = is_routine.then(|| self.disks.comparing.try_acquire().ok()).flatten();
        if is_urgent(order) || turn.is_some() {
            tracing::info!(disk = self.id, is_routine, "comparing a disk with its standby");
            let number = order.comparison;
            let run = Run { number, parts_mib: None, total_mib: 0, has_begun: false, _turn: turn };
            self.comparisons.run = Some(run);
        }
    }

    /// Goes on once the kernel has finished a part.
    pub(super) fn compare(&mut self, status: Status) {
        let Some(run) = &mut self.comparisons.run else { return };
        let is_peer_whole =
            matches!(status.link, Link::Connected(peer) if peer.is_up_to_date || peer.differs);
        if !is_peer_whole || status.is_comparing {
            return;
        }
        let Some(parts) = &mut run.parts_mib else { return self.begin_survey() };
        if std::mem::replace(&mut run.has_begun, true) {
            parts.pop_front();
        }
        if let Some((part, disk)) = parts.front().cloned().zip(self.attachment.clone()) {
            return self.begin(Chore::Compare, disk.compare(part));
        }
        let result = DiskComparison { number: run.number, differing_bytes: status.differing_bytes };
        tracing::info!(disk = self.id, result.differing_bytes, "compared a disk with its standby");
        self.comparisons = Comparisons { run: None, result: Some(result) };
        self.knowledge.post().inspect(|post| post.wake());
    }
}
