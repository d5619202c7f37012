//! The lease under which single-instance tasks run.
//!
//! Its deadline is stored as the kernel's boot ID and uptime, so it survives an agent restart, ignores the wall clock and
//! ends with a reboot. The file therefore needs no fsync.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use quorate_base::{Clock, Mono};
use tokio::sync::watch;

/// The node's lease.
#[derive(Debug)]
pub(crate) struct Lease {
    file: Option<PathBuf>,
    clock: Clock,
    deadline: watch::Sender<Mono>,
}

impl Lease {
    /// Resumes the lease in `file`. A missing or damaged file is a lapsed lease.
    pub(crate) fn open(file: Option<PathBuf>, clock: Clock) -> Self {
        let now = clock.monotonic();
        let remaining = file.as_ref().and_then(|file| {
            let text = fs::read_to_string(file).ok()?;
            let (boot, millis) = text.lines().next()?.split_once(' ')?;
            Duration::from_millis(millis.parse().ok()?).checked_sub(uptime()?).filter(|_| boot == boot_id())
        });
        Self { file, clock, deadline: watch::Sender::new(now.saturating_add(remaining.unwrap_or_default())) }
    }

    /// Extends the lease.
    pub(crate) fn renew(&self, deadline: Mono) {
        self.deadline.send_replace(deadline);
        let (Some(file), Some(uptime)) = (&self.file, uptime()) else { return };
        let millis = uptime.saturating_add(deadline.since(self.clock.monotonic())).as_millis();
        // Overwrite in place: the file is never empty, and needs no new block on a full disk.
        let opened = fs::OpenOptions::new().create(true).write(true).truncate(false).open(file);
        if let Err(error) =
            opened.and_then(|mut file| file.write_all(format!("{} {millis}\n", boot_id()).as_bytes()))
        {
            tracing::debug!(%error, "cannot store the lease; an agent restart will stop single-instance tasks");
        }
    }

    pub(crate) fn is_lapsed(&self) -> bool {
        self.clock.monotonic() >= *self.deadline.borrow()
    }

    /// Waits until [`Self::is_lapsed`] differs from `lapsed`; forever for a task that needs no lease.
    pub(crate) async fn changed_from(&self, lapsed: Option<bool>) {
        let Some(lapsed) = lapsed else { return std::future::pending().await };
        let mut renewals = self.deadline.subscribe();
        while self.is_lapsed() == lapsed {
            let deadline = *renewals.borrow();
            // Boxed, because every runner holds this future and few get here.
            Box::pin(async {
                tokio::select! {
                    _ = renewals.changed() => {}
                    () = self.clock.sleep_until(deadline), if !lapsed => {}
                }
            })
            .await;
        }
    }
}

/// The kernel's ID of the current boot.
pub(crate) fn boot_id() -> &'static str {
    static ID: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    ID.get_or_init(|| fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()).trim()
}

fn uptime() -> Option<Duration> {
    let text = fs::read_to_string("/proc/uptime").ok()?;
    Duration::try_from_secs_f64(text.split(' ').next()?.parse().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use quorate_base::Timestamp;

    use super::*;

    #[test]
    fn a_restart_keeps_the_deadline_and_a_reboot_ends_the_lease() {
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::manual(Timestamp::EPOCH);
        let file = dir.path().join("lease");
        let open = || Lease::open(Some(file.clone()), clock.clone());
        assert!(open().is_lapsed());
        open().renew(clock.monotonic().saturating_add(Duration::from_secs(600)));
        let resumed = open();
        clock.advance(Duration::from_secs(500));
        assert!(!resumed.is_lapsed());
        clock.advance(Duration::from_secs(101));
        assert!(resumed.is_lapsed());
        let rebooted = fs::read_to_string(&file).unwrap().replace(boot_id(), "other");
        for text in [rebooted, format!("{} 1\n", boot_id()), "torn".to_owned()] {
            fs::write(&file, text).unwrap();
            assert!(open().is_lapsed());
        }
    }
}
