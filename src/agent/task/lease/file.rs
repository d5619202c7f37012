//! The end of the node's last grant, in the data directory. It serves tasks whose leases are not published in a store.
//!
//! It is kept as the kernel's boot ID and uptime, so it survives an agent restart, ignores the wall clock and ends with a
//! reboot. The file therefore needs no fsync.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use quorate_network::fencing::boot_id;

/// `None` if the file is missing, damaged or from another boot.
pub(super) fn read(file: &Path) -> Option<Duration> {
    let text = fs::read_to_string(file).ok()?;
    let (boot, millis) = text.lines().next()?.split_once(' ')?;
    millis.parse().ok().map(Duration::from_millis).filter(|_| boot == boot_id())
}

pub(super) fn write(file: &Path, granted: Duration) {
    let line = format!("{} {}\n", boot_id(), granted.as_millis());
    // Overwrite in place: the file is never empty, and needs no new block on a full disk.
    let opened = fs::OpenOptions::new().create(true).write(true).truncate(false).open(file);
    if let Err(error) = opened.and_then(|mut file| file.write_all(line.as_bytes())) {
        tracing::debug!(%error, "cannot store the lease; an agent restart may stop fenced tasks");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_keeps_the_deadline_and_a_reboot_ends_the_lease() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("lease");
        assert_eq!(read(&file), None);
        for granted in [Duration::from_secs(600), Duration::ZERO] {
            write(&file, granted);
            assert_eq!(read(&file), Some(granted));
        }
        for text in ["other 600000\n", "torn"] {
            fs::write(&file, text).unwrap();
            assert_eq!(read(&file), None);
        }
    }
}
