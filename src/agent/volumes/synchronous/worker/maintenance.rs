//! What a disk needs while it is as ordered.

use std::time::Duration;

use quorate_model::disk::{Data, Device, DiskOrder, Link, SyncState};
use quorate_wire::agent::DiskSeed;

use super::comparison::ROUTINE_RATE;
use super::{Chore, LONG_PAUSE, Look, REPEAT_PAUSE, Wish, Worker, role_of};
use crate::volumes::synchronous::config::{self, Attachment};
use crate::volumes::synchronous::kernel::{self, Status};
use crate::volumes::synchronous::tools::Failure;
use crate::volumes::synchronous::{extents, firewall};

impl Worker<'_> {
    pub(super) async fn maintain(&mut self, wish: &Wish, look: Look) {
        let order = wish.order.as_ref().filter(|order| !self.is_disputed(order));
        if let Some(role) =
            order.map(role_of).filter(|role| self.last_role != Some(*role) && self.files.exist())
        {
            // It only guards against a restored state, so a full disk must not hold anything up.
            self.last_role = Some(role);
            let _best_effort = self.files.save_role(role).await;
        }
        let is_unpaired = order.is_some_and(|order| order.link.is_none())
            && look.device().is_some_and(|device| device.link == Link::None);
        if let Some(disk) = self.attachment.as_mut().filter(|disk| is_unpaired && disk.endpoints.is_some())
            && let Err(failure) = disk.forget_peer().await
        {
            self.note_upset(&failure);
        }
        let Some(((disk, device), status)) = self.attachment.clone().zip(look.device()).zip(look.status)
        else {
            return;
        };
        let is_upset = self.upset_at.is_some_and(|at| self.now().since(at) < 2 * REPEAT_PAUSE);
        if self.chore.is_some() || device.is_suspended || is_upset {
            return;
        }
        if !device.is_primary
            && let Err(failure) = disk.flush_catch_up().await
        {
            self.note_upset(&failure);
        }
        if let Some(order) = order.filter(|_| device.data != Data::Failed)
            && let Err(failure) = self.keep_up(order, disk, device, status).await
        {
            self.note_upset(&failure);
        }
    }

    pub(super) fn note_upset(&mut self, failure: &Failure) {
        tracing::warn!(disk = self.id, error = failure.message, "upkeep has failed");
        self.upset_at = Some(self.now());
    }

    fn is_due(&mut self, pause: Duration) -> bool {
        let now = self.now();
        let is_due = self.maintained_at.is_none_or(|at| now.since(at) >= pause);
        if is_due {
            self.maintained_at = Some(now);
        }
        is_due
    }

    /// Does the most urgent thing.
    async fn keep_up(
        &mut self,
        order: &DiskOrder,
        disk: Attachment,
        device: Device,
        status: Status,
    ) -> Result<(), Failure> {
        let may_compare = order.link.as_ref().is_some_and(|link| link.has_digests);
        if let Some(disk) = self.attachment.as_mut().filter(|_| may_compare && device.link != Link::None) {
            disk.add_digests().await?;
        }
        self.plan_comparison(order, device, may_compare);
        self.follow_rate(order).await?;
        let is_in_sync = order.state() == SyncState::InSync && matches!(device.link, Link::Connected(_));
        let has_proved_itself = device.data == Data::UpToDate && (is_in_sync || device.is_mounted);
        let awaits_seed = order.awaits_seed && self.proposal.as_ref().is_some_and(|one| one.seed.is_none());
        let is_growing = self.is_growing(order, device);
        if awaits_seed {
            self.begin_survey();
        } else if has_proved_itself && self.files.is_prepared() {
            self.begin(Chore::Tidy, self.files.clone().end_catch_up());
        } else if is_growing && !status.is_comparing && self.is_due(REPEAT_PAUSE) {
            self.grow(order, disk, device).await?;
        } else if let Some(endpoints) = disk.endpoints.as_ref().filter(|_| device.link == Link::Connecting) {
            // The machine's firewall may have been reloaded.
            if !is_growing && self.is_due(LONG_PAUSE) {
                firewall::open(&disk, endpoints).await?;
            }
        } else {
            self.compare(status);
        }
        Ok(())
    }

    /// The rate of the receiver counts for a catch-up, and that of the primary for a comparison.
    pub(super) async fn follow_rate(&mut self, order: &DiskOrder) -> Result<(), Failure> {
        let mut rate_kib = config::rate_kib(order.limit_rate);
        if self.comparisons.is_routine(order) {
            rate_kib = rate_kib.min(config::rate_kib(ROUTINE_RATE));
        }
        match self.attachment.as_mut().filter(|disk| disk.rate_kib != rate_kib) {
            Some(disk) => disk.set_rate(rate_kib).await,
            None => Ok(()),
        }
    }

    /// Finds the parts of a primary that hold data.
    pub(super) fn begin_survey(&mut self) {
        let size_bytes =
            self.attachment.as_ref().and_then(|disk| kernel::size_bytes(disk.minor)).unwrap_or(0);
        let allocated_bytes = self.files.allocated_bytes();
        let Some(images) = self.knowledge.images() else {
            // The kernel still has a file that was removed, but this agent has never opened it. So all of it is read.
            if self.faults.last().is_some() {
                let bounds_mib = vec![0, size_bytes / extents::MIB];
                self.use_survey(DiskSeed { size_bytes, bounds_mib, ..DiskSeed::default() });
            }
            return;
        };
        let survey = images.with(move |images| {
            let parts = extents::of(images.data(), size_bytes)?;
            let bounds_mib = parts.into_iter().flat_map(|part| [part.start, part.end]).collect();
            let generation = images.header()?.generation;
            Ok(Some(DiskSeed { id: 0, generation, size_bytes, bounds_mib, allocated_bytes }))
        });
        self.chore = Some((Chore::Survey, Box::pin(survey)));
    }

    pub(super) fn use_survey(&mut self, survey: DiskSeed) {
        self.comparisons.use_survey(&survey);
        if let Some(proposal) = &mut self.proposal {
            proposal.seed.get_or_insert(survey);
        }
    }
}
