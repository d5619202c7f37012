//! A timeout for the first bytes of an accepted connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long a client may take to send its first bytes.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The length of the HTTP/2 preface; no useful HTTP/1.1 request is shorter. Protocol timeouts apply only after this
/// many bytes.
const PREFACE_BYTES: usize = 24;

/// A connection that fails unless the client sends its first bytes in time.
pub(crate) struct PrefaceTimeout<T> {
    inner: T,
    received: usize,
    silence: Option<Pin<Box<Sleep>>>,
}

impl<T> PrefaceTimeout<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner, received: 0, silence: Some(Box::pin(tokio::time::sleep(TIMEOUT))) }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for PrefaceTimeout<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        let read = Pin::new(&mut this.inner).poll_read(cx, buf);
        let Some(silence) = this.silence.as_mut() else { return read };
        this.received += buf.filled().len() - before;
        if this.received >= PREFACE_BYTES {
            this.silence = None;
        } else if read.is_pending() && silence.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for PrefaceTimeout<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}
