//! Fails a connection on which no bytes move.
//!
//! An HTTP/2 ping waits behind all the data that was sent before it, so its timeout would also end a connection that
//! is only slow. Here the pings just keep an idle connection from falling silent.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quorate_base::Clock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tonic::transport::server::Connected;

/// A stream whose reads fail once nothing has arrived, and nothing has left a full buffer, for some time.
pub(crate) struct SilenceLimited<T> {
    inner: T,
    /// The limit, and when it is reached. `None` if there is no limit.
    deadline: Option<(Duration, Pin<Box<Sleep>>)>,
    is_write_blocked: bool,
}

impl<T> SilenceLimited<T> {
    pub(crate) fn new(inner: T, limit: Option<Duration>) -> Self {
        let deadline = limit.map(|limit| (limit, Box::pin(tokio::time::sleep(limit))));
        Self { inner, deadline, is_write_blocked: false }
    }

    fn record_movement(&mut self) {
        if let Some((limit, timer)) = &mut self.deadline {
            let due = Clock::system().monotonic().saturating_add(*limit);
            timer.as_mut().reset(due.instant());
        }
    }

    /// A buffer with room takes bytes even if the peer is gone. One that was full has room only after the peer took some.
    fn record_write(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if self.is_write_blocked && written.is_ready() {
            self.record_movement();
        }
        self.is_write_blocked = written.is_pending();
        written
    }
}

/// Makes writes block early, so that they show the progress of a slow link in small steps.
#[cfg(target_os = "linux")]
pub(crate) fn limit_unsent_bytes(tcp: &TcpStream) {
    const MAX_UNSENT_BYTES: u32 = 64 << 10;
    // Without it, progress shows only in larger steps.
    let _unsupported = socket2::SockRef::from(tcp).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
}

/// Managers run only on Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) fn limit_unsent_bytes(_tcp: &TcpStream) {}

impl<T: AsyncRead + Unpin> AsyncRead for SilenceLimited<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let Poll::Ready(read) = Pin::new(&mut this.inner).poll_read(cx, buf) {
            this.record_movement();
            return Poll::Ready(read);
        }
        let Some((_, timer)) = &mut this.deadline else { return Poll::Pending };
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the connection has fallen silent")))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for SilenceLimited<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.inner).poll_write(cx, bytes);
        this.record_write(written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.inner).poll_write_vectored(cx, parts);
        this.record_write(written)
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

impl<T: Connected> Connected for SilenceLimited<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> T::ConnectInfo {
        self.inner.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(3);
    const BUFFER: usize = 16;

    /// Writes `bytes` while the peer takes a buffer of them in each of `turns` seconds. Returns when the read failed.
    async fn seconds_until_failure(bytes: usize, turns: usize) -> u64 {
        let (near, mut far) = tokio::io::duplex(BUFFER);
        let (mut reader, mut writer) = tokio::io::split(SilenceLimited::new(near, Some(LIMIT)));
        let clock = Clock::system();
        let begun = clock.monotonic();
        let sent = vec![0; bytes];
        let take = async {
            for _ in 0..turns {
                tokio::time::sleep(Duration::from_secs(1)).await;
                far.read_exact(&mut [0; BUFFER]).await.unwrap();
            }
        };
        let (read, _, ()) = tokio::join!(reader.read_u8(), writer.write_all(&sent), take);
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::TimedOut);
        clock.monotonic().since(begun).as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_lasts_for_as_long_as_bytes_leave_its_buffer() {
        assert_eq!(seconds_until_failure(BUFFER, 0).await, 3);
        assert_eq!(seconds_until_failure(11 * BUFFER, 10).await, 13);
    }
}
