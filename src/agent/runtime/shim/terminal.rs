//! Starts a command with a controlling terminal.
//!
//! The new process must create the session itself, but a threaded program can safely do very little between fork
//! and exec. A shim is started on the terminal instead. It creates the session, acquires the terminal and execs
//! the command.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use nix::unistd::setsid;

use crate::durable;
use crate::runtime::streams::{NOT_EXECUTABLE, not_run_code};

/// The flag that selects this mode of the shim.
pub(crate) const TERMINAL: &str = "--terminal";

/// The arguments after [`TERMINAL`]: the user, then the command.
pub(crate) fn arguments(user: Option<(u32, u32)>, command: &[String]) -> Vec<OsString> {
    let user = user.map_or_else(String::new, |(uid, gid)| format!("{uid}:{gid}"));
    std::iter::once(user.into()).chain(command.iter().map(OsString::from)).collect()
}

/// Execs the command. Returns an exit code only on failure.
pub(super) fn become_command(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let (Some(user), Some(program)) = (args.next(), args.next()) else { return ExitCode::from(2) };
    let mut command = Command::new(&program);
    command.args(args);
    if let Some((uid, gid)) = numbers(&user) {
        command.uid(uid).gid(gid);
    }
    let error = take_terminal().map_or_else(|error| error, |()| command.exec());
    eprintln!("cannot run {}: {}", program.display(), durable::text(&error));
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
