//! Write coalescing for HTTP/2 server connections.
//!
//! HTTP/2 flushes as soon as one response is ready, and the system calls and packets cost more than the responses.
//! Buffering writes until the runtime's other tasks have run once combines them, as grpc-go's `loopyWriter` does.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// Buffer capacity in bytes.
const MAX_BUFFERED: usize = 64 << 10;

/// The start of the HTTP/2 client preface.
const PREFACE: &[u8] = b"PRI";

/// How a connection writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// No data has arrived yet. Only HTTP/2 can be coalesced, because it reads on every poll.
    Undecided,
    Coalesced,
    Immediate,
}

/// A connection that defers writes until its next poll.
pub(crate) struct Coalesced<T> {
    inner: T,
    mode: Mode,
    /// Buffered output, allocated only while non-empty.
    waiting: Vec<u8>,
    written: usize,
}

impl<T: AsyncWrite + Unpin> Coalesced<T> {
    /// `alone` disables coalescing, for connections that carry one call at a time.
    pub(crate) const fn new(inner: T, alone: bool) -> Self {
        let mode = if alone { Mode::Immediate } else { Mode::Undecided };
        Self { inner, mode, waiting: Vec::new(), written: 0 }
    }

    /// Buffers as much of `parts` as fits, and reschedules the task to write it after other tasks have run.
    fn take(&mut self, cx: &mut Context<'_>, parts: &[io::IoSlice<'_>]) -> Poll<io::Result<usize>> {
        if self.waiting.len() >= MAX_BUFFERED {
            ready!(self.write(cx))?;
        }
        if self.waiting.is_empty() {
            cx.waker().wake_by_ref();
        }
        let before = self.waiting.len();
        for part in parts {
            let room = MAX_BUFFERED - self.waiting.len();
            self.waiting.extend_from_slice(part.get(..room).unwrap_or(part));
        }
        Poll::Ready(Ok(self.waiting.len() - before))
    }

    /// Writes out the buffer.
    fn write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.waiting.get(self.written..).filter(|rest| !rest.is_empty()) {
            let written = ready!(Pin::new(&mut self.inner).poll_write(cx, rest))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += written;
        }
        self.waiting = Vec::new();
        self.written = 0;
        // TLS keeps what the socket did not take.
        Pin::new(&mut self.inner).poll_flush(cx)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesced<T> {
    /// Every poll of the connection starts with a read, so this is where the buffer is written.
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // Keep reading even if the write is blocked.
        if let Poll::Ready(Err(error)) = this.write(cx) {
            return Poll::Ready(Err(error));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut this.inner).poll_read(cx, buf);
        if let Some(data) = buf.filled().get(before..).filter(|data| !data.is_empty())
            && this.mode == Mode::Undecided
        {
            this.mode = if data.starts_with(PREFACE) { Mode::Coalesced } else { Mode::Immediate };
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Coalesced<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        match this.mode {
            Mode::Coalesced => this.take(cx, &[io::IoSlice::new(bytes)]),
            Mode::Undecided | Mode::Immediate => Pin::new(&mut this.inner).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        match this.mode {
            Mode::Coalesced => this.take(cx, parts),
            Mode::Undecided | Mode::Immediate => Pin::new(&mut this.inner).poll_write_vectored(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.mode == Mode::Coalesced || self.inner.is_write_vectored()
    }

    /// Leaves the buffer for the next poll, which is already scheduled.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.write(cx))?;
        Pin::new(&mut this.inner).poll_shutdown(cx)
    }
}

impl<T: Connected> Connected for Coalesced<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> T::ConnectInfo {
        self.inner.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    /// The number of bytes that the peer can read now.
    async fn arrived(other: &mut tokio::io::DuplexStream) -> usize {
        let mut bytes = [0; 1 << 10];
        poll_fn(|cx| {
            let mut buf = ReadBuf::new(&mut bytes);
            let _pending = Pin::new(&mut *other).poll_read(cx, &mut buf);
            Poll::Ready(buf.filled().len())
        })
        .await
    }

    #[tokio::test]
    async fn writes_are_deferred_to_the_next_poll() {
        let (ours, mut other) = duplex(1 << 20);
        let mut ours = Coalesced::new(ours, false);
        other.write_all(b"PRI * HTTP/2.0").await.unwrap();
        ours.read_exact(&mut [0; 14]).await.unwrap();
        for _ in 0..10 {
            ours.write_all(b"frame").await.unwrap();
            ours.flush().await.unwrap();
        }
        assert_eq!(arrived(&mut other).await, 0);
        assert!(futures::poll!(Box::pin(ours.read_u8())).is_pending());
        assert_eq!(arrived(&mut other).await, 50);
        ours.write_all(b"the last one").await.unwrap();
        ours.shutdown().await.unwrap();
        assert_eq!(arrived(&mut other).await, 12, "nothing is lost at the end");
    }

    #[tokio::test]
    async fn single_call_and_http1_connections_write_immediately() {
        for (data, alone) in [("PRI * HTTP/2.0", true), ("POST /api HTTP/1.1", false)] {
            let (ours, mut other) = duplex(1 << 20);
            let mut ours = Coalesced::new(ours, alone);
            other.write_all(data.as_bytes()).await.unwrap();
            ours.read_exact(&mut vec![0; data.len()]).await.unwrap();
            ours.write_all(b"answer").await.unwrap();
            assert_eq!(arrived(&mut other).await, 6, "{data}");
        }
    }

    #[tokio::test]
    async fn a_side_that_does_not_read_holds_the_writer_up() {
        let (ours, mut other) = duplex(1 << 10);
        let mut ours = Coalesced::new(ours, false);
        other.write_all(PREFACE).await.unwrap();
        ours.read_exact(&mut [0; 3]).await.unwrap();
        let all = vec![7; 1 << 20];
        let mut writing = Box::pin(async {
            ours.write_all(&all).await.unwrap();
            ours.shutdown().await.unwrap();
        });
        assert!(futures::poll!(&mut writing).is_pending());
        let mut read = Vec::new();
        let ((), count) = tokio::join!(writing, async { other.read_to_end(&mut read).await.unwrap() });
        assert!(count == all.len() && read == all);
    }
}
