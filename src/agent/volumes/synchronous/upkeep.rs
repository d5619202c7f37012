//! Decides when a mounted disk is flushed, and how large it wants to be.

use std::time::Duration;

use quorate_base::Mono;

/// Bounds the writes that are lost if their application has not synced them.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// What stays free on a disk at least. Growing takes about a second, in which no link carries as much.
const MIN_FREE_BYTES: u64 = 2 << 30;

/// The counters of a file system that show whether it has something to flush.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Activity {
    /// Overwriting a file changes its time, which the journal writes within a second or two.
    pub(super) written_kib: u64,
    /// New data that has no place yet.
    pub(super) delayed_blocks: u64,
}

/// Spares an idle disk the flushes, each of which would wake the drives of both machines.
#[derive(Debug, Default)]
pub(super) struct Flushes {
    /// When the last one began, and what had been written by then. So its own writes lead to one more, which finds what was
    /// written meanwhile.
    last: Option<(Mono, u64)>,
}

impl Flushes {
    /// Whether to flush now.
    pub(super) fn begin(&mut self, activity: Activity, now: Mono) -> bool {
        let is_due = self.last.is_none_or(|(began, written_kib)| {
            let is_active = activity.delayed_blocks > 0 || activity.written_kib != written_kib;
            is_active && now.since(began) >= FLUSH_INTERVAL
        });
        if is_due {
            self.last = Some((now, activity.written_kib));
        }
        is_due
    }
}

/// The size that leaves a quarter free beyond `reserved_bytes`, with room to spare. `None` if the disk has that.
pub(super) fn wanted_size(size_bytes: u64, free_bytes: u64, reserved_bytes: u64) -> Option<u64> {
    let margin = MIN_FREE_BYTES.max(size_bytes / 4);
    let is_short = free_bytes < margin.saturating_add(reserved_bytes);
    is_short
        .then(|| size_bytes.saturating_add(MIN_FREE_BYTES.max(size_bytes / 2)).saturating_add(reserved_bytes))
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;

    use super::*;

    #[test]
    fn a_disk_is_flushed_each_second_until_it_is_idle() {
        let start = Clock::system().monotonic();
        let mut flushes = Flushes::default();
        for (millis, written_kib, delayed_blocks, expected) in [
            (0, 10, 0, true),
            (5000, 10, 0, false),
            (6000, 10, 3, true),
            (6500, 30, 1, false),
            (7000, 30, 0, true),
            (8000, 30, 0, false),
        ] {
            let now = start.saturating_add(Duration::from_millis(millis));
            assert_eq!(flushes.begin(Activity { written_kib, delayed_blocks }, now), expected, "{millis}");
        }
    }

    #[test]
    fn a_disk_grows_before_it_is_full_and_for_a_restore() {
        let wanted = |size: u64, free: u64, reserved: u64| {
            wanted_size(size << 30, free << 30, reserved << 30).map(|bytes| bytes >> 30)
        };
        assert_eq!([wanted(4, 3, 0), wanted(4, 1, 0)], [None, Some(6)]);
        assert_eq!([wanted(100, 26, 0), wanted(100, 24, 0)], [None, Some(150)]);
        assert_eq!(wanted(4, 3, 50), Some(56));
    }
}
