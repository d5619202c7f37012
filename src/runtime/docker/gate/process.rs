//! Observes and opens the gate of a running container, through the network namespace of its first process.

use std::fs::{self, File};
use std::io;
use std::time::Duration;

use nix::errno::Errno;
use quorate_base::Clock;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixSocket;

use super::request::TARGET;
use crate::fault::Fault;
use crate::netns;
use crate::timeout::within;

/// The abstract socket on which the gate listens.
const SOCKET_NAME: &str = "quorate-gate";
/// The flags of a listening socket in `/proc/net/unix`.
const LISTENING: &str = "00010000";
/// The kernel announces no new socket, so it is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How far a run of a container has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The gate is not waiting yet, or the program has lost its interface.
    Unconnected,
    /// The gate waits to be opened.
    Waiting,
    /// The program has started. An interface proves that, because only a waiting gate is given one.
    Passed,
    /// The process has exited.
    Gone,
}

pub(super) fn stage(pid: u32) -> Result<Stage, Fault> {
    let Some(sockets) = network_table(pid, "unix")? else { return Ok(Stage::Gone) };
    if has_listener(&sockets) {
        return Ok(Stage::Waiting);
    }
    let Some(devices) = network_table(pid, "dev")? else { return Ok(Stage::Gone) };
    Ok(if has_interface(&devices) { Stage::Passed } else { Stage::Unconnected })
}

/// The stage once it is not [`Stage::Unconnected`], or after `limit`.
pub(super) async fn settled_stage(pid: u32, clock: &Clock, limit: Duration) -> Result<Stage, Fault> {
    let settled = async {
        loop {
            match stage(pid) {
                Ok(Stage::Unconnected) => clock.sleep(POLL_INTERVAL).await,
                other => return other,
            }
        }
    };
    within(clock, limit, settled).await.unwrap_or(Ok(Stage::Unconnected))
}

/// Whether the process is still runc or the gate. A paused or starved one can take any time to begin waiting.
pub(super) fn is_starting(pid: u32) -> bool {
    let command = command_of(pid);
    if !is_init(&command) {
        return precedes_program(&command);
    }
    // The engine's init process keeps its command line, and runs the gate as its child.
    let Ok(children) = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")) else { return false };
    let mut children = children.split_whitespace().filter_map(|child| child.parse::<u32>().ok()).peekable();
    children.peek().is_none() || children.any(|child| precedes_program(&command_of(child)))
}

fn command_of(pid: u32) -> Vec<u8> {
    fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default()
}

/// Whether this is `docker-init -- GATE ...`.
fn is_init(command: &[u8]) -> bool {
    let arguments = command.split(|byte| *byte == 0).skip(1).take(2);
    arguments.eq(["--".as_bytes(), TARGET.as_bytes()])
}

/// A child of the init process has its parent's command line until it executes the gate.
fn precedes_program(command: &[u8]) -> bool {
    command.starts_with(TARGET.as_bytes()) || command.ends_with(b"runc\0init\0") || is_init(command)
}

/// Refuses a container that has no interface, whose gate must stay shut.
pub(super) fn check_attached(pid: u32) -> Result<(), Fault> {
    if network_table(pid, "dev")?.is_some_and(|devices| has_interface(&devices)) {
        return Ok(());
    }
    Err(Fault::unavailable("waiting for the network: the container has no interface"))
}

/// Lets the program start, and waits until it has replaced the gate.
pub(super) async fn open(pid: u32) -> Result<(), Fault> {
    let opened = async {
        let mut connection = socket_beside(pid).await?.connect(format!("\0{SOCKET_NAME}")).await?;
        // The gate sends nothing. The kernel closes its end when it executes the program.
        connection.read(&mut [0]).await
    };
    opened.await.map(drop).map_err(|error| Fault::unavailable(format!("cannot start the program: {error}")))
}

pub(super) fn unresponsive() -> Fault {
    Fault::unavailable("waiting for the container, which is paused or gets no processor time")
}

/// A new socket in the network namespace of `pid`.
async fn socket_beside(pid: u32) -> io::Result<UnixSocket> {
    netns::run_in(File::open(format!("/proc/{pid}/ns/net"))?, UnixSocket::new_stream).await
}

/// A file of `/proc/PID/net`. `None` if the process has exited.
fn network_table(pid: u32, name: &str) -> Result<Option<String>, Fault> {
    let path = format!("/proc/{pid}/net/{name}");
    let has_exited = |code| matches!(Errno::from_raw(code), Errno::ENOENT | Errno::ESRCH | Errno::EINVAL);
    match fs::read(&path) {
        // The name of a socket may have any bytes.
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.raw_os_error().is_some_and(has_exited) => Ok(None),
        Err(error) => Err(Fault::unavailable(format!("cannot read {path}: {error}"))),
    }
}

fn has_listener(sockets: &str) -> bool {
    sockets.lines().any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        matches!(fields[..], [_, _, _, LISTENING, _, _, _, path] if path.strip_prefix('@') == Some(SOCKET_NAME))
    })
}

fn has_interface(devices: &str) -> bool {
    devices.lines().any(|line| line.trim_start().starts_with("eth0:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_gates_listening_socket_counts() {
        for (flags, path, expected) in [
            ("00010000", "@quorate-gate", true),
            ("00000000", "@quorate-gate", false),
            ("00010000", "@quorate-gateway", false),
            ("00010000", "quorate-gate", false),
            ("00010000", "", false),
        ] {
            let line = format!("0000000012345678: 00000002 00000000 {flags} 0001 01  4711 {path}\n");
            assert_eq!(has_listener(&line), expected, "{line}");
        }
    }

    #[test]
    fn the_init_process_and_the_gate_precede_the_program() {
        for (command, init, precedes) in [
            ("/sbin/docker-init -- /dev/quorate-gate sh ", true, true),
            ("/dev/quorate-gate sh ", false, true),
            ("runc init ", false, true),
            ("/usr/bin/tini -- sh ", false, false),
            ("", false, false),
        ] {
            let line = command.replace(' ', "\0").into_bytes();
            assert_eq!((is_init(&line), precedes_program(&line)), (init, precedes), "{command}");
        }
    }

    #[test]
    fn a_process_that_does_not_exist_is_gone() {
        assert_eq!(stage(u32::MAX), Ok(Stage::Gone));
    }
}
