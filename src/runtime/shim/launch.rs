//! The launcher: a mode of the shim that enters a task's cgroup, directory and user, and then execs a command.
//!
//! A threaded program can safely do very little between fork and exec, so these steps run in a process of their own.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, geteuid, seteuid, setgid, setgroups, setsid, setuid};
use quorate_base::durable;
use serde::{Deserialize, Serialize};

use super::cgroup::Cgroup;
use crate::streams::{NOT_EXECUTABLE, not_run_code};

/// The flag that selects the launcher.
pub(super) const FLAG: &str = "--launch";
/// Marks the command's variables, so that those such as `LD_PRELOAD` do not affect the launcher.
const PREFIX: &str = "QUORATE_LAUNCH_";

/// What the launcher's standard input is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Input {
    /// The command's input.
    #[default]
    Inherit,
    /// The command's controlling terminal.
    Terminal,
    /// A pipe that receives a [`Failure`], or closes when the command starts.
    Report,
}

/// How to start a command.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Launch {
    pub(crate) input: Input,
    pub(crate) cgroup: Cgroup,
    pub(crate) user: Option<(u32, u32)>,
    pub(crate) groups: Vec<u32>,
    pub(crate) workdir: PathBuf,
    /// The task's own directory.
    pub(crate) home: Option<PathBuf>,
}

/// Why a command did not start.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) message: String,
    /// The shell's exit code, if the command is at fault and a retry would fail too.
    pub(super) code: Option<u8>,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self { message: durable::error_text(&error), code: not_run_code(&error) }
    }
}

/// Passes variables for the command through the launcher.
pub(crate) fn pass_env<'a>(shim: &mut Command, env: impl IntoIterator<Item = (&'a String, &'a String)>) {
    shim.envs(env.into_iter().map(|(name, value)| (format!("{PREFIX}{name}"), value)));
}

/// The variables that [`pass_env`] gave this process.
fn passed_env() -> BTreeMap<String, String> {
    let own = |(name, value): (OsString, OsString)| {
        Some((name.to_str()?.strip_prefix(PREFIX)?.to_owned(), value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(own).collect()
}

impl Launch {
    /// Makes the command that starts a shim launch `argv` instead. Add its variables with [`pass_env`].
    pub(crate) fn configure(&self, shim: &mut Command, argv: &[String]) -> io::Result<()> {
        shim.arg(FLAG).arg(serde_json::to_string(self)?).args(argv).env_clear();
        if self.input != Input::Terminal {
            shim.process_group(0);
        }
        Ok(())
    }

    fn enter(&self) -> Result<(), Failure> {
        self.cgroup.join().map_err(|message| Failure { message, code: None })?;
        drop_oom_protection()?;
        if self.input == Input::Terminal {
            setsid().map_err(io::Error::from)?;
            rustix::process::ioctl_tiocsctty(io::stdin()).map_err(io::Error::from)?;
        }
        let user = self.user.map(|(uid, gid)| (Uid::from_raw(uid), Gid::from_raw(gid)));
        if let Some((uid, gid)) = user {
            self.prepare_user(uid, gid)?;
        }
        // Before the user changes, so that the directories above need not be accessible.
        std::env::set_current_dir(&self.workdir).map_err(|error| Failure {
            message: format!("working directory {}: {}", self.workdir.display(), durable::error_text(&error)),
            code: Some(NOT_EXECUTABLE),
        })?;
        Ok(user.map_or(Ok(()), |(uid, _)| setuid(uid)).map_err(io::Error::from)?)
    }

    fn prepare_user(&self, uid: Uid, gid: Gid) -> io::Result<()> {
        setgid(gid)?;
        if !geteuid().is_root() {
            return Ok(());
        }
        setgroups(&self.groups.iter().copied().map(Gid::from_raw).collect::<Vec<_>>())?;
        self.home.as_ref().map_or(Ok(()), |home| expose(&home.canonicalize()?, uid))
    }
}

/// The daemons' low OOM score is inherited, but the kernel must kill tasks first.
fn drop_oom_protection() -> io::Result<()> {
    const SCORE: &str = "/proc/self/oom_score_adj";
    let is_protected = fs::read_to_string(SCORE).is_ok_and(|score| score.starts_with('-'));
    if is_protected { fs::write(SCORE, "0") } else { Ok(()) }
}

/// Lets `uid` reach `home` by its absolute path, although the agent's data directory is private.
///
/// In a new mount namespace, the first directory that the user cannot enter is covered by one that holds only the way
/// to `home`. Where namespaces are not allowed, the task can still use relative paths.
fn expose(home: &Path, uid: Uid) -> io::Result<()> {
    const NONE: Option<&str> = None;
    seteuid(uid)?;
    let closed: Vec<&Path> =
        home.ancestors().skip(1).take_while(|dir| dir.join(".").metadata().is_err()).collect();
    seteuid(Uid::from_raw(0))?;
    let Some(first) = closed.last() else { return Ok(()) };
    let isolated = unshare(CloneFlags::CLONE_NEWNS)
        .and_then(|()| mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE));
    if isolated.is_err() {
        return Ok(());
    }
    std::env::set_current_dir(home)?;
    mount(Some("tmpfs"), *first, Some("tmpfs"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some("size=64k"))?;
    fs::create_dir_all(home)?;
    closed.iter().try_for_each(|dir| fs::set_permissions(dir, Permissions::from_mode(0o755)))?;
    Ok(mount(Some("."), home, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?)
}

/// Execs the command. `args` follow [`FLAG`]. Returns only on failure.
pub(super) fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let launch = args.next().and_then(|json| serde_json::from_str::<Launch>(json.to_str()?).ok());
    let (Some(launch), Some(program)) = (launch, args.next()) else { return ExitCode::from(2) };
    let mut command = Command::new(&program);
    command.args(args).env_clear().envs(passed_env());
    let mut report = None;
    if launch.input == Input::Report {
        // The copy is closed by a successful exec.
        report = io::stdin().as_fd().try_clone_to_owned().ok().map(File::from);
        command.stdin(Stdio::null());
    }
    let failure = launch.enter().err().unwrap_or_else(|| command.exec().into());
    match report {
        Some(mut pipe) => drop(write!(pipe, "{}", serde_json::json!(failure))),
        None => eprintln!("cannot run {}: {}", program.display(), failure.message),
    }
    ExitCode::from(failure.code.unwrap_or(NOT_EXECUTABLE))
}
