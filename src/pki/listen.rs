//! Listeners and servers.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::{Connected, TcpIncoming};

use crate::coalesce::Coalesced;
use crate::handover::Lent;
use crate::silence::{SilenceLimited, limit_unsent_bytes};
use crate::{Connections, Profile, Security, Tls, handshake};

/// Maximum size of a request's headers.
const MAX_HEADER_BYTES: u32 = 16 * 1024;

/// Idle time before TCP keepalive probes start.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// Pause after a failed `accept`, which would otherwise spin while file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// A failure to bind a listener.
#[derive(Debug, Error)]
pub enum ListenError {
    /// Unprotected traffic would leave the machine.
    #[error(
        "refusing to bind the {profile} listener to {address}: its traffic would cross the network as plain \
         text without authentication; use a loopback address such as 127.0.0.1:{} or, on a trusted network, \
         set security to plaintext-anywhere", .address.port()
    )]
    Unprotected {
        /// Which listener.
        profile: Profile,
        /// The requested address.
        address: SocketAddr,
    },
    /// The port is in use.
    #[error(
        "cannot bind the {profile} listener to {address}: the port is in use; stop the process using it \
         (find it with ss -ltnp 'sport = :{}') or choose another port", .address.port()
    )]
    InUse {
        /// Which listener.
        profile: Profile,
        /// The requested address.
        address: SocketAddr,
    },
    /// No interface has the address.
    #[error(
        "cannot bind the {profile} listener to {address}: no local interface has the address {}; choose one \
         listed by `ip addr`", .address.ip()
    )]
    NoSuchAddress {
        /// Which listener.
        profile: Profile,
        /// The requested address.
        address: SocketAddr,
    },
    /// A privileged port.
    #[error(
        "cannot bind the {profile} listener to {address}: permission denied; use port 1024 or above, or \
         grant CAP_NET_BIND_SERVICE"
    )]
    Denied {
        /// Which listener.
        profile: Profile,
        /// The requested address.
        address: SocketAddr,
    },
    /// Any other OS error.
    #[error("cannot bind the {profile} listener to {address}: {source}")]
    Io {
        /// Which listener.
        profile: Profile,
        /// The requested address.
        address: SocketAddr,
        /// The OS error.
        source: io::Error,
    },
}

/// A bound port. Connections queue until a server accepts them.
#[derive(Debug)]
pub struct Listener {
    tcp: TcpListener,
    address: SocketAddr,
    profile: Profile,
    tls: Option<Tls>,
    connections: Connections,
}

impl Listener {
    /// The connections that [`Self::incoming`] accepts.
    pub fn connections(&self) -> Connections {
        self.connections.clone()
    }

    /// The bound address, with port 0 resolved.
    pub const fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Moves the listener to the current Tokio runtime.
    ///
    /// # Errors
    /// [`ListenError::Io`].
    pub fn moved_here(self) -> Result<Self, ListenError> {
        let Self { tcp, address, profile, tls, connections } = self;
        let tcp = tcp.into_std().and_then(TcpListener::from_std);
        let tcp = tcp.map_err(|source| ListenError::Io { profile, address, source })?;
        Ok(Self { tcp, address, profile, tls, connections })
    }

    /// Accepted connections for tonic's `serve_with_incoming`, with `TCP_NODELAY`, TCP keepalive and a timeout for
    /// the handshake and the client's first bytes. Connections over the limit are closed at once.
    pub fn incoming(
        self,
    ) -> impl Stream<Item = io::Result<impl AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static>> + Send
    {
        let Self { tcp, profile, tls, connections, .. } = self;
        // HTTP/1.1 has no pings of its own.
        let incoming = TcpIncoming::from(tcp).with_nodelay(Some(true)).with_keepalive(Some(KEEP_ALIVE));
        let sockets = incoming.filter_map(|accepted| async move {
            if accepted.is_err() {
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
            accepted.ok()
        });
        let handshakes = sockets.map(move |tcp| {
            let tls = tls.clone();
            let connections = connections.clone();
            async move {
                let client = tcp.peer_addr().ok()?;
                let silence_limit = profile.tuning().silence_limit;
                if silence_limit.is_some() {
                    limit_unsent_bytes(&tcp);
                }
                let accepted = match connections.admit(client, profile.max_connections()) {
                    Some(slot) => handshake::accept(tcp, slot, tls, profile).await,
                    None => Err(io::Error::other("too many connections")),
                };
                let accepted = accepted
                    .inspect_err(|error| tracing::debug!(%error, %client, %profile, "refused a connection"));
                let accepted = SilenceLimited::new(accepted.ok()?, silence_limit);
                // An agent has one session on its connection.
                Some(Ok(Lent::new(Coalesced::new(accepted, profile == Profile::Agent))))
            }
        });
        handshakes.buffer_unordered(profile.max_connections() + 1).filter_map(std::future::ready).boxed()
    }

    /// The bare socket, for plain HTTP ([`Profile::Admin`]).
    pub fn into_tcp(self) -> TcpListener {
        self.tcp
    }
}

impl Security {
    /// Opens the port `address` for `profile`. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// [`ListenError`] if the security mode does not allow the address or the port cannot be bound.
    pub async fn listen(&self, profile: Profile, address: SocketAddr) -> Result<Listener, ListenError> {
        if !self.allows(address.ip()) {
            return Err(ListenError::Unprotected { profile, address });
        }
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => ListenError::InUse { profile, address },
            io::ErrorKind::AddrNotAvailable => ListenError::NoSuchAddress { profile, address },
            io::ErrorKind::PermissionDenied => ListenError::Denied { profile, address },
            _ => ListenError::Io { profile, address, source },
        };
        let tcp = TcpListener::bind(address).await.map_err(failed)?;
        let address = tcp.local_addr().map_err(failed)?;
        Ok(Listener { tcp, address, profile, tls: self.tls().cloned(), connections: Connections::default() })
    }

    /// A gRPC server with the profile's keepalive settings and limits. [`Profile::Api`] also accepts HTTP/1.1.
    pub fn server(&self, profile: Profile) -> Server {
        let tuning = profile.tuning();
        Server::builder()
            .http2_keepalive_interval(Some(tuning.ping_interval))
            .http2_keepalive_timeout(Some(tuning.ping_timeout))
            .max_concurrent_streams(tuning.max_streams)
            .initial_stream_window_size(tuning.stream_window)
            .initial_connection_window_size(tuning.connection_window)
            .http2_max_header_list_size(MAX_HEADER_BYTES)
            .accept_http1(profile == Profile::Api)
    }
}
