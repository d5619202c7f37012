//! Where an archive comes from.

use std::fs::File;
use std::io::{self, Cursor, IsTerminal as _, Read, Write};
use std::path::Path;

use quorate_base::pipe;
use quorate_client::{Download, Downloaded};
use quorate_pki::Checksum;
use quorate_wire::common::TransferSummary;
use tokio::sync::mpsc;

use super::worker::{self, Outcome, Worker};
use crate::cli::exit;
use crate::cli::failure::Failure;

const BLOCK_BYTES: usize = 512;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// An archive whose first bytes have arrived, so that a source that is simply wrong fails before anything is created.
pub(crate) struct Source {
    origin: Origin,
    first: Option<Vec<u8>>,
    /// Set at the end.
    summary: Option<TransferSummary>,
}

enum Origin {
    Cluster(Box<Download>),
    Local(mpsc::Receiver<Vec<u8>>, Worker),
}

impl Source {
    pub(crate) async fn cluster(download: Download) -> Result<Self, Failure> {
        Self::begin(Origin::Cluster(Box::new(download))).await
    }

    /// A file or a directory of this machine.
    pub(crate) async fn files(path: &Path) -> Result<Self, Failure> {
        let (root, path) = worker::locate(path)?;
        Self::local(move |output| worker::outcome_of(quorate_archive::pack(&root, &path, output))).await
    }

    /// An archive in a file, or else on standard input.
    pub(crate) async fn archive(file: Option<&Path>) -> Result<Self, Failure> {
        if file.is_none() && io::stdin().is_terminal() {
            return Err(Failure::new(
                exit::USAGE,
                "standard input is a terminal: redirect a tar archive to it",
            ));
        }
        let name = file.map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
        let unreadable =
            move |error: io::Error| Failure::new(exit::INVALID, format!("cannot read {name}: {error}"));
        let input: Box<dyn Read + Send> = match file {
            Some(path) => Box::new(File::open(path).map_err(&unreadable)?),
            None => Box::new(io::stdin()),
        };
        Self::local(move |output| {
            let copied = uncompressed_tar(input).and_then(|mut archive| io::copy(&mut archive, output));
            copied.map(|_| TransferSummary::default()).map_err(unreadable)
        })
        .await
    }

    async fn local(work: impl FnOnce(&mut dyn Write) -> Outcome + Send + 'static) -> Result<Self, Failure> {
        let (mut output, chunks) = pipe::writer();
        let worker = Worker::spawn(move || {
            let summary = work(&mut output)?;
            output.flush().map_err(|error| Failure::new(exit::ERROR, error.to_string()))?;
            Ok(summary)
        })?;
        Self::begin(Origin::Local(chunks, worker)).await
    }

    async fn begin(origin: Origin) -> Result<Self, Failure> {
        let mut source = Self { origin, first: None, summary: None };
        source.first = source.next().await?;
        Ok(source)
    }

    /// The next chunk, or `None` once the archive is known to be complete.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        if self.first.is_some() || self.summary.is_some() {
            return Ok(self.first.take());
        }
        self.summary = Some(match &mut self.origin {
            Origin::Cluster(download) => match download.next().await? {
                Downloaded::Data(chunk) => return Ok(Some(chunk.into())),
                Downloaded::Done(summary) => summary,
            },
            Origin::Local(chunks, worker) => match chunks.recv().await {
                Some(chunk) => return Ok(Some(chunk)),
                None => worker.outcome().await?,
            },
        });
        Ok(None)
    }

    /// Leaves out the start of the archive. Returns the SHA-256 of what there was of it.
    pub(super) async fn skip(&mut self, mut bytes: u64) -> Result<String, Failure> {
        let mut checksum = Checksum::default();
        while bytes > 0
            && let Some(mut chunk) = self.next().await?
        {
            let rest = chunk.split_off(chunk.len().min(bytes.try_into().unwrap_or(usize::MAX)));
            checksum.update(&chunk);
            bytes -= chunk.len() as u64;
            self.first = Some(rest).filter(|rest| !rest.is_empty());
        }
        Ok(checksum.hex())
    }

    pub(super) fn into_summary(self) -> TransferSummary {
        self.summary.unwrap_or_default()
    }
}

/// Decompresses the input if needed, and checks that it starts like a tar archive.
fn uncompressed_tar(input: Box<dyn Read>) -> io::Result<Box<dyn Read>> {
    let (start, input) = peek(input)?;
    let plain: Box<dyn Read> = if start.starts_with(&GZIP_MAGIC) {
        Box::new(flate2::read::MultiGzDecoder::new(input))
    } else if start.starts_with(&ZSTD_MAGIC) {
        Box::new(zstd::Decoder::new(input)?)
    } else {
        input
    };
    let (start, plain) = peek(plain)?;
    if start.iter().all(|byte| *byte == 0) {
        return Err(io::Error::other("it is empty: expected a tar archive with at least one entry"));
    }
    if !is_tar_block(&start) {
        return Err(io::Error::other("expected a tar archive, either plain or compressed with gzip or zstd"));
    }
    Ok(plain)
}

/// The first block of the input, and the whole input.
fn peek(mut input: Box<dyn Read>) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut start = Vec::new();
    input.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(input))))
}

fn is_tar_block(block: &[u8]) -> bool {
    if block.len() != BLOCK_BYTES {
        return false;
    }
    let stored = tar::Header::from_byte_slice(block);
    let mut recomputed = stored.clone();
    recomputed.set_cksum();
    stored.cksum().ok() == recomputed.cksum().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(input: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        uncompressed_tar(Box::new(Cursor::new(input.to_vec())))?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[tokio::test]
    async fn an_archive_continues_exactly_after_the_bytes_that_are_skipped() {
        let whole: Vec<u8> = (0..200_000_u32).map(|number| (number % 251) as u8).collect();
        for skipped in [0, 1, pipe::CHUNK_BYTES, 150_000, whole.len()] {
            let bytes = whole.clone();
            let write = move |output: &mut dyn Write| {
                output.write_all(&bytes).unwrap();
                Ok(TransferSummary::default())
            };
            let mut source = Source::local(write).await.unwrap();
            let mut expected = Checksum::default();
            expected.update(&whole[..skipped]);
            assert_eq!(source.skip(skipped as u64).await.unwrap(), expected.hex());
            let mut rest = Vec::new();
            while let Some(chunk) = source.next().await.unwrap() {
                rest.extend(chunk);
            }
            assert!(rest == whole[skipped..], "after {skipped} bytes");
        }
    }

    #[test]
    fn an_archive_may_be_compressed_but_not_cut_or_something_else() {
        let mut builder = tar::Builder::new(Vec::new());
        builder.append_data(&mut tar::Header::new_gnu(), "file", io::empty()).unwrap();
        let archive = builder.into_inner().unwrap();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&archive).unwrap();

        assert_eq!(read(&archive).unwrap(), archive);
        for compressed in [gzip.finish().unwrap(), zstd::encode_all(&*archive, 1).unwrap()] {
            assert_eq!(read(&compressed).unwrap(), archive);
            assert!(read(&compressed[..compressed.len() - 1]).is_err());
        }
        for other in [String::new(), "short".to_owned(), "SELECT 1;\n".repeat(100)] {
            assert!(read(other.as_bytes()).unwrap_err().to_string().contains("expected a tar archive"));
        }
    }
}
