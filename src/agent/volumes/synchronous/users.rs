//! Finds the mounts of a device and the processes that use it. Reads only `/proc`, and so never waits for the device.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The major number of all DRBD devices.
const MAJOR: u32 = 147;

/// A line of `mountinfo`.
#[derive(Debug, PartialEq, Eq)]
struct Mount {
    id: String,
    device: String,
    /// The directory of the file system that it shows.
    root: PathBuf,
    point: PathBuf,
    /// Whether it goes away with the host's own mount.
    follows_host: bool,
}

fn unescape(field: &str) -> PathBuf {
    field.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\").into()
}

fn parse(table: &str) -> Vec<Mount> {
    let mount = |line: &str| {
        let fields: Vec<&str> = line.split(' ').take_while(|field| *field != "-").collect();
        let [id, _parent, device, root, point, _options, tags @ ..] = &fields[..] else { return None };
        Some(Mount {
            id: (*id).to_owned(),
            device: (*device).to_owned(),
            root: unescape(root),
            point: unescape(point),
            follows_host: tags.iter().any(|tag| tag.starts_with("master:") || tag.starts_with("shared:")),
        })
    };
    table.lines().filter_map(mount).collect()
}

fn text(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

fn mounts(process: &Path) -> Vec<Mount> {
    parse(&text(&process.join("mountinfo")))
}

fn mounts_of(process: &Path, minor: u32) -> Vec<Mount> {
    let device = format!("{MAJOR}:{minor}");
    mounts(process).into_iter().filter(|mount| mount.device == device).collect()
}

fn own() -> &'static Path {
    Path::new("/proc/self")
}

/// Where the host has mounted a device, the latest first.
pub(super) fn mount_points(minor: u32) -> Vec<PathBuf> {
    mounts_of(own(), minor).into_iter().rev().map(|mount| mount.point).collect()
}

/// Whether a resolved path shows something in this directory of a synchronous disk.
pub(in crate::volumes) fn is_bound_at(path: &Path, directory: &str) -> bool {
    let top = mounts(own()).into_iter().rfind(|mount| mount.point == path);
    top.is_some_and(|mount| {
        mount.device.starts_with(&format!("{MAJOR}:"))
            && mount.root.starts_with(Path::new("/").join(directory))
    })
}

/// All processes but this one, with their directories in `/proc`.
fn others() -> impl Iterator<Item = (Pid, PathBuf)> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries
        .filter_map(|entry| Some((Pid::from_raw(entry.file_name().to_str()?.parse().ok()?), entry.path())));
    all.filter(|(pid, _)| *pid != Pid::this())
}

fn is_in_container(process: &Path) -> bool {
    let namespace = |process: &Path| fs::read_link(process.join("ns/mnt")).ok();
    namespace(process) != namespace(own())
}

/// Whether a process keeps the file system mounted after the host has let go of it.
fn keeps_mounted(process: &Path, mounts: &[Mount]) -> bool {
    mounts.iter().any(|mount| !mount.follows_host) && is_in_container(process)
}

fn has_open_file(process: &Path, minor: u32, mounts: &[Mount]) -> bool {
    let is_on_device = |line: &str| {
        line.strip_prefix("mnt_id:").is_some_and(|id| mounts.iter().any(|mount| mount.id == id.trim()))
    };
    let mut descriptors = fs::read_dir(process.join("fdinfo")).into_iter().flatten().flatten();
    let mapped = format!(" {MAJOR:02x}:{minor:02x} ");
    descriptors.any(|entry| text(&entry.path()).lines().any(is_on_device))
        || text(&process.join("maps")).contains(&mapped)
}

/// Whether a container has a device mounted. Blocks.
pub(super) fn is_in_use(minor: u32) -> bool {
    others().any(|(_, process)| keeps_mounted(&process, &mounts_of(&process, minor)))
}

/// Kills each process that could be waiting for a write to a device, or that keeps it mounted. Blocks.
///
/// One that is waiting ends when the write does, before it can act on the result.
pub(super) fn kill_all(minor: u32) {
    for (pid, process) in others() {
        let mounts = mounts_of(&process, minor);
        let is_user = !mounts.is_empty()
            && (keeps_mounted(&process, &mounts) || has_open_file(&process, minor, &mounts));
        if is_user && kill(pid, Signal::SIGKILL).is_ok() {
            tracing::debug!(%pid, minor, "killed a process that used a synchronous disk");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monitor_that_follows_the_host_differs_from_a_container_with_the_volume() {
        let table = "41 30 147:61500 /db.1/data /host/srv/my\\040data rw master:7 - ext4 /dev/drbd61500 rw\n\
                     52 44 147:61500 /db.1/data /data rw,nosuid - ext4 /dev/drbd61500 rw,shared:1\nbroken\n";
        let found: Vec<_> = parse(table).into_iter().map(|mount| (mount.point, mount.follows_host)).collect();
        assert_eq!(found, [("/host/srv/my data".into(), true), ("/data".into(), false)]);
    }
}
