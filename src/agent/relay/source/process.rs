//! Runs a sandbox, and reads its output in bounded memory.

use std::collections::VecDeque;
use std::io;
use std::process::Stdio;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::report::Report;

const MAX_LINE_BYTES: usize = 4096;
const KEPT_ERROR_LINES: usize = 40;
/// Enough to list the largest permitted tree.
const MAX_OUTPUT_BYTES: usize = 32 << 20;

/// What a program has left behind.
#[derive(Default)]
pub(super) struct Output {
    /// 128 and the signal's number, if one has killed the program. `None` if the sandbox itself was killed.
    pub(super) code: Option<i32>,
    pub(super) stdout: Vec<u8>,
    /// The last lines of standard error.
    pub(super) errors: String,
}

impl Output {
    pub(super) fn succeeded(&self) -> bool {
        self.code == Some(0) && !self.is_truncated()
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.stdout.len() >= MAX_OUTPUT_BYTES
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }
}

/// Kills the sandbox on drop.
struct Running {
    child: Child,
    /// Keeps the thread that has started it.
    _parent: oneshot::Sender<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        // The whole group, because a sandbox that is still being set up does not yet die with its parent.
        if let Some(pid) = self.child.id().and_then(|id| i32::try_from(id).ok()) {
            let _exited = killpg(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}

async fn start(mut command: Command) -> io::Result<(Running, ChildStdin, ChildStdout, ChildStderr)> {
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let runtime = Handle::current();
    let (started, result) = oneshot::channel();
    // A sandbox dies with the thread that has started it, and the runtime's threads come and go.
    quorate_base::tasks::spawn_thread("source-sandbox", move || {
        let (parent, released) = oneshot::channel();
        let context = runtime.enter();
        drop(started.send(command.spawn().map(|child| Running { child, _parent: parent })));
        drop(context);
        let _dropped = released.blocking_recv();
    })?;
    let mut running = result.await.map_err(io::Error::other)??;
    match (running.child.stdin.take(), running.child.stdout.take(), running.child.stderr.take()) {
        (Some(stdin), Some(stdout), Some(stderr)) => Ok((running, stdin, stdout, stderr)),
        _ => Err(io::ErrorKind::BrokenPipe.into()),
    }
}

/// Runs a program for its standard output.
pub(super) async fn capture(command: Command) -> io::Result<Output> {
    let (mut running, stdin, stdout, stderr) = start(command).await?;
    drop(stdin);
    let read = async move {
        let mut bytes = Vec::new();
        stdout.take(MAX_OUTPUT_BYTES as u64).read_to_end(&mut bytes).await?;
        let is_complete = bytes.len() < MAX_OUTPUT_BYTES;
        // Otherwise the sandbox is killed here, which ends its standard error too.
        let code = if is_complete { running.child.wait().await?.code() } else { None };
        drop(running);
        io::Result::Ok((code, bytes))
    };
    let ((code, stdout), errors) = tokio::try_join!(read, read_lines(stderr, None))?;
    Ok(Output { code, stdout, errors })
}

/// Runs a program with `input`, and passes on each line that it prints.
pub(super) async fn stream(command: Command, input: &[u8], report: &Report) -> io::Result<Output> {
    let (mut running, mut stdin, stdout, stderr) = start(command).await?;
    let write = async move {
        // If the program has ended early, its exit code and output say why.
        let _closed = stdin.write_all(input).await;
        drop(stdin);
        io::Result::Ok(())
    };
    let ((), _, errors) =
        tokio::try_join!(write, read_lines(stdout, Some(report)), read_lines(stderr, Some(report)))?;
    Ok(Output { code: running.child.wait().await?.code(), stdout: Vec::new(), errors })
}

/// Returns the last lines.
async fn read_lines(pipe: impl AsyncRead + Unpin, report: Option<&Report>) -> io::Result<String> {
    let mut pipe = BufReader::new(pipe);
    let mut kept = VecDeque::<String>::new();
    let mut is_cut = false;
    loop {
        let mut bytes = Vec::new();
        if (&mut pipe).take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut bytes).await? == 0 {
            return Ok(Vec::from(kept).join("\n"));
        }
        let is_remainder = is_cut;
        is_cut = bytes.len() == MAX_LINE_BYTES && !bytes.ends_with(b"\n");
        if is_remainder {
            continue;
        }
        if is_cut {
            // Half a credential would not be recognized, so the last word goes too.
            bytes.truncate(bytes.iter().rposition(u8::is_ascii_whitespace).unwrap_or(0));
            bytes.extend_from_slice(b" [truncated]");
        }
        let line = String::from_utf8_lossy(&bytes).trim_end().to_owned();
        if let Some(report) = report {
            report.log(&line);
        }
        if kept.len() == KEPT_ERROR_LINES {
            kept.pop_front();
        }
        kept.push_back(line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_line_is_cut_between_words() {
        let text = format!("first {}\r\nlast", "x".repeat(3 * MAX_LINE_BYTES));
        assert_eq!(read_lines(text.as_bytes(), None).await.unwrap(), "first [truncated]\nlast");
    }

    #[tokio::test]
    async fn endless_output_ends_the_program() {
        let output = capture(Command::new("yes")).await.unwrap();
        assert!(output.is_truncated() && !output.succeeded());
    }
}
