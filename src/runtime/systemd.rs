//! The runtime units of an agent that is a systemd service.
//!
//! The agent writes them to `/run` itself, so they also serve a unit file that predates them or that an operator wrote.

use std::ffi::OsString;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;
use std::{fs, io};

use tokio::process::Command;

/// The slice of all tasks.
pub(crate) const TASK_SLICE: &str = "system-quorate_tasks.slice";
/// How the name of a process task's scope begins.
pub(crate) const SCOPE_PREFIX: &str = "quorate-task-";
const UNIT_DIR: &str = "/run/systemd/system";
const TARGET_SUFFIX: &str = "-engine.target";
const TIMEOUT: Duration = Duration::from_secs(10);

/// Default dependencies would stop the slice, and with it all tasks, as soon as a shutdown begins.
const SLICE_UNIT: &str = "\
# Written by Quorate. Customize it with `systemctl edit`.
[Unit]
Description=Quorate tasks
DefaultDependencies=no

[Slice]
# The remaining process IDs are for the daemons.
TasksMax=80%
";

/// The most memory that all tasks together may use on a machine with `total` bytes.
///
/// Without this limit the kernel first evicts the code of every program, and the machine can thrash for minutes
/// before it kills a task.
fn task_memory(total: u64) -> u64 {
    const MIN_RESERVE: u64 = 640 << 20;
    const MAX_RESERVE: u64 = 2 << 30;
    let reserve = (total / 20).clamp(MIN_RESERVE, MAX_RESERVE);
    let affordable = total / 5 * 2;
    total - reserve.min(affordable)
}

fn slice_unit() -> String {
    let Some(memory) = crate::proc::memory() else { return SLICE_UNIT.to_owned() };
    format!(
        "{SLICE_UNIT}# The remaining memory is for the daemons and the system.\nMemoryMax={}\n",
        task_memory(memory.total)
    )
}

/// The bytes of memory that the tasks' slice may use, if it has a limit. They come from the kernel, so an operator's
/// changes to the unit count.
#[must_use]
pub fn task_memory_limit() -> Option<u64> {
    service()?;
    memory_limit_in(Path::new("/sys/fs/cgroup"))
}

fn memory_limit_in(cgroups: &Path) -> Option<u64> {
    let slice = Path::new("system.slice").join(TASK_SLICE);
    let version_2 = cgroups.join(&slice).join("memory.max");
    let version_1 = cgroups.join("memory").join(&slice).join("memory.limit_in_bytes");
    let text = fs::read_to_string(version_2).or_else(|_| fs::read_to_string(version_1)).ok()?;
    text.trim().parse().ok()
}

/// What must outlast the agent at a shutdown: the engines, a separate manager, and the storage and network of tasks.
const NEEDED_TO_STOP: &str = "docker.service docker.socket containerd.service podman.service podman.socket \
    quorate-manager.service local-fs.target remote-fs.target remote-fs-pre.target nss-lookup.target tailscaled.service";

static SERVICE: OnceLock<String> = OnceLock::new();

/// The agent's service, once [`prepare`] has set up the slice.
pub(crate) fn service() -> Option<&'static str> {
    SERVICE.get().map(String::as_str)
}

/// The system service that this process runs as, if any.
#[must_use]
pub fn own_service() -> Option<String> {
    let is_main_process =
        std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid == std::process::id().to_string());
    let is_privileged = nix::unistd::geteuid().is_root() && Path::new(UNIT_DIR).is_dir();
    let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
    // The variable needs systemd 248.
    let name = service_in(&cgroups).filter(|name| is_main_process || name.starts_with("quorate"))?;
    is_privileged.then(|| name.to_owned())
}

/// In a container, the line of the hierarchy that systemd does not use can be the host's.
fn service_in(cgroups: &str) -> Option<&str> {
    let lines = cgroups.lines().filter(|line| line.contains(":name=systemd:") || line.starts_with("0::"));
    let names = lines.filter(|line| !line.contains("/user@")).filter_map(|line| line.rsplit('/').next());
    names.rev().find(|name| name.ends_with(".service"))
}

/// Sets up the tasks' slice and the shutdown order, if this process is a system service. Call it before the agent starts.
pub async fn prepare() {
    let Some(service) = own_service() else { return };
    if let Err(error) = order_shutdown(&service).await {
        tracing::warn!(%error, "a shutdown may stop the container engine before the tasks");
    }
    match write_unit(TASK_SLICE, &slice_unit()).await {
        Ok(()) => _ = SERVICE.set(service),
        Err(error) => {
            tracing::warn!(%error, "cannot set up {TASK_SLICE}, so tasks can use up all memory and process IDs")
        }
    }
    // The first task would start it too, but the scheduler must know its limit before that.
    if let Err(error) = systemctl(&["start", TASK_SLICE]).await {
        tracing::warn!(%error, "cannot start {TASK_SLICE}, so its memory limit is unknown until a task runs");
    }
}

/// `After=docker.service` on the service would make its start wait for the engine too. A target between the two has the
/// same effect on the order of stopping, and is started without waiting for anything.
async fn order_shutdown(service: &str) -> io::Result<()> {
    let target = format!("{}{TARGET_SUFFIX}", service.trim_end_matches(".service").replace('@', "-"));
    let text = format!(
        "# Written by Quorate.\n\
         [Unit]\n\
         Description=Services that stop after {service}\n\
         After={NEEDED_TO_STOP}\n\
         Before={service}\n"
    );
    write_unit(&target, &text).await?;
    systemctl(&["start", "--no-block", "--job-mode=ignore-dependencies", &target]).await
}

/// Stops and deletes the units that [`prepare`] has written for Quorate's services. No agent or task may be left.
///
/// # Errors
/// systemd refuses, or a file cannot be deleted.
pub async fn remove_units() -> io::Result<()> {
    let Ok(entries) = fs::read_dir(UNIT_DIR) else { return Ok(()) };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == TASK_SLICE || (name.starts_with("quorate") && name.ends_with(TARGET_SUFFIX)) {
            systemctl(&["stop", &name]).await?;
            fs::remove_file(entry.path())?;
        }
    }
    systemctl(&["daemon-reload"]).await
}

async fn write_unit(name: &str, text: &str) -> io::Result<()> {
    let path = Path::new(UNIT_DIR).join(name);
    let old = fs::read_to_string(&path).ok();
    if old.as_deref() == Some(text) {
        return Ok(());
    }
    fs::write(&path, text)?;
    // systemd finds a new file by itself.
    if old.is_some() { systemctl(&["daemon-reload"]).await } else { Ok(()) }
}

async fn systemctl(args: &[&str]) -> io::Result<()> {
    let mut command = Command::new("systemctl");
    command.args(args).env_remove("NOTIFY_SOCKET").kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await??;
    let stderr = String::from_utf8_lossy(&output.stderr);
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| io::Error::other(format!("systemctl: {}", stderr.trim())))
}

/// The delegated scope of one run of a process task.
#[derive(Debug)]
pub(crate) struct Scope<'a> {
    /// The agent's service. It stops the task at a shutdown, so systemd must leave the scope alone until it has stopped.
    pub(crate) service: &'a str,
    /// Unique for each run, because systemd removes an ended scope asynchronously.
    pub(crate) name: String,
    /// How long systemd waits for the task if the agent is not running at a shutdown.
    pub(crate) grace: Duration,
    /// Whether the task has a limit of its own, which replaces systemd's default.
    pub(crate) limits_pids: bool,
}

impl Scope<'_> {
    /// The arguments with which `systemd-run` enters the scope and then becomes `command`.
    pub(crate) fn arguments(&self, command: &[OsString]) -> Vec<OsString> {
        let mut options = vec![
            "--scope".to_owned(),
            "--quiet".to_owned(),
            "--collect".to_owned(),
            format!("--unit={SCOPE_PREFIX}{}.scope", self.name),
            format!("--description=Quorate task {}", self.name),
            format!("--slice={TASK_SLICE}"),
            "--property=Delegate=yes".to_owned(),
            format!("--property=Before={}", self.service),
            format!("--property=TimeoutStopSec={}", self.grace.as_secs().saturating_add(1)),
        ];
        if self.limits_pids {
            options.push("--property=TasksMax=infinity".to_owned());
        }
        // The option needs systemd 254, so it is passed only where it matters.
        if command.iter().any(|word| word.as_encoded_bytes().contains(&b'$')) {
            options.push("--expand-environment=no".to_owned());
        }
        options.push("--".to_owned());
        options.into_iter().map(OsString::from).chain(command.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_system_service_is_recognized() {
        for (cgroups, expected) in [
            ("0::/system.slice/quorate.service\n", Some("quorate.service")),
            ("2:cpu:/\n1:name=systemd:/system.slice/a.service\n0::/\n", Some("a.service")),
            ("0::/user.slice/user-0.slice/session-1.scope\n", None),
            ("0::/user.slice/user-0.slice/user@0.service/app.slice/quorate.service\n", None),
            ("9:name=systemd:/\n0::/system.slice/a.service\n", Some("a.service")),
            ("0::/\n", None),
        ] {
            assert_eq!(service_in(cgroups), expected, "{cgroups}");
        }
    }

    #[test]
    fn tasks_leave_memory_for_the_system() {
        for (total, left) in [(1000, 400), (2048, 640), (20_480, 1024), (262_144, 2048)] {
            assert_eq!(task_memory(total << 20), (total - left) << 20, "{total} MiB");
        }
    }

    #[test]
    fn a_path_stays_text_in_a_scope() {
        let scope =
            Scope { service: "q.service", name: "t1".to_owned(), grace: Duration::ZERO, limits_pids: false };
        let command = ["/q".into(), "/data/$HOME".into()];
        let arguments = scope.arguments(&command);
        assert_eq!(arguments[arguments.len() - 4..], ["--expand-environment=no", "--", "/q", "/data/$HOME"]);
    }

    #[test]
    fn the_limit_of_the_slice_is_read_from_either_cgroup_version() {
        for (hierarchy, file, text, expected) in [
            ("", "memory.max", "4096\n", Some(4096)),
            ("", "memory.max", "max\n", None),
            ("memory", "memory.limit_in_bytes", "8192\n", Some(8192)),
            ("", "pids.max", "100\n", None),
        ] {
            let cgroups = tempfile::tempdir().unwrap();
            let slice = cgroups.path().join(hierarchy).join("system.slice/system-quorate_tasks.slice");
            fs::create_dir_all(&slice).unwrap();
            fs::write(slice.join(file), text).unwrap();
            assert_eq!(memory_limit_in(cgroups.path()), expected, "{file} {text}");
        }
    }
}
