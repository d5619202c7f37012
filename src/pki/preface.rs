//! A timeout for the first bytes of an accepted connection.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Sleep;
use tonic::transport::server::{Connected, TcpConnectInfo};

/// How long a client may take to send its first bytes.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The length of the HTTP/2 preface; no useful HTTP/1.1 request is shorter. Protocol timeouts apply only after this
/// many bytes.
const PREFACE_BYTES: usize = 24;

/// A connection that fails unless the client sends its first bytes in time.
pub(crate) struct PrefaceTimeout {
    tcp: TcpStream,
    received: usize,
    silence: Option<Pin<Box<Sleep>>>,
}

impl PrefaceTimeout {
    pub(crate) fn new(tcp: TcpStream) -> Self {
        Self { tcp, received: 0, silence: Some(Box::pin(tokio::time::sleep(TIMEOUT))) }
    }
}

impl AsyncRead for PrefaceTimeout {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        let read = Pin::new(&mut this.tcp).poll_read(cx, buf);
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

impl AsyncWrite for PrefaceTimeout {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().tcp).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().tcp).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().tcp).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().tcp).poll_shutdown(cx)
    }
}

impl Connected for PrefaceTimeout {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.tcp.connect_info()
    }
}
