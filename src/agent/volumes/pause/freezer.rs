//! Freezes containers through their cgroups. Every function blocks.
//!
//! The engine is not involved, so it cannot delay the end of a pause, and does not mark the container unhealthy. Three things end
//! one: the agent, a watchdog process if the agent dies or stalls, and the next agent if both were killed.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_runtime::docker::Writer;

use super::open_files;
use crate::volumes::mirror::Check;

const HIERARCHY: &str = "/sys/fs/cgroup";
const V1_FILE: &str = "freezer.state";
const V2_FILE: &str = "cgroup.freeze";
const POLL: Duration = Duration::from_millis(1);

/// Takes the limit in seconds, and then pairs of a file and the value that thaws it. Its input closes when the agent is done or
/// dead. It thaws a second time because a stalled agent may freeze only after the limit.
const WATCHDOG: &str = r#"
trap '' HUP INT TERM
thaw() { shift; while [ $# -gt 1 ]; do echo "$2" >"$1"; shift 2; done; }
timeout -s KILL "$1" cat
thaw "$@"
cat
thaw "$@"
"#;

/// The file that freezes a container.
#[derive(Debug, PartialEq, Eq)]
struct Freezer(PathBuf);

impl Freezer {
    /// `cgroups` is the content of `/proc/PID/cgroup`.
    fn find(cgroups: &str, container_id: &str) -> Option<Self> {
        let path_in = |controller: &str| {
            cgroups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                // The process may be in a cgroup below the container's.
                let own = Path::new(path)
                    .ancestors()
                    .filter(|one| one.to_string_lossy().contains(container_id))
                    .last()?;
                controllers.split(',').any(|name| name == controller).then(|| own.strip_prefix("/").ok())?
            })
        };
        let v1 = path_in("freezer").map(|path| Path::new(HIERARCHY).join("freezer").join(path).join(V1_FILE));
        v1.or_else(|| path_in("").map(|path| Path::new(HIERARCHY).join(path).join(V2_FILE))).map(Self)
    }

    fn of(writer: &Writer) -> io::Result<Self> {
        let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", writer.pid)).unwrap_or_default();
        Self::find(&cgroups, &writer.container_id).filter(|freezer| freezer.0.exists()).ok_or_else(|| {
            io::Error::other(format!(
                "cannot pause the container {:.12}: it has just ended, or the agent does not see its cgroup",
                writer.container_id
            ))
        })
    }

    fn value(&self, frozen: bool) -> &'static str {
        match (self.0.ends_with(V1_FILE), frozen) {
            (true, true) => "FROZEN",
            (true, false) => "THAWED",
            (false, true) => "1",
            (false, false) => "0",
        }
    }

    fn set(&self, frozen: bool) -> io::Result<()> {
        fs::write(&self.0, self.value(frozen))
    }

    /// Whether all its processes have stopped.
    fn is_frozen(&self) -> io::Result<bool> {
        if self.0.ends_with(V1_FILE) {
            return Ok(fs::read_to_string(&self.0)?.trim() == self.value(true));
        }
        Ok(fs::read_to_string(self.0.with_file_name("cgroup.events"))?.lines().any(|line| line == "frozen 1"))
    }

    fn thaw(&self) {
        // The cgroup is gone if the container has ended.
        if let Err(error) = self.set(false)
            && self.0.exists()
        {
            tracing::error!(file = %self.0.display(), %error, "cannot resume a paused container");
        }
    }
}

/// Containers that are frozen until this is dropped.
pub(super) struct Frozen {
    all: Vec<Freezer>,
    /// How many of them, from the start, were frozen here. An operator has paused the others.
    own: usize,
    record: PathBuf,
    watchdog: Option<Child>,
}

impl Frozen {
    pub(super) fn begin(
        writers: &[Writer],
        record: &Path,
        limit: Duration,
        check: Check<'_>,
    ) -> io::Result<Self> {
        let all = writers.iter().map(Freezer::of).collect::<io::Result<Vec<_>>>()?;
        let (paused, own): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| one.is_frozen().unwrap_or(false));
        let mut frozen = Self { own: own.len(), all: own, record: record.to_owned(), watchdog: None };
        frozen.all.extend(paused);
        let own = &frozen.all[..frozen.own];
        if own.is_empty() {
            return Ok(frozen);
        }
        // No sync, because a reboot ends the pause too.
        fs::write(record, own.iter().map(|one| format!("{}\n", one.0.display())).collect::<String>())?;
        frozen.watchdog = Some(watchdog(own, limit)?);
        for freezer in own {
            // Version 1 may need to be asked again.
            while freezer.set(true).and_then(|()| freezer.is_frozen()).map(|is_frozen| !is_frozen)? {
                check()?;
                std::thread::sleep(POLL);
            }
        }
        Ok(frozen)
    }

    /// See [`quorate_archive::mirror::OpenFiles`].
    pub(super) fn open_files(&self) -> Option<BTreeSet<u64>> {
        let mut inodes = BTreeSet::new();
        for freezer in &self.all {
            open_files::add_cgroup(freezer.0.parent()?, &mut inodes)
                .inspect_err(|error| tracing::debug!(%error, "the pause looks at every file"))
                .ok()?;
        }
        Some(inodes)
    }

    /// Resumes the containers that were frozen here.
    pub(super) fn thaw(&mut self) {
        self.all.drain(..std::mem::take(&mut self.own)).for_each(|freezer| freezer.thaw());
    }

    /// Fails if anything has ended the pause early.
    pub(super) fn confirm(&self) -> io::Result<()> {
        if self.all.iter().all(|freezer| freezer.is_frozen().unwrap_or(false)) {
            return Ok(());
        }
        Err(io::Error::other("a container was resumed or stopped while the copy was made"))
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.thaw();
        if let Some(mut watchdog) = self.watchdog.take() {
            // Waiting closes its input. It must be gone before the next pause begins.
            let _gone = watchdog.wait();
            let _thawed_again_at_worst = fs::remove_file(&self.record);
        }
    }
}

fn watchdog(freezers: &[Freezer], limit: Duration) -> io::Result<Child> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", WATCHDOG, "quorate-pause", &(limit.as_secs() + 1).to_string()]);
    for freezer in freezers {
        command.arg(&freezer.0).arg(freezer.value(false));
    }
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// Resumes the containers that an earlier agent has left paused.
pub(in crate::volumes) fn thaw_leftovers(record: &Path) {
    let Ok(text) = fs::read_to_string(record) else { return };
    let freezers = text.lines().map(|line| Freezer(line.into()));
    freezers.filter(|one| one.0.ends_with(V1_FILE) || one.0.ends_with(V2_FILE)).for_each(|one| one.thaw());
    let _thawed_again_at_worst = fs::remove_file(record);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_frozen_at_its_own_cgroup() {
        for (cgroups, expected) in [
            (
                "0::/system.slice/docker-abc.scope/init.scope\n",
                Some("system.slice/docker-abc.scope/cgroup.freeze"),
            ),
            (
                "7:cpu,cpuacct:/docker/abc\n6:freezer:/docker/abc\n0::/docker/abc\n",
                Some("freezer/docker/abc/freezer.state"),
            ),
            ("6:freezer:/\n0::/user.slice\n", None),
        ] {
            assert_eq!(
                Freezer::find(cgroups, "abc"),
                expected.map(|path| Freezer(Path::new(HIERARCHY).join(path)))
            );
        }
    }

    #[test]
    fn the_watchdog_thaws_when_the_agent_stalls_and_when_it_dies() {
        let cgroup = tempfile::tempdir().unwrap();
        let freezers = [Freezer(cgroup.path().join(V2_FILE))];
        let is_thawed = || fs::read_to_string(&freezers[0].0).unwrap() == "0\n";
        freezers[0].set(true).unwrap();
        let mut child = watchdog(&freezers, Duration::ZERO).unwrap();
        while !is_thawed() {
            std::thread::sleep(POLL);
        }
        freezers[0].set(true).unwrap();
        child.wait().unwrap();
        assert!(is_thawed());
    }
}
