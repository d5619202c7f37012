//! TCP connections that notice a dead peer.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::Sleep,
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::{Namespace, Share, joining::Joining, seldom::Seldom};

const KEEPALIVE: Duration = Duration::from_secs(20);
const BACKEND_STALL: Duration = Duration::from_secs(60);
/// How long a response can still be read after its backend has reset the connection.
const RESET_GRACE: Duration = Duration::from_secs(1);

/// Makes the kernel end a connection whose peer has vanished, or has accepted no data for `stall`.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
pub(crate) fn tune(stream: &TcpStream, stall: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(stall))?;
    stream.set_nodelay(true)
}

fn node_down() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the task's node is down")
}

/// Breaks one connection to a backend from outside.
#[derive(Debug)]
pub(crate) struct Breaker {
    broken: CancellationToken,
    /// Whether breaking it only sends a request to another backend.
    is_harmless: AtomicBool,
}

impl Breaker {
    pub(crate) fn new(down: &CancellationToken) -> Arc<Self> {
        // With a token of its own, it shares no lock with the node's other connections.
        Arc::new(Self { broken: down.child_token(), is_harmless: true.into() })
    }

    pub(crate) fn set_harmless(&self, is_harmless: bool) {
        self.is_harmless.store(is_harmless, Relaxed);
    }

    pub(crate) fn break_if_harmless(&self) {
        if self.is_harmless.load(Relaxed) {
            self.broken.cancel();
        }
    }
}

/// A connection to a backend. Once the node is down, it fails instead of waiting, whatever protocol it carries.
pub(crate) struct BackendStream {
    stream: Joining<TcpStream>,
    down: Seldom<WaitForCancellationFutureOwned>,
    /// Starts with the first write that meets a reset.
    grace: Option<Pin<Box<Sleep>>>,
    _share: Share<Namespace>,
}

impl BackendStream {
    pub(crate) async fn connect(
        address: SocketAddr,
        breaker: &Breaker,
        limit: Duration,
        share: Share<Namespace>,
    ) -> io::Result<Self> {
        let attempt = tokio::time::timeout(limit, TcpStream::connect(address));
        let stream = breaker.broken.run_until_cancelled(attempt).await.ok_or_else(node_down)???;
        tune(&stream, BACKEND_STALL)?;
        let down = Seldom::new(breaker.broken.clone().cancelled_owned());
        Ok(Self { stream: Joining(stream), down, grace: None, _share: share })
    }

    /// A backend that refuses an upload responds and closes, which resets the connection. hyper gives up at the first
    /// failed write, so that failure waits for the response to be read. If there is none, reading fails at once.
    fn after_write(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Err(error)) = &polled
            && matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
        {
            let grace = self.grace.get_or_insert_with(|| Box::pin(tokio::time::sleep(RESET_GRACE)));
            ready!(grace.as_mut().poll(cx));
        }
        self.unless_down(cx, polled)
    }

    fn unless_down<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() { polled } else { Pin::new(&mut self.down).poll(cx).map(|()| Err(node_down())) }
    }
}

impl AsyncRead for BackendStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.unless_down(cx, polled)
    }
}

impl AsyncWrite for BackendStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, data);
        self.after_write(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.after_write(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
