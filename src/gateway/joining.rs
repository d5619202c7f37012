//! Sends the pieces of a small message as one buffer.
//!
//! A vectored write passes through the kernel's file layer, which costs more than copying a few headers.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const MAX_JOINED_BYTES: usize = 2048;

/// A connection to a client or a backend.
pub(crate) struct Joining<S>(pub(crate) S);

impl<S: AsyncRead + Unpin> AsyncRead for Joining<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Joining<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = pieces {
            return self.poll_write(cx, only);
        }
        let length: usize = pieces.iter().map(|piece| piece.len()).sum();
        if length > MAX_JOINED_BYTES {
            return Pin::new(&mut self.0).poll_write_vectored(cx, pieces);
        }
        let mut joined = Vec::with_capacity(length);
        for piece in pieces {
            joined.extend_from_slice(piece);
        }
        self.poll_write(cx, &joined)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn pieces_of_any_size_arrive_in_order() {
        let large = "x".repeat(MAX_JOINED_BYTES);
        for pieces in [vec!["head"], vec!["head", "", "body"], vec!["head", &large]] {
            let slices: Vec<_> = pieces.iter().map(|piece| IoSlice::new(piece.as_bytes())).collect();
            let mut stream = Joining(Vec::new());
            assert_eq!(stream.write_vectored(&slices).await.unwrap(), pieces.concat().len());
            assert_eq!(stream.0, pieces.concat().as_bytes());
        }
    }
}
