//! The control group of a process task. It enforces the task's limits and tracks all of its processes.

use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_base::durable;
use serde::{Deserialize, Serialize};

use crate::systemd::SCOPE_PREFIX;

const MOUNT: &str = "/sys/fs/cgroup";
/// The parent of all tasks in cgroup v2, unless they have scopes. It is outside the agent's cgroup, because a cgroup that
/// passes controllers to its children cannot contain processes.
const SLICE: &str = "quorate.slice";
/// The shim's own cgroup within a scope, for the same reason. The task's limits do not apply to it.
const SUPERVISOR: &str = "supervisor";
/// The file in the task's directory that records the cgroup.
const RECORD: &str = "cgroup.json";
/// The CPU scheduler's default period and smallest quota, in microseconds.
const CPU_PERIOD: u64 = 100_000;
const MIN_CPU_QUOTA: u64 = 1_000;

/// What a cgroup enforces. 0 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) cpu_millis: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) pids: u64,
}

/// A cgroup's directories: one in cgroup v2, one per controller in v1, and none if it could not be created.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Cgroup(Vec<PathBuf>);

impl Cgroup {
    /// The cgroup of the latest run in a task directory.
    pub(crate) fn of(dir: &Path) -> Self {
        let bytes = fs::read(dir.join(RECORD)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Creates the cgroup `name` and records it in `dir`. A task without limits may go without one.
    pub(super) fn create(dir: &Path, name: &str, limits: Limits) -> Result<Self, String> {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        Self::create_below(Path::new(MOUNT), &own, dir, name, limits)
    }

    fn create_below(mount: &Path, own: &str, dir: &Path, name: &str, limits: Limits) -> Result<Self, String> {
        let mut cgroup = Self::default();
        let created = cgroup.build(mount, own, name, limits);
        match created.and_then(|()| write(dir, RECORD, &serde_json::json!(cgroup).to_string())) {
            Ok(()) => Ok(cgroup),
            Err(cause) => {
                cgroup.destroy();
                let _absent = fs::remove_file(dir.join(RECORD));
                (limits == Limits::default()).then(Self::default).ok_or_else(|| {
                    format!(
                        "cannot enforce resources.limit: {cause}; run the agent as root or remove the limits"
                    )
                })
            }
        }
    }

    /// `own` is the content of `/proc/self/cgroup`.
    fn build(&mut self, mount: &Path, own: &str, name: &str, limits: Limits) -> Result<(), String> {
        let unified = mount.join("cgroup.controllers").exists();
        let Limits { cpu_millis, memory_bytes, pids } = limits;
        let quota = cpu_millis.saturating_mul(CPU_PERIOD / 1_000).max(MIN_CPU_QUOTA);
        for (controller, limited, files, value) in [
            ("pids", pids > 0, ["pids.max", "pids.max"], pids),
            ("memory", memory_bytes > 0, ["memory.limit_in_bytes", "memory.max"], memory_bytes),
            ("cpu", cpu_millis > 0, ["cpu.cfs_quota_us", "cpu.max"], quota),
        ] {
            // The first hierarchy tracks the processes, so it is used even without a limit.
            if !limited && !self.0.is_empty() {
                continue;
            }
            let parent = if unified && is_scope(own) {
                scope_parent(mount, own, limited.then_some(controller))?
            } else if unified {
                unified_parent(mount, own, limited.then_some(controller))?
            } else {
                // In a container, the mount's root is already the agent's own cgroup.
                let root = mount.join(controller);
                Some(root.join(own_path(own, controller))).filter(|path| path.is_dir()).unwrap_or(root)
            };
            let dir = create_dir(parent.join(name))?;
            if !self.0.contains(&dir) {
                self.0.push(dir.clone());
            }
            if limited {
                write(&dir, files[usize::from(unified)], &value.to_string())?;
            }
            if controller == "memory" {
                let (file, value) =
                    if unified { ("memory.swap.max", 0) } else { ("memory.memsw.limit_in_bytes", value) };
                let _without_swap_accounting = write(&dir, file, &value.to_string());
            }
        }
        Ok(())
    }

    /// Moves the calling process into the cgroup.
    pub(super) fn join(&self) -> Result<(), String> {
        self.0.iter().try_for_each(|dir| write(dir, "cgroup.procs", "0"))
    }

    /// Whether the kernel killed one of its processes for lack of memory.
    pub(super) fn ran_out_of_memory(&self) -> bool {
        let files = self.0.iter().flat_map(|dir| [dir.join("memory.events"), dir.join("memory.oom_control")]);
        files.filter_map(|file| fs::read_to_string(file).ok()).any(|text| {
            text.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count != "0")
        })
    }

    /// Kills its processes and removes it. Returns false while processes remain; call it again then.
    pub(crate) fn destroy(&self) -> bool {
        let mut empty = true;
        for dir in &self.0 {
            // Each of these stops further forks where the kernel offers it.
            let _unsupported = write(dir, "cgroup.kill", "1").or_else(|_| write(dir, "pids.max", "0"));
            let members = fs::read_to_string(dir.join("cgroup.procs")).unwrap_or_default();
            // A process in another PID namespace is listed as 0.
            for pid in members.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0) {
                let _exited = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
            empty &= !fs::remove_dir(dir).is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy);
        }
        empty
    }
}

/// Whether the shim runs in a scope that systemd has delegated to it.
fn is_scope(own: &str) -> bool {
    own_path(own, "").file_name().is_some_and(|name| name.to_string_lossy().starts_with(SCOPE_PREFIX))
}

/// Moves the shim to [`SUPERVISOR`], so that its scope can pass `controller` on.
fn scope_parent(mount: &Path, own: &str, controller: Option<&str>) -> Result<PathBuf, String> {
    let scope = mount.join(own_path(own, ""));
    write(&create_dir(scope.join(SUPERVISOR))?, "cgroup.procs", "0")?;
    controller.map_or(Ok(()), |name| write(&scope, "cgroup.subtree_control", &format!("+{name}")))?;
    Ok(scope)
}

/// Creates [`SLICE`] at the root or else beside the agent's cgroup, where a user's systemd instance allows it.
fn unified_parent(mount: &Path, own: &str, controller: Option<&str>) -> Result<PathBuf, String> {
    let create = |base: &Path| {
        let slice = create_dir(base.join(SLICE))?;
        nix::unistd::access(&base.join("cgroup.procs"), nix::unistd::AccessFlags::W_OK)
            .map_err(|errno| format!("{}: {}", base.display(), errno.desc()))?;
        for dir in [base, &slice] {
            controller.map_or(Ok(()), |name| write(dir, "cgroup.subtree_control", &format!("+{name}")))?;
        }
        Ok(slice)
    };
    create(mount).or_else(|error: String| create(&mount.join(own_path(own, "").parent().ok_or(error)?)))
}

/// The agent's cgroup relative to the root of a v1 controller's hierarchy, or of v2 if `controller` is empty.
fn own_path<'a>(own: &'a str, controller: &str) -> &'a Path {
    let mut lines = own.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    Path::new(
        lines.find(|(names, _)| names.split(',').any(|name| name == controller)).map_or("", |(_, path)| path),
    )
}

fn create_dir(path: PathBuf) -> Result<PathBuf, String> {
    match fs::create_dir(&path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(format!("{}: {}", path.display(), durable::error_text(&error)))
        }
        _ => Ok(path),
    }
}

fn write(dir: &Path, file: &str, value: &str) -> Result<(), String> {
    let path = dir.join(file);
    fs::write(&path, value).map_err(|error| format!("{}: {}", path.display(), durable::error_text(&error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits { cpu_millis: 250, memory_bytes: 1 << 24, pids: 9 };

    #[test]
    fn without_a_cgroup_only_a_task_with_a_limit_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        // Permissions would not stop root, but nobody can create a directory below a file.
        write(dir.path(), "mount", "").unwrap();
        let mount = dir.path().join("mount");
        let create = |limits| Cgroup::create_below(&mount, "0::/\n", dir.path(), "t1", limits);

        let none = Limits::default();
        for limits in
            [Limits { cpu_millis: 1, ..none }, Limits { memory_bytes: 1, ..none }, Limits { pids: 1, ..none }]
        {
            let refusal = create(limits).unwrap_err();
            let cause = format!("cannot enforce resources.limit: {}", mount.display());
            assert!(refusal.starts_with(&cause), "{refusal}");
            assert!(refusal.ends_with("run the agent as root or remove the limits"), "{refusal}");
        }

        write(dir.path(), RECORD, r#"["of an earlier run"]"#).unwrap();
        assert!(create(none).unwrap().0.is_empty());
        assert!(Cgroup::of(dir.path()).0.is_empty());
    }

    #[test]
    fn v2_uses_one_directory_outside_the_agents_cgroup() {
        let mount = tempfile::tempdir().unwrap();
        let mut cgroup = Cgroup::default();
        for file in ["cgroup.controllers", "cgroup.procs"] {
            write(mount.path(), file, "").unwrap();
        }
        cgroup.build(mount.path(), "0::/system.slice/agent.service\n", "t1", LIMITS).unwrap();
        assert_eq!(cgroup.0, [mount.path().join("quorate.slice/t1")]);
        let values = ["cpu.max", "memory.max", "pids.max"]
            .map(|file| fs::read_to_string(cgroup.0[0].join(file)).unwrap());
        assert_eq!(values, ["25000", "16777216", "9"]);
    }

    #[test]
    fn a_scope_has_the_task_beside_its_shim_and_nothing_outside() {
        let mount = tempfile::tempdir().unwrap();
        let scope = mount.path().join("a.slice/quorate-task-1.scope");
        fs::create_dir_all(&scope).unwrap();
        write(mount.path(), "cgroup.controllers", "").unwrap();
        let mut cgroup = Cgroup::default();
        cgroup.build(mount.path(), "0::/a.slice/quorate-task-1.scope\n", "t1", LIMITS).unwrap();
        assert_eq!(cgroup.0, [scope.join("t1")]);
        assert!(scope.join("supervisor/cgroup.procs").exists() && !mount.path().join(SLICE).exists());
    }

    #[test]
    fn v1_nests_below_the_agents_cgroups() {
        let mount = tempfile::tempdir().unwrap();
        let mut cgroup = Cgroup::default();
        let parents = ["pids", "memory/a", "cpu/b"].map(|path| mount.path().join(path));
        parents.iter().for_each(|path| fs::create_dir_all(path).unwrap());
        cgroup
            .build(mount.path(), "3:pids:/hidden\n2:memory:/a\n1:cpu,cpuacct:/b\n0::/\n", "t1", LIMITS)
            .unwrap();
        assert_eq!(cgroup.0, parents.map(|parent| parent.join("t1")));
    }
}
