//! Keeps the room in a disk at what its machines have, and grows it.

use quorate_model::disk::{Data, Device, DiskOrder, DiskRole, Link};

use super::{Chore, Look, Wish, Worker};
use crate::volumes::headroom;
use crate::volumes::synchronous::config::Attachment;
use crate::volumes::synchronous::files::aligned_size;
use crate::volumes::synchronous::kernel;
use crate::volumes::synchronous::room::{self, Usage};
use crate::volumes::synchronous::tools::{Failure, run_patiently};

const BLOCK_BYTES: u64 = 4096;
/// What ext4 keeps for its own needs anyway, unless that is more than a fiftieth.
const OWN_RESERVE_BLOCKS: u64 = 4096;

#[derive(Debug, Default)]
pub(super) struct Space {
    /// The size that the loop device is known to have.
    pub(super) loop_bytes: u64,
    /// The same for the file system.
    pub(super) file_system_bytes: u64,
    /// The most that the disk could take: on this machine for a standby, and on both for a primary.
    capacity_bytes: Option<u64>,
    /// What its files have reserved, and do not take on this machine yet.
    pub(super) promised_bytes: u64,
    /// Set while it is mounted.
    usage: Option<Usage>,
    withheld_blocks: Option<u64>,
}

impl Space {
    pub(super) fn of(loop_bytes: u64) -> Self {
        Self { loop_bytes, ..Self::default() }
    }

    pub(super) fn reported_capacity(&self, order: &DiskOrder) -> Option<u64> {
        self.capacity_bytes.filter(|_| order.role() == DiskRole::Standby)
    }
}

impl Worker<'_> {
    /// ext4 has these numbers in memory, so reading them does not wait.
    fn usage(&self) -> Option<Usage> {
        let figures = nix::sys::statvfs::statvfs(&self.files.mount_point()).ok()?;
        Some(Usage {
            size_bytes: self.space.file_system_bytes,
            used_bytes: (figures.blocks() - figures.blocks_free()) * BLOCK_BYTES,
            free_bytes: figures.blocks_free() * BLOCK_BYTES,
            inodes: figures.files(),
            free_inodes: figures.files_free(),
        })
    }

    /// Comes before the disk is announced as serving, so that no task sees more room than there is.
    pub(super) fn measure_space(&mut self, order: &DiskOrder, look: Look) {
        let is_mounted = look.is_mounted() && !self.is_changing_mount();
        self.space.usage = is_mounted.then(|| self.usage()).flatten();
        let Ok((free_bytes, _)) = headroom::space(self.files.directory()) else { return };
        let allocated_bytes = self.files.allocated_bytes();
        let available = free_bytes.saturating_sub(self.disks.promised_beside(&self.files));
        let own_capacity = available.saturating_add(allocated_bytes);
        let Some((usage, disk)) = self.space.usage.zip(self.attachment.as_ref()) else {
            let is_close = |old: &u64| !room::has_moved(*old, own_capacity, available);
            self.space.capacity_bytes = self.space.capacity_bytes.filter(is_close).or(Some(own_capacity));
            self.space.promised_bytes = order.promised_bytes;
            self.space.withheld_blocks = None;
            return;
        };
        let capacity_bytes = order.peer_capacity_bytes.map_or(own_capacity, |peer| peer.min(own_capacity));
        self.space.capacity_bytes = Some(capacity_bytes);
        self.space.promised_bytes = usage.promise(allocated_bytes);
        let own_reserve = OWN_RESERVE_BLOCKS.min((usage.used_bytes + usage.free_bytes) / BLOCK_BYTES / 50);
        let blocks =
            own_reserve.max((usage.free_bytes - usage.offer(capacity_bytes, allocated_bytes)) / BLOCK_BYTES);
        if self.space.withheld_blocks.replace(blocks) != Some(blocks)
            && let Err(error) = kernel::withhold_blocks(disk.minor, blocks)
        {
            self.note_upset(&error.into());
        }
    }

    /// The size that a mounted disk asks for.
    pub(super) fn wanted_bytes(&self, order: &DiskOrder, wish: &Wish, device: Device) -> Option<u64> {
        let usage =
            self.space.usage.filter(|usage| usage.size_bytes > 0 && !self.is_growing(order, device))?;
        // An earlier release says nothing of its room, and copies all of a disk.
        let is_known = order.keeps_evidence && (!order.has_peer || order.peer_capacity_bytes.is_some());
        let is_free = is_known && (device.is_replicating() || !order.has_peer);
        usage.wanted_size(self.space.capacity_bytes?, wish.reserved_bytes, is_free)
    }

    pub(super) fn is_growing(&self, order: &DiskOrder, device: Device) -> bool {
        let bytes = aligned_size(order);
        // A disk that the cluster has adopted has no size in its order.
        let has_small_file_system = device.is_mounted && self.space.file_system_bytes < bytes.max(1);
        device.data != Data::Failed && (self.space.loop_bytes < bytes || has_small_file_system)
    }

    /// Takes the next of three steps: the files, the device and the file system.
    pub(super) async fn grow(
        &mut self,
        order: &DiskOrder,
        disk: Attachment,
        device: Device,
    ) -> Result<(), Failure> {
        let bytes = aligned_size(order);
        if self.space.loop_bytes < bytes {
            let Some(images) = self.knowledge.images() else { return Ok(()) };
            self.begin(Chore::Extend(bytes), async move {
                images.with(move |images| images.grow(bytes)).await?;
                disk.reload_sizes().await
            });
            return Ok(());
        }
        let Some(device_bytes) = kernel::size_bytes(disk.minor).filter(|_| device.is_mounted) else {
            return Ok(());
        };
        if self.space.file_system_bytes < device_bytes {
            let fill = async move { run_patiently("resize2fs", &[&disk.device()]).await.map(drop) };
            self.begin(Chore::Fill(device_bytes), fill);
        } else if device_bytes < bytes {
            let is_replicating = matches!(device.link, Link::Connected(peer) if peer.is_up_to_date);
            // DRBD does not grow while the standby catches up, which can take longer than the room lasts.
            if matches!(device.link, Link::Connected(_)) && !is_replicating {
                disk.disconnect().await?;
                return disk.resize(false, order.has_peer).await;
            }
            self.begin(Chore::Resize, disk.resize(is_replicating, order.has_peer));
        }
        Ok(())
    }
}
