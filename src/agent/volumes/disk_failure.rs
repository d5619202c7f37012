//! Notices that the file system of a volume has stopped accepting writes, as it does after an I/O error.

use std::path::Path;
use std::time::Duration;

use quorate_runtime::proc::accepts_writes;

use super::inventory::Held;
use super::{Turn, Volumes, blocking};

/// A verdict costs the newest writes, so an error that passes must not lead to one.
const LOOKS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(500);

/// Like [`accepts_writes`], but false only if that many looks in a row say so. Blocks.
fn look(data: &Path, looks: u32) -> Option<bool> {
    for _ in 1..looks {
        if accepts_writes(data)? {
            return Some(true);
        }
        std::thread::sleep(PAUSE);
    }
    accepts_writes(data)
}

impl Volumes {
    /// Brings [`Held::disk_failed`] up to date. A file system that has always been read-only is meant to be.
    pub(super) async fn check_disk(&self, turn: &Turn, name: &str) {
        let Some(held) = self.get(name).filter(|held| !held.dormant) else { return };
        if let Some(part) = held.volume.disk.clone() {
            return Box::pin(self.follow_disk(turn, held, &part)).await;
        }
        let Some(data) = held.watched_data() else { return };
        let looks = if held.was_writable && !held.disk_failed { LOOKS } else { 1 };
        let Ok(Some(is_writable)) = blocking(turn, move || Ok(look(&data, looks))).await else { return };
        let disk_failed = held.was_writable && !is_writable;
        if disk_failed && !held.disk_failed {
            tracing::error!(
                volume = name,
                path = held.path,
                "the file system of a volume has become read-only"
            );
        }
        let checked = Held { was_writable: held.was_writable || is_writable, disk_failed, ..held };
        // The record may be on the same disk.
        if self.record(turn, &checked).await.is_err() {
            self.announce(checked);
        }
    }
}
