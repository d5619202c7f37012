//! One run of restic.

mod waiting;

use std::collections::VecDeque;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use crate::Error;
use crate::error::{is_contention, is_refusal, retried_failure};

/// The first lines of standard error usually have the cause, and the last ones the verdict.
const KEPT_LINES: usize = 8;
const MAX_ERROR_LINE_BYTES: u64 = 600;
/// The listing of snapshots is one line.
const MAX_LINE_BYTES: u64 = 64 << 20;
/// restic makes this many attempts within about four seconds.
const SHORT_ATTEMPTS: usize = 3;
/// How long a retry may take. The S3 library repeats some requests itself, and silently.
const SHORT_RETRY: Duration = Duration::from_secs(5);
/// How long a probe may wait for its target.
const PROBE_WAIT: Duration = Duration::from_secs(15);

/// How long restic may retry a request. Left alone, version 0.17 and later go on for 15 minutes, even with a wrong key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// For a few seconds. The run transfers next to nothing, so it also ends if the target is silent.
    Probe,
    /// For a few seconds.
    Short,
    /// Unless the target refuses it.
    Long,
}

/// What a run has left behind.
pub(crate) struct Ended {
    /// `None` if it was interrupted.
    pub(crate) code: Option<i32>,
    pub(crate) errors: Vec<String>,
}

impl Ended {
    pub(crate) fn succeeded(&self) -> bool {
        self.code == Some(0)
    }
}

/// Why a run is interrupted.
enum Stop {
    Failed(Error),
    /// The line with which restic announced a retry that is not worth waiting for.
    Retrying(String),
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
    patience: Patience,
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
    let reading = async { read(BufReader::with_capacity(64 << 10, output)).await.map_err(Stop::Failed) };
    let pid = child.0.id().unwrap_or_default();
    let outcome = tokio::select! {
        outcome = async { tokio::try_join!(reading, collect(errors, patience)) } => outcome,
        () = waiting::exceeds(pid, PROBE_WAIT), if patience == Patience::Probe => return Err(stalled(PROBE_WAIT)),
    };
    match outcome {
        Ok(((), errors)) => Ok(Ended { code: child.0.wait().await.map_err(broken)?.code(), errors }),
        Err(Stop::Retrying(line)) => Ok(Ended { code: None, errors: vec![line] }),
        Err(Stop::Failed(error)) => Err(error),
    }
}

async fn collect(errors: impl AsyncRead + Unpin, patience: Patience) -> Result<Vec<String>, Stop> {
    let mut errors = BufReader::new(errors);
    let mut kept = VecDeque::new();
    let mut attempts = 0;
    let mut awaited_retry = None;
    loop {
        let mut line = Vec::new();
        let mut limited = (&mut errors).take(MAX_ERROR_LINE_BYTES);
        let reading = limited.read_until(b'\n', &mut line);
        let length = match awaited_retry.take() {
            Some(retry) => {
                tokio::time::timeout(SHORT_RETRY, reading).await.map_err(|_| Stop::Retrying(retry))?
            }
            None => reading.await,
        };
        if length.map_err(|error| Stop::Failed(broken(error)))? == 0 {
            return Ok(kept.into());
        }
        let line = String::from_utf8_lossy(&line).trim_end().to_owned();
        if let Some(failure) = retried_failure(&line) {
            attempts += 1;
            let is_futile = is_refusal(failure) || is_contention(&line);
            if is_futile || (patience != Patience::Long && attempts >= SHORT_ATTEMPTS) {
                return Err(Stop::Retrying(line));
            }
            awaited_retry = (patience != Patience::Long).then(|| line.clone());
        }
        if kept.len() == 2 * KEPT_LINES {
            kept.remove(KEPT_LINES);
        }
        kept.push_back(line);
    }
}

/// Appends the whole output to `text`.
pub(crate) async fn read_all(output: BufReader<ChildStdout>, text: &mut Vec<u8>) -> Result<(), Error> {
    output.take(MAX_LINE_BYTES).read_to_end(text).await.map(drop).map_err(broken)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_failure_that_may_pass_is_retried_for_long() {
        let stops = async |failure: &str, count, patience| {
            let text =
                format!("Stat(<config/>) returned error, retrying after 1.2s: {failure}\n").repeat(count);
            matches!(collect(text.as_bytes(), patience).await, Err(Stop::Retrying(_)))
        };
        assert!(stops("The request signature we calculated does not match", 1, Patience::Long).await);
        assert!(stops("write /mnt/data/1: no space left on device", 1, Patience::Long).await);
        assert!(!stops("connection refused", 20, Patience::Long).await);
        assert!(!stops("connection refused", 1, Patience::Short).await);
        assert!(stops("connection refused", SHORT_ATTEMPTS, Patience::Short).await);
    }
}
