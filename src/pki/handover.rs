//! Takes a connection over from the gRPC server, which cannot upgrade one to another protocol.

use std::{
    fmt, io,
    pin::Pin,
    sync::Mutex,
    task::{Context, Poll},
};

use quorate_base::sync::lock;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::oneshot,
};
use tonic::transport::server::Connected;

use crate::{Connection, Io};

/// Who gets a connection's stream after the server, if anyone.
#[derive(Default)]
pub(crate) struct Successor(Mutex<Option<oneshot::Sender<Box<dyn Io>>>>);

impl fmt::Debug for Successor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Successor")
    }
}

impl Connection {
    /// Receives the stream when the server lets go of it, as it does once it has sent `101 Switching Protocols`. What the
    /// client sent before that response is lost. The stream still counts against the listener's limits.
    pub fn take_over(&self) -> oneshot::Receiver<Box<dyn Io>> {
        let (sender, receiver) = oneshot::channel();
        *lock(&self.successor().0) = Some(sender);
        receiver
    }
}

/// A stream that goes to its connection's successor when it is dropped.
pub(crate) struct Lent<T: Io + 'static> {
    io: Option<T>,
    connection: Connection,
}

impl<T: Io + Connected<ConnectInfo = Connection>> Lent<T> {
    pub(crate) fn new(io: T) -> Self {
        Self { connection: io.connect_info(), io: Some(io) }
    }
}

impl<T: Io> Lent<T> {
    fn io(self: Pin<&mut Self>) -> io::Result<Pin<&mut T>> {
        self.get_mut().io.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl<T: Io + 'static> Drop for Lent<T> {
    fn drop(&mut self) {
        let successor = lock(&self.connection.successor().0).take();
        if let Some((successor, io)) = successor.zip(self.io.take()) {
            let _closed_if_nobody_waits = successor.send(Box::new(io));
        }
    }
}

impl<T: Io> Connected for Lent<T> {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        self.connection.clone()
    }
}

impl<T: Io> AsyncRead for Lent<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.io()?.poll_read(cx, buf)
    }
}

impl<T: Io> AsyncWrite for Lent<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.io()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io()?.poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io()?.poll_shutdown(cx)
    }
}
