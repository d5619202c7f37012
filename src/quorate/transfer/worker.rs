//! The thread that reads or writes this machine's side of a transfer.

use std::path::{Path, PathBuf};

use quorate_archive::{Error, ErrorKind, Root, Summary};
use quorate_base::tasks::spawn_thread;
use quorate_wire::common::TransferSummary;
use quorate_wire::status::Reason;
use tokio::sync::oneshot;

use crate::cli::exit;
use crate::cli::failure::Failure;

pub(super) type Outcome = Result<TransferSummary, Failure>;

/// A thread of its own, so that one that is blocked on a pipe does not keep the program from exiting.
pub(crate) struct Worker(oneshot::Receiver<Outcome>);

impl Worker {
    pub(super) fn spawn(work: impl FnOnce() -> Outcome + Send + 'static) -> Result<Self, Failure> {
        let (sender, outcome) = oneshot::channel();
        let spawned = spawn_thread("quorate-files", move || drop(sender.send(work())));
        spawned.map_err(|error| Failure::new(exit::ERROR, format!("cannot start a thread: {error}")))?;
        Ok(Self(outcome))
    }

    /// Waits for the thread. Only the first call that completes gets its outcome.
    pub(super) async fn outcome(&mut self) -> Outcome {
        let outcome = if self.0.is_terminated() { None } else { (&mut self.0).await.ok() };
        outcome.unwrap_or_else(|| Err(Failure::new(exit::ERROR, "the transfer ended unexpectedly")))
    }
}

/// This machine's root, and a path in it.
pub(super) fn locate(path: &Path) -> Result<(Root, PathBuf), Failure> {
    let failed = |error| Failure::new(exit::ERROR, format!("cannot find {}: {error}", path.display()));
    // Unlike `absolute`, joining keeps a final `/.`, which stands for a directory's content.
    let full = if path.is_absolute() {
        path.to_owned()
    } else {
        std::env::current_dir().map_err(failed)?.join(path)
    };
    Ok((Root::open(Path::new("/")).map_err(failed)?, full))
}

/// Gives an error on this machine the exit code that it would have on a node.
pub(super) fn outcome_of(result: Result<Summary, Error>) -> Outcome {
    let Summary { entries, bytes, warnings } = result.map_err(|error| {
        let reason = match error.kind {
            ErrorKind::NotFound => Reason::FileNotFound,
            ErrorKind::InvalidArchive => Reason::ArchiveInvalid,
            _ => Reason::TransferFailed,
        };
        Failure::new(reason.exit_code(), format!("on this machine: {error}"))
    })?;
    Ok(TransferSummary { entries, size_bytes: bytes, warnings })
}
