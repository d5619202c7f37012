//! Decides how much room a disk offers, and how large it wants to be.
//!
//! The file system on a disk is sparse, and can be larger than what its machines have left. The difference is withheld from
//! its writers, who then get "No space left" while the machines still have some.

/// What a disk leaves to each of its machines, if they have that much.
const HEADROOM_BYTES: u64 = 512 << 20;
/// How far a disk's size runs ahead of its use. DRBD needs 32 MiB of memory for each TiB.
const MAX_AHEAD_BYTES: u64 = 1 << 40;
/// With less than this or a quarter free, a disk grows even while that prolongs a catch-up.
const MIN_FREE_BYTES: u64 = 2 << 30;
/// The smallest step of growth, and of what is reported as promised.
const STEP_BYTES: u64 = 256 << 20;
/// A smaller change of the free space is never worth a report.
const NOISE_BYTES: u64 = 4 << 20;

/// The figures of the file system on a disk.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage {
    /// The size of its device.
    pub(super) size_bytes: u64,
    /// What its files take or have reserved.
    pub(super) used_bytes: u64,
    /// What it could still give them, including what is withheld.
    pub(super) free_bytes: u64,
    pub(super) inodes: u64,
    pub(super) free_inodes: u64,
}

impl Usage {
    /// What writers may still take. `capacity_bytes` is the most that the disk could take on the smaller of its machines, and
    /// `allocated_bytes` what it takes now.
    pub(super) fn offer(self, capacity_bytes: u64, allocated_bytes: u64) -> u64 {
        let available = capacity_bytes.saturating_sub(self.used_bytes.max(allocated_bytes));
        // On a machine that others have nearly filled, a small volume gets a third, since its journal may take as much again.
        let share = (available.saturating_add(self.used_bytes) / 3).saturating_sub(self.used_bytes);
        available.saturating_sub(HEADROOM_BYTES).max(share).min(self.free_bytes)
    }

    /// What its files have reserved without writing it, which other disks must not offer.
    pub(super) const fn promise(self, allocated_bytes: u64) -> u64 {
        self.used_bytes.saturating_sub(allocated_bytes) / STEP_BYTES * STEP_BYTES
    }

    /// A larger size, if it needs one. Growth `is_free` unless the standby would have to catch up with the new part.
    pub(super) fn wanted_size(self, capacity_bytes: u64, reserved_bytes: u64, is_free: bool) -> Option<u64> {
        let size = self.size_bytes;
        let by_half = size.saturating_add(MIN_FREE_BYTES.max(size / 2));
        if self.free_inodes < self.inodes / 4 {
            return Some(by_half);
        }
        let ahead = if is_free { self.used_bytes.saturating_add(MAX_AHEAD_BYTES) } else { by_half };
        let target = capacity_bytes.min(ahead.saturating_add(reserved_bytes));
        let is_short = self.free_bytes < MIN_FREE_BYTES.max(size / 4).saturating_add(reserved_bytes);
        let least_step = if is_short { STEP_BYTES } else { STEP_BYTES.max(size / 8) };
        ((is_short || is_free) && target >= size.saturating_add(least_step)).then_some(target)
    }
}

/// The size of a new disk for volumes without one, on a machine with this much free.
pub(super) fn first_size(free_bytes: u64) -> u64 {
    free_bytes.min(MAX_AHEAD_BYTES)
}

/// Whether a figure has moved enough to be worth a report. The less is `left`, the more exact it must be.
pub(super) fn has_moved(old: u64, new: u64, left: u64) -> bool {
    old.abs_diff(new) > NOISE_BYTES.max(left / 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn usage(size_bytes: u64, used_bytes: u64) -> Usage {
        Usage { size_bytes, used_bytes, free_bytes: size_bytes - used_bytes, inodes: 1000, free_inodes: 900 }
    }

    #[test]
    fn a_disk_offers_what_its_machines_have_less_the_headroom() {
        assert_eq!(usage(100 * GIB, GIB).offer(10 * GIB, GIB), 9 * GIB - 512 * MIB);
        assert_eq!(usage(2 * GIB, GIB).offer(10 * GIB, GIB), GIB);
        assert_eq!(usage(100 * GIB, 10 * GIB).offer(10 * GIB + 100 * MIB, 10 * GIB), 0);
    }

    #[test]
    fn room_that_is_reserved_and_not_written_is_offered_only_once() {
        let reserving = usage(100 * GIB, 6 * GIB);
        assert_eq!(reserving.offer(10 * GIB, GIB), 4 * GIB - 512 * MIB);
        assert_eq!(reserving.promise(GIB), 5 * GIB);
    }

    #[test]
    fn a_small_volume_can_go_on_writing_on_a_nearly_full_machine() {
        assert_eq!(usage(16 * GIB, 0).offer(99 * MIB, 0), 33 * MIB);
        assert_eq!(usage(16 * GIB, 33 * MIB).offer(99 * MIB, 66 * MIB), 0);
    }

    #[test]
    fn a_disk_grows_with_its_machines_but_never_beyond_them() {
        let wanted = |size: u64, used: u64, capacity: u64, is_free| {
            usage(size * GIB, used * GIB).wanted_size(capacity * GIB, 0, is_free).map(|bytes| bytes / GIB)
        };
        assert_eq!([wanted(4, 1, 50, true), wanted(48, 1, 50, true)], [Some(50), None]);
        assert_eq!([wanted(48, 40, 50, true), wanted(50, 49, 50, true)], [Some(50), None]);
        assert_eq!(wanted(4, 1, 9000, true), Some(1025));
        assert_eq!([wanted(4, 1, 50, false), wanted(4, 3, 50, false)], [None, Some(6)]);
    }

    #[test]
    fn a_disk_grows_for_inodes_and_for_a_restore() {
        let crowded = Usage { free_inodes: 200, ..usage(16 * GIB, GIB) };
        assert_eq!(crowded.wanted_size(16 * GIB, 0, true), Some(24 * GIB));
        assert_eq!(usage(4 * GIB, GIB).wanted_size(100 * GIB, 50 * GIB, false), Some(56 * GIB));
    }
}
