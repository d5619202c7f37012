//! Bounded pipes between a thread that blocks on files and an async task.
//!
//! The end of the data is explicit, so a sender that fails or is cancelled never looks like one that has finished.

use std::io::{self, BufWriter, Cursor, Read, Write};

use tokio::sync::mpsc;

/// The most bytes that a [`writer`] puts in one chunk.
pub const CHUNK_BYTES: usize = 64 << 10;
/// The chunks that a pipe holds.
const CAPACITY: usize = 4;

/// What a [`Reader`] is sent.
#[derive(Debug)]
pub enum Piece {
    /// The next bytes.
    Data(Vec<u8>),
    /// The data is complete.
    End,
}

/// Blocks until pieces arrive. It fails if their sender is dropped before [`Piece::End`].
#[derive(Debug)]
pub struct Reader {
    pieces: mpsc::Receiver<Piece>,
    current: Cursor<Vec<u8>>,
    has_ended: bool,
}

/// A pipe from a task to a thread.
#[must_use]
pub fn reader() -> (mpsc::Sender<Piece>, Reader) {
    let (sender, pieces) = mpsc::channel(CAPACITY);
    (sender, Reader { pieces, current: Cursor::default(), has_ended: false })
}

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.has_ended {
                return Ok(count);
            }
            match self.pieces.blocking_recv().ok_or_else(interrupted)? {
                Piece::Data(bytes) => self.current = Cursor::new(bytes),
                Piece::End => self.has_ended = true,
            }
        }
    }
}

/// A pipe from a thread to a task. The thread's result says whether the chunks are complete.
#[must_use]
pub fn writer() -> (impl Write + Send, mpsc::Receiver<Vec<u8>>) {
    let (sender, chunks) = mpsc::channel(CAPACITY);
    (BufWriter::with_capacity(CHUNK_BYTES, Writer(sender)), chunks)
}

struct Writer(mpsc::Sender<Vec<u8>>);

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(chunk) = bytes.chunks(CHUNK_BYTES).next() else { return Ok(0) };
        self.0.blocking_send(chunk.to_vec()).map_err(|_| interrupted())?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn interrupted() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the transfer was interrupted")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pieces: Vec<Piece>) -> io::Result<String> {
        let (sender, reader) = reader();
        pieces.into_iter().for_each(|piece| sender.try_send(piece).unwrap());
        drop(sender);
        io::read_to_string(reader)
    }

    #[test]
    fn only_an_explicit_end_completes_the_data() {
        let data = |text: &str| Piece::Data(text.into());
        assert_eq!(read(vec![data("a"), data(""), data("b"), Piece::End]).unwrap(), "ab");
        assert_eq!(read(vec![data("a")]).unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }

    #[test]
    fn a_large_write_is_cut_into_chunks_and_fails_without_a_receiver() {
        let (mut writer, mut chunks) = writer();
        writer.write_all(&vec![0; CHUNK_BYTES + 1]).unwrap();
        assert_eq!(chunks.try_recv().unwrap().len(), CHUNK_BYTES);
        assert_eq!(chunks.try_recv().unwrap().len(), 1);
        drop(chunks);
        assert!(writer.write_all(b"x").and_then(|()| writer.flush()).is_err());
    }
}
