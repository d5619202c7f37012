//! One run of restic.

use std::collections::VecDeque;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use crate::Error;

/// The first lines of standard error usually have the cause, and the last ones the verdict.
const KEPT_LINES: usize = 8;
const MAX_ERROR_LINE_BYTES: u64 = 600;
/// The listing of snapshots is one line.
const MAX_LINE_BYTES: u64 = 64 << 20;

/// What a run has left behind.
pub(crate) struct Ended {
    pub(crate) status: ExitStatus,
    pub(crate) errors: Vec<String>,
}

/// Unlike a kill, an interrupt leaves no lock in the repository.
struct Interruptible(Child);

impl Drop for Interruptible {
    fn drop(&mut self) {
        // There is no ID once the process has been waited for.
        if let Some(pid) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            let _exited = kill(Pid::from_raw(pid), Signal::SIGINT);
        }
    }
}

/// Runs a command to its end, while `read` consumes its standard output.
pub(crate) async fn run(
    mut command: Command,
    read: impl AsyncFnOnce(BufReader<ChildStdout>) -> Result<(), Error>,
) -> Result<Ended, Error> {
    let spawned = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = Interruptible(spawned.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            Error::other("restic is not installed: install restic 0.14 or later on the node")
        }
        _ => broken(error),
    })?);
    let (Some(output), Some(errors)) = (child.0.stdout.take(), child.0.stderr.take()) else {
        return Err(Error::other("restic was started without pipes"));
    };
    let ((), errors) = tokio::try_join!(read(BufReader::with_capacity(64 << 10, output)), collect(errors))?;
    Ok(Ended { status: child.0.wait().await.map_err(broken)?, errors })
}

async fn collect(errors: impl AsyncRead + Unpin) -> Result<Vec<String>, Error> {
    let mut errors = BufReader::new(errors);
    let mut kept = VecDeque::new();
    loop {
        let mut line = Vec::new();
        if (&mut errors).take(MAX_ERROR_LINE_BYTES).read_until(b'\n', &mut line).await.map_err(broken)? == 0 {
            return Ok(kept.into());
        }
        if kept.len() == 2 * KEPT_LINES {
            kept.remove(KEPT_LINES);
        }
        kept.push_back(String::from_utf8_lossy(&line).trim_end().to_owned());
    }
}

/// The next line of the output, if there is one.
pub(crate) async fn line(output: &mut (impl AsyncBufRead + Unpin)) -> Result<Option<Vec<u8>>, Error> {
    let mut line = Vec::new();
    let length = output.take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await.map_err(broken)?;
    if length as u64 == MAX_LINE_BYTES {
        return Err(Error::other(
            "restic printed more than expected: remove old snapshots with restic forget",
        ));
    }
    Ok((length > 0).then_some(line))
}

pub(crate) async fn discard(mut output: BufReader<ChildStdout>) -> Result<(), Error> {
    tokio::io::copy_buf(&mut output, &mut tokio::io::sink()).await.map(drop).map_err(broken)
}

pub(crate) fn stalled(limit: Duration) -> Error {
    let limit = quorate_base::format_duration(limit);
    Error::other(format!("restic made no progress for {limit}: check that the node can reach the target"))
}

pub(crate) fn broken(error: io::Error) -> Error {
    Error::other(format!("cannot run restic: {error}"))
}
