//! Copies the output of an exec to its caller, however slowly the caller reads.

use std::io;
use std::time::Duration;

use prost::bytes::Bytes;
use quorate_base::Clock;
use tokio::io::AsyncReadExt as _;
use tokio::process::{ChildStderr, ChildStdout};
use tokio::sync::{mpsc, watch};

use super::terminal::Terminal;
use crate::streams::ExecOutput;

const CHUNK: usize = 16 * 1024;
/// How long to wait for more output after the exit. Time spent waiting for the caller does not count.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// More than a pipe holds. Output beyond it was written after the exit, by a process that detached itself.
const MAX_DRAIN_BYTES: usize = 4 << 20;

/// An output of the command.
pub(super) enum Source<'a> {
    Stdout(ChildStdout),
    Stderr(ChildStderr),
    Terminal(&'a Terminal),
}

impl Source<'_> {
    async fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Stdout(pipe) => pipe.read(buffer).await,
            Self::Stderr(pipe) => pipe.read(buffer).await,
            Self::Terminal(terminal) => terminal.read(buffer).await,
        }
    }
}

pub(super) struct Copier<'a> {
    pub(super) clock: &'a Clock,
    pub(super) output: &'a mpsc::Sender<ExecOutput>,
    /// Becomes true when the command has exited.
    pub(super) exited: watch::Receiver<bool>,
}

impl Copier<'_> {
    /// Copies everything that was written before the command exited.
    pub(super) async fn copy(&self, mut source: Source<'_>) -> io::Result<()> {
        let wrap = if matches!(source, Source::Stderr(_)) { ExecOutput::Stderr } else { ExecOutput::Stdout };
        let mut buffer = vec![0; CHUNK];
        let mut exited = self.exited.clone();
        let mut patience = DRAIN_TIMEOUT;
        let mut drained = 0;
        while drained < MAX_DRAIN_BYTES {
            let draining = *exited.borrow_and_update();
            let began = self.clock.monotonic();
            let count = tokio::select! {
                biased;
                count = source.read(&mut buffer) => count?,
                Ok(()) = exited.changed() => continue,
                () = self.clock.sleep(patience), if draining => 0,
            };
            if count == 0 {
                break;
            }
            if draining {
                patience = patience.saturating_sub(self.clock.monotonic().since(began));
                drained += count;
            }
            // Keep reading after the caller disconnects, so that the command does not block.
            let _gone = self.output.send(wrap(Bytes::copy_from_slice(&buffer[..count]))).await;
        }
        Ok(())
    }
}
