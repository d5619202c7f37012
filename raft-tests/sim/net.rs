//! Servers on the simulated network.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio_util::io::StreamReader;
use tonic::transport::server::Connected;
use turmoil::net::TcpListener;
use turmoil::net::tcp::OwnedWriteHalf;

use crate::firewall::Rule;
use crate::host::member_named;
use crate::links::Links;
use crate::world::World;

/// The connections to a port of this host that pass the firewall of `member`.
pub(crate) fn listen(
    world: &World,
    member: usize,
    port: u16,
) -> impl Stream<Item = io::Result<Accepted>> + use<> {
    let firewall = world.firewalls[member].subscribe();
    let listener = Listener { member, port, firewall, links: world.links.clone(), socket: None };
    Box::pin(stream::unfold(listener, |mut listener| async move {
        let accepted = listener.accept().await;
        Some((accepted, listener))
    }))
}

struct Listener {
    member: usize,
    port: u16,
    links: Links,
    firewall: watch::Receiver<Rule>,
    socket: Option<TcpListener>,
}

impl Listener {
    /// turmoil refuses a connection to a port that is not bound, and leaves it hanging until it is accepted.
    async fn accept(&mut self) -> io::Result<Accepted> {
        loop {
            let rule = *self.firewall.borrow_and_update();
            let is_blocked = rule.ports.contains(&self.port);
            if is_blocked && rule.rejects {
                self.socket = None;
            } else if self.socket.is_none() {
                self.socket = Some(TcpListener::bind(("0.0.0.0", self.port)).await?);
            }
            let Some(socket) = self.socket.as_ref().filter(|_| !is_blocked) else {
                self.firewall.changed().await.map_err(io::Error::other)?;
                continue;
            };
            let (tcp, caller) = tokio::select! {
                biased;
                Ok(()) = self.firewall.changed() => continue,
                accepted = socket.accept() => accepted?,
            };
            let from = turmoil::reverse_lookup(caller.ip()).and_then(|host| member_named(&host));
            let (incoming, outgoing) = tcp.into_split();
            // A clone's own host has sound links, like those of a member to itself.
            let incoming =
                StreamReader::new(self.links.carry((from.unwrap_or(self.member), self.member), incoming));
            return Ok(Accepted { incoming, outgoing, port: self.port, firewall: self.firewall.clone() });
        }
    }
}

/// A connection, as the server of gRPC wants it.
pub(crate) struct Accepted {
    incoming: StreamReader<BoxStream<'static, io::Result<Bytes>>, Bytes>,
    outgoing: OwnedWriteHalf,
    port: u16,
    firewall: watch::Receiver<Rule>,
}

impl Connected for Accepted {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let rule = *self.firewall.borrow();
        if rule.cuts_established && rule.ports.contains(&self.port) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.incoming).poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.outgoing).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.outgoing).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.outgoing).poll_shutdown(cx)
    }
}
