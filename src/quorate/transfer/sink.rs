//! Where an archive goes.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Duration;

use quorate_base::pipe::{self, CHUNK_BYTES, Piece};
use quorate_base::{Rng, durable};
use quorate_client::Upload;
use quorate_wire::common::{FileOwner, TransferSummary};
use tokio::sync::mpsc;

use super::worker::{self, Outcome, Worker};
use crate::cli::exit;
use crate::cli::failure::Failure;

/// How long an abandoned worker may take to remove its temporary file.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The receiving end of a transfer.
pub(crate) enum Sink {
    Cluster(Box<Upload>),
    Local(mpsc::Sender<Piece>, Worker),
}

impl Sink {
    /// Extracts to a path of this machine.
    pub(crate) fn files(path: &Path, owner: Option<FileOwner>) -> Result<Self, Failure> {
        let (root, path) = worker::locate(path)?;
        let owner = owner.map(|owner| (owner.uid, owner.gid));
        Self::local(move |input| worker::outcome_of(quorate_archive::unpack(&root, &path, owner, input)))
    }

    /// Writes the archive itself to a file, or else to standard output.
    pub(crate) fn archive(file: Option<&Path>) -> Result<Self, Failure> {
        if file.is_none() && io::stdout().is_terminal() {
            return Err(Failure::new(
                exit::USAGE,
                "standard output is a terminal: redirect the archive to a file or a pipe",
            ));
        }
        let file = file.map(Path::to_owned);
        Self::local(move |input| {
            let (name, written) = match file {
                Some(path) => (path.display().to_string(), save(&path, input)),
                None => ("standard output".to_owned(), print(input)),
            };
            // Even a closed pipe is a failure here, because its reader has only a part of the data.
            written.map_err(|error| Failure::new(exit::ERROR, format!("cannot write to {name}: {error}")))?;
            Ok(TransferSummary::default())
        })
    }

    fn local(work: impl FnOnce(&mut dyn Read) -> Outcome + Send + 'static) -> Result<Self, Failure> {
        let (pieces, mut input) = pipe::reader();
        Ok(Self::Local(pieces, Worker::spawn(move || work(&mut input))?))
    }

    pub(super) async fn send(&mut self, chunk: Vec<u8>) -> Result<(), Failure> {
        match self {
            Self::Cluster(upload) => Ok(upload.send(chunk.into()).await?),
            Self::Local(pieces, _) => match pieces.send(Piece::Data(chunk)).await {
                Ok(()) => Ok(()),
                Err(_) => Err(self.failure().await),
            },
        }
    }

    /// Waits until it fails. Cancel safe.
    pub(super) async fn failure(&mut self) -> Failure {
        match self {
            Self::Cluster(upload) => upload.failure().await.into(),
            Self::Local(_, worker) => worker
                .outcome()
                .await
                .err()
                .unwrap_or_else(|| Failure::new(exit::ERROR, "the archive ended early")),
        }
    }

    /// Declares the archive complete, and waits until it is stored.
    pub(super) async fn finish(self) -> Outcome {
        match self {
            Self::Cluster(upload) => Ok(upload.finish().await?),
            Self::Local(pieces, mut worker) => {
                let _reported_below = pieces.send(Piece::End).await;
                worker.outcome().await
            }
        }
    }

    pub(super) async fn abandon(self) {
        if let Self::Local(pieces, mut worker) = self {
            drop(pieces);
            let _failed = tokio::time::timeout(CLEAN_UP_TIMEOUT, worker.outcome()).await;
        }
    }
}

fn pour(input: &mut dyn Read, mut output: &File) -> io::Result<()> {
    io::copy(&mut BufReader::with_capacity(CHUNK_BYTES, input), &mut output)?;
    // A full disk or quota may show only now.
    if output.metadata()?.is_file() { output.sync_all() } else { Ok(()) }
}

/// Bypasses the line buffer of standard output.
fn print(input: &mut dyn Read) -> io::Result<()> {
    pour(input, &File::from(io::stdout().as_fd().try_clone_to_owned()?))
}

/// Replaces a file only once the new one is complete, so that a failure spares the previous export.
fn save(path: &Path, input: &mut dyn Read) -> io::Result<()> {
    let is_special = path.metadata().is_ok_and(|found| !found.is_file());
    if is_special {
        return pour(input, &File::options().write(true).open(path)?);
    }
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let temporary = path.with_file_name(format!(".quorate-{:x}", Rng::from_entropy().next_u64()));
    durable::replace_private_via(&path, &temporary, |file| pour(input, file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_replaced_only_by_a_finished_archive() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data.tar");
        std::fs::write(&path, "previous").unwrap();

        let mut sink = Sink::archive(Some(&path)).unwrap();
        sink.send(b"part".to_vec()).await.unwrap();
        sink.abandon().await;
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "previous");
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);

        let mut sink = Sink::archive(Some(&path)).unwrap();
        sink.send(b"whole".to_vec()).await.unwrap();
        sink.finish().await.unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "whole");
    }
}
