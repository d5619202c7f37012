//! The files through which the daemon and keepalived talk. A reboot clears them along with the addresses.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

/// Has a directory for each address. The path is fixed, so it needs no quoting in keepalived's configuration.
const ROOT: &str = "/run/quorate-floating";
/// How long a sign of life counts, in seconds.
const LIFE_SECONDS: u64 = 3;

pub(super) const CONFIG: &str = "keepalived.conf";
/// What keepalived adds to its priority.
pub(super) const PRIORITY: &str = "priority";
pub(super) const CHECK: &str = "check.sh";
/// Appears whenever keepalived runs the check.
pub(super) const CHECKED: &str = "checked";
/// Appears when the holder hears that another node has held the address too.
pub(super) const CONTESTED: &str = "contested";

/// Fails if the daemon is dead or frozen.
pub(super) const CHECK_SCRIPT: &str = r#"cd "${0%/*}" || exit
true >checked
read -r pid deadline <../alive
read -r uptime _ </proc/uptime
[ -e "/proc/$pid/exe" ] && [ "${uptime%.*}" -lt "$deadline" ]
"#;

pub(super) fn directory(address: IpAddr) -> PathBuf {
    Path::new(ROOT).join(address.to_string())
}

/// The floating addresses that this machine holds or may come to hold. None of them identifies the machine.
#[must_use]
pub fn addresses() -> Vec<IpAddr> {
    let entries = fs::read_dir(ROOT).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Replaces a file atomically, unless it has this content. Returns whether it was changed.
pub(super) fn update(path: &Path, content: &str) -> Result<bool, String> {
    if fs::read_to_string(path).is_ok_and(|old| old == content) {
        return Ok(false);
    }
    let temporary = path.with_extension("tmp");
    path.parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| fs::write(&temporary, content))
        .and_then(|()| fs::rename(&temporary, path))
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(true)
}

/// Lets [`CHECK_SCRIPT`] pass for a few more seconds. If that fails, the addresses rightly move away.
pub(super) fn show_life() {
    let uptime = fs::read_to_string("/proc/uptime").unwrap_or_default();
    let seconds: u64 = uptime.split('.').next().and_then(|whole| whole.parse().ok()).unwrap_or(0);
    let line = format!("{} {}\n", std::process::id(), seconds + LIFE_SECONDS);
    if let Err(error) = update(&Path::new(ROOT).join("alive"), &line) {
        tracing::debug!(error, "keepalived will take this daemon for dead");
    }
}

pub(super) fn remove_all() {
    let _absent = fs::remove_dir_all(ROOT);
}
