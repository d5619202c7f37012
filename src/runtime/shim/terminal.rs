//! Starts a command with a controlling terminal, for a 0.1.0 agent whose executable was upgraded while it runs.
//! Later agents use the launcher.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use nix::unistd::setsid;
use quorate_base::durable;

use crate::streams::{NOT_EXECUTABLE, not_run_code};

/// The flag that selects this mode of the shim.
pub(crate) const TERMINAL: &str = "--terminal";

/// Execs the command. Returns an exit code only on failure.
pub(super) fn become_command(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let (Some(user), Some(program)) = (args.next(), args.next()) else { return ExitCode::from(2) };
    let mut command = Command::new(&program);
    command.args(args);
    if let Some((uid, gid)) = numbers(&user) {
        command.uid(uid).gid(gid);
    }
    let error = take_terminal().map_or_else(|error| error, |()| command.exec());
    eprintln!("cannot run {}: {}", program.display(), durable::error_text(&error));
    ExitCode::from(not_run_code(&error).unwrap_or(NOT_EXECUTABLE))
}

fn take_terminal() -> io::Result<()> {
    setsid()?;
    Ok(rustix::process::ioctl_tiocsctty(io::stdin())?)
}

fn numbers(user: &OsString) -> Option<(u32, u32)> {
    let (uid, gid) = user.to_str()?.split_once(':')?;
    Some((uid.parse().ok()?, gid.parse().ok()?))
}
