//! Accepted connections: their clients, their limits, and closing them from outside.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use quorate_base::sync::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use crate::{Certificate, Io, handover::Successor};

/// One address may fill at most one in this many of a listener's slots with unfinished handshakes.
const HANDSHAKE_SHARE: usize = 8;

/// At most one in this many may be encrypted connections that have proved nothing yet.
const ANONYMOUS_SHARE: usize = 8;

/// The client side of a connection. Every request has it as an extension.
#[derive(Clone, Debug)]
pub struct Connection(Arc<Client>);

#[derive(Debug)]
struct Client {
    address: SocketAddr,
    /// Set by a TLS handshake.
    certificate: OnceLock<Option<Certificate>>,
    closed: AtomicBool,
    authenticated: AtomicBool,
    waker: AtomicWaker,
    attached: OnceLock<Box<dyn Any + Send + Sync>>,
    successor: Successor,
}

impl Connection {
    /// The client's address.
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }

    /// Whether the connection is encrypted.
    pub fn is_tls(&self) -> bool {
        self.0.certificate.get().is_some()
    }

    /// The client's certificate. The handshake proved that the client holds its key. Except on the peer port it did
    /// not verify the issuer, so everything but the key is only a claim.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.0.certificate.get()?.as_ref()
    }

    /// Records that its certificate has granted access.
    pub fn mark_authenticated(&self) {
        self.0.authenticated.store(true, Ordering::SeqCst);
    }

    /// Whether its certificate has ever granted access.
    pub fn was_authenticated(&self) -> bool {
        self.0.authenticated.load(Ordering::SeqCst)
    }

    /// Keeps the result of `create` for as long as the connection exists, unless it has such a value already.
    ///
    /// # Errors
    /// The error of `create`.
    pub fn attach_once<T: Any + Send + Sync, E>(
        &self,
        create: impl FnOnce() -> Result<T, E>,
    ) -> Result<(), E> {
        if self.0.attached.get().is_none() {
            let _another_stream_was_first = self.0.attached.set(Box::new(create()?));
        }
        Ok(())
    }

    pub(crate) fn successor(&self) -> &Successor {
        &self.0.successor
    }

    /// Closes the connection with all its streams.
    pub fn close(&self) {
        self.0.closed.store(true, Ordering::Release);
        self.0.waker.wake();
    }
}

/// The open connections of a listener.
#[derive(Clone, Debug, Default)]
pub struct Connections(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    next: u64,
    open: BTreeMap<u64, Connection>,
    handshakes: BTreeMap<IpAddr, usize>,
    /// The newest encrypted connections, which still have time to authenticate.
    recent: BTreeSet<u64>,
}

impl Connections {
    /// The connections that are open now.
    pub fn list(&self) -> Vec<Connection> {
        lock(&self.0).open.values().cloned().collect()
    }

    /// Registers a new connection, unless that would exceed a limit.
    pub(crate) fn admit(&self, address: SocketAddr, limit: usize) -> Option<Slot> {
        let mut table = lock(&self.0);
        let handshakes = table.handshakes.get(&address.ip()).copied().unwrap_or(0);
        if table.open.len() >= limit || handshakes >= limit / HANDSHAKE_SHARE {
            return None;
        }
        let client = Client {
            address,
            certificate: OnceLock::new(),
            closed: AtomicBool::new(false),
            authenticated: AtomicBool::new(false),
            waker: AtomicWaker::new(),
            attached: OnceLock::new(),
            successor: Successor::default(),
        };
        let id = table.next;
        let connection = Connection(Arc::new(client));
        table.next += 1;
        table.handshakes.insert(address.ip(), handshakes + 1);
        table.open.insert(id, connection.clone());
        Some(Slot { all: self.clone(), id, connection, handshaking: true, limit })
    }
}

/// A connection's entry in [`Connections`], removed on drop.
pub(crate) struct Slot {
    all: Connections,
    id: u64,
    connection: Connection,
    handshaking: bool,
    /// The listener's limit.
    limit: usize,
}

impl Slot {
    pub(crate) fn plaintext(mut self, io: impl Io + 'static) -> Accepted {
        self.end_handshake();
        Accepted { io: Box::new(io), slot: self }
    }

    pub(crate) fn encrypted(self, io: impl Io + 'static, certificate: Option<Certificate>) -> Accepted {
        self.connection.0.certificate.get_or_init(|| certificate);
        self.displace_anonymous();
        self.plaintext(io)
    }

    /// Closes a connection that has not authenticated while many newer ones were opened. Refusing new connections instead
    /// would let callers without credentials lock everyone out.
    fn displace_anonymous(&self) {
        let mut table = lock(&self.all.0);
        table.recent.insert(self.id);
        if table.recent.len() > self.limit / ANONYMOUS_SHARE
            && let Some(oldest) = table.recent.pop_first()
            && let Some(connection) = table.open.get(&oldest).filter(|one| !one.was_authenticated())
        {
            connection.close();
        }
    }

    fn end_handshake(&mut self) {
        if std::mem::take(&mut self.handshaking) {
            let mut table = lock(&self.all.0);
            let ip = self.connection.address().ip();
            if let Some(count @ 2..) = table.handshakes.remove(&ip) {
                table.handshakes.insert(ip, count - 1);
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.end_handshake();
        let mut table = lock(&self.all.0);
        table.open.remove(&self.id);
        table.recent.remove(&self.id);
    }
}

/// A stream that fails once its [`Connection`] is closed.
pub(crate) struct Accepted {
    io: Box<dyn Io>,
    slot: Slot,
}

impl Accepted {
    fn open(&mut self, cx: &Context<'_>) -> io::Result<Pin<&mut Box<dyn Io>>> {
        let client = &self.slot.connection.0;
        client.waker.register(cx.waker());
        if client.closed.load(Ordering::Acquire) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.io))
    }
}

impl AsyncRead for Accepted {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().open(cx)?.poll_read(cx, buf)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().open(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().open(cx)?.poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().open(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().open(cx)?.poll_shutdown(cx)
    }
}

impl Connected for Accepted {
    type ConnectInfo = Connection;

    fn connect_info(&self) -> Connection {
        self.slot.connection.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_connections_without_credentials_make_way_for_new_ones() {
        let all = Connections::default();
        let connect =
            || all.admit(([127, 0, 0, 1], 1).into(), 16).unwrap().encrypted(tokio::io::empty(), None);
        let user = connect();
        user.slot.connection.mark_authenticated();
        let idle: Vec<_> = (0..5).map(|_| connect()).collect();
        let is_closed = |one: &Accepted| one.slot.connection.0.closed.load(Ordering::Acquire);
        assert!(!is_closed(&user));
        assert_eq!(idle.iter().map(is_closed).collect::<Vec<_>>(), [true, true, true, false, false]);
    }

    #[test]
    fn handshakes_are_limited_per_address_and_connections_in_total() {
        let all = Connections::default();
        let admit = |host| all.admit(([127, 0, 0, host], 1).into(), 16);
        let stalled = [admit(1).unwrap(), admit(1).unwrap()];
        assert!(admit(1).is_none());
        let open: Vec<_> = std::iter::from_fn(|| Some(admit(2)?.plaintext(tokio::io::empty()))).collect();
        assert_eq!(open.len(), 14);
        drop(stalled);
        assert!(admit(1).is_some());
        assert_eq!(all.list().len(), 14);
        assert!(lock(&all.0).handshakes.is_empty());
    }
}
