//! Flushes and grows a disk that is as ordered.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_model::disk::{Data, Device, DiskOrder, Link};

use super::{Chore, LONG_PAUSE, Look, REPEAT_PAUSE, Wish, Worker, role_of};
use crate::volumes::synchronous::config::Attachment;
use crate::volumes::synchronous::files::aligned_size;
use crate::volumes::synchronous::tools::{Failure, run_patiently};
use crate::volumes::synchronous::upkeep::Activity;
use crate::volumes::synchronous::{firewall, kernel};

impl Worker<'_> {
    /// What a disk needs while it is as ordered.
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
            tracing::warn!(disk = self.id, error = failure.message, "upkeep has failed");
        }
        let Some((disk, device)) = self.attachment.clone().zip(look.device()) else { return };
        if self.chore.is_some() || device.is_suspended {
            return;
        }
        if !device.is_primary
            && let Err(failure) = disk.flush_catch_up().await
        {
            tracing::warn!(disk = self.id, error = failure.message, "upkeep has failed");
        }
        if let Some(order) = order
            && let Err(failure) = self.grow_or_reopen(order, &disk, device).await
        {
            tracing::warn!(disk = self.id, error = failure.message, "upkeep has failed");
        }
        if self.chore.is_none() && device.is_mounted {
            self.flush_if_due(&disk);
        }
    }

    fn is_due(&mut self, pause: Duration) -> bool {
        let now = self.now();
        let is_due = self.maintained_at.is_none_or(|at| now.since(at) >= pause);
        if is_due {
            self.maintained_at = Some(now);
        }
        is_due
    }

    async fn grow_or_reopen(
        &mut self,
        order: &DiskOrder,
        disk: &Attachment,
        device: Device,
    ) -> Result<(), Failure> {
        let bytes = aligned_size(order);
        // A disk that the cluster has adopted has no size in its order.
        let has_small_file_system = device.is_mounted && self.file_system_bytes < bytes.max(1);
        let is_growing = device.data != Data::Failed && (self.loop_bytes < bytes || has_small_file_system);
        if is_growing && self.is_due(2 * REPEAT_PAUSE) {
            return self.grow(bytes, disk, device).await;
        }
        // The machine's firewall may have been reloaded.
        match &disk.endpoints {
            Some(endpoints) if device.link == Link::Connecting && !is_growing && self.is_due(LONG_PAUSE) => {
                firewall::open(disk, endpoints).await
            }
            _ => Ok(()),
        }
    }

    /// Takes the next of three steps: the files, the device and the file system.
    async fn grow(&mut self, bytes: u64, disk: &Attachment, device: Device) -> Result<(), Failure> {
        if self.loop_bytes < bytes {
            self.files.grow(bytes).await?;
            disk.reload_sizes().await?;
            self.loop_bytes = bytes;
        }
        let Some(device_bytes) = kernel::size_bytes(disk.minor).filter(|_| device.is_mounted) else {
            return Ok(());
        };
        if self.file_system_bytes < device_bytes {
            let device = disk.device();
            let fill = async move { run_patiently("resize2fs", &[&device]).await.map(drop) };
            self.chore = Some((Chore::Fill(device_bytes), fill.boxed()));
        } else if device_bytes < bytes {
            let is_replicating = matches!(device.link, Link::Connected(peer) if peer.is_up_to_date);
            // DRBD does not grow while the standby catches up, which can take longer than the room lasts.
            if matches!(device.link, Link::Connected(_)) && !is_replicating {
                disk.disconnect().await?;
                return disk.clone().resize(false).await;
            }
            self.chore = Some((Chore::Resize, disk.clone().resize(is_replicating).boxed()));
        }
        Ok(())
    }

    fn flush_if_due(&mut self, disk: &Attachment) {
        let counter = |name| kernel::file_system_counter(disk.minor, name).unwrap_or(0);
        let activity = Activity {
            written_kib: counter("session_write_kbytes"),
            delayed_blocks: counter("delayed_allocation_blocks"),
        };
        if self.flushes.begin(activity, self.disks.clock.monotonic()) {
            let mount_point = self.files.mount_point();
            let flush = async move { run_patiently("sync --file-system", &[&mount_point]).await.map(drop) };
            self.chore = Some((Chore::Flush, flush.boxed()));
        }
    }
}
