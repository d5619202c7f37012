//! Listeners and client connections.

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use hyper::service::service_fn;
use hyper_util::{rt::TokioIo, server::conn::auto::Builder};
use quorate_base::sync::lock;
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::OwnedSemaphorePermit,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{either::Either, sync::CancellationToken};
use tracing::{debug, info, warn};

use crate::{
    Shared,
    client::Client,
    joining::Joining,
    proxy, proxy_protocol,
    raw_target::Escaping,
    seldom::Seldom,
    socket,
    stall::Streams,
    tasks::Tasks,
    workers::{Worker, Workers},
};

const BACKLOG: u32 = 4096;
const BIND_RETRY: Duration = Duration::from_millis(200);
const ACCEPT_RETRY: Duration = Duration::from_millis(20);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a closing gateway waits for a connection's first request. Clients repeat only later requests.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(2);

/// Serves an address until `closed` is cancelled. The first attempt to bind it precedes the return.
pub(crate) fn listen(shared: &Arc<Shared>, address: SocketAddr, tls: bool, closed: CancellationToken) {
    let mut bound = Listener::open(shared, address, tls);
    let tasks = &shared.tasks;
    let shared = shared.clone();
    tasks.spawn(async move {
        let serve = async {
            loop {
                if let Some(listener) = bound {
                    return listener.accept(&shared, &closed).await;
                }
                tokio::time::sleep(BIND_RETRY).await;
                bound = Listener::open(&shared, address, tls);
            }
        };
        closed.run_until_cancelled(serve).await;
        lock(&shared.problems).remove(&address);
    });
}

struct Listener {
    socket: Arc<TcpListener>,
    tls: Option<TlsAcceptor>,
}

impl Listener {
    /// Records a failure as the address's problem.
    fn open(shared: &Shared, address: SocketAddr, tls: bool) -> Option<Self> {
        let bound = Self::bind(shared, address, tls);
        let mut problems = lock(&shared.problems);
        if let Err(error) = &bound {
            let problem = format!("the gateway cannot listen on {address}: {error}");
            if problems.insert(address, problem.clone()).is_none() {
                warn!("{problem}; retrying");
            }
        } else {
            problems.remove(&address);
            info!(%address, tls, "the gateway is listening");
        }
        bound.ok()
    }

    fn bind(shared: &Shared, address: SocketAddr, tls: bool) -> io::Result<Self> {
        if shared.workers.get().is_none() {
            let _the_other_listener_was_first = shared.workers.set(Workers::start()?);
        }
        let socket = match (shared.inherited)(address) {
            Some(socket) => TcpListener::from_std(socket)?,
            None => new_socket(address)?,
        };
        let config = tls.then(|| quorate_pki::site::server_config(shared.certificates.clone()));
        let tls = config.transpose().map_err(io::Error::other)?.map(|config| Arc::new(config).into());
        let socket = Arc::new(socket);
        lock(&shared.sockets).insert(address, Arc::downgrade(&socket));
        Ok(Self { socket, tls })
    }

    async fn accept(self, shared: &Arc<Shared>, closed: &CancellationToken) {
        loop {
            let Ok((stream, peer)) = self.socket.accept().await else {
                // Out of file descriptors, or the client has left.
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            };
            let Ok(permit) = shared.connections.clone().acquire_owned().await else { return };
            let Some(worker) = shared.workers.get().and_then(Workers::least_busy) else { return };
            let arrival =
                Arrival { shared: shared.clone(), worker: worker.clone(), tls: self.tls.is_some(), permit };
            let peer = peer.ip().to_canonical();
            let caller = if shared.config.proxy_protocol.iter().any(|range| range.contains(&peer)) {
                Caller::Balancer(peer, arrival)
            } else {
                // Waiting for the address's share would keep everyone else waiting too.
                let Some(client) = arrival.admit(peer) else { continue };
                Caller::Direct(client)
            };
            // The socket leaves this runtime for the worker's.
            let Ok(stream) = stream.into_std() else { continue };
            let tasks = shared.tasks.child();
            let serving = serve(stream, self.tls.clone(), caller, tasks.clone(), closed.child_token());
            let _on_worker = worker.runtime.enter();
            tasks.spawn(serving);
        }
    }
}

/// A connection whose client may not be known yet.
struct Arrival {
    shared: Arc<Shared>,
    worker: Arc<Worker>,
    tls: bool,
    permit: OwnedSemaphorePermit,
}

impl Arrival {
    fn admit(self, address: IpAddr) -> Option<Arc<Client>> {
        Client::admit(self.shared, self.worker, address, self.tls, self.permit).map(Arc::new)
    }
}

enum Caller {
    Direct(Arc<Client>),
    /// It names its client in a PROXY protocol header.
    Balancer(IpAddr, Arrival),
}

impl Caller {
    async fn identify(self, stream: &mut TcpStream) -> io::Result<Arc<Client>> {
        match self {
            Self::Direct(client) => Ok(client),
            Self::Balancer(balancer, arrival) => {
                let named = tokio::time::timeout(HANDSHAKE_TIMEOUT, proxy_protocol::read(stream)).await?;
                let named =
                    named.inspect_err(|error| debug!(%balancer, %error, "no PROXY protocol header"))?;
                arrival.admit(named.unwrap_or(balancer)).ok_or_else(|| io::ErrorKind::QuotaExceeded.into())
            }
        }
    }
}

fn new_socket(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

async fn serve(
    stream: std::net::TcpStream,
    tls: Option<TlsAcceptor>,
    caller: Caller,
    tasks: Tasks,
    closed: CancellationToken,
) -> io::Result<()> {
    let mut stream = TcpStream::from_std(stream)?;
    let client = caller.identify(&mut stream).await?;
    let limits = &client.shared.config.limits;
    socket::tune(&stream, limits.stall)?;
    let stream = Joining(stream);
    let stream = match tls {
        Some(tls) => Either::Left(Box::new(
            tokio::time::timeout(HANDSHAKE_TIMEOUT, Box::pin(tls.accept(stream))).await??,
        )),
        None => Either::Right(stream),
    };
    let stream = Escaping::new(stream, client.clone());
    let mut builder = Builder::new(Streams { tasks, limit: limits.stall });
    builder.http1().max_buf_size(limits.header_bytes as usize);
    builder.http2().max_header_list_size(limits.header_bytes);
    if let Some(fields) = limits.header_fields {
        builder.http1().max_headers(fields);
    }
    let requester = client.clone();
    let service = service_fn(move |request| {
        proxy::respond(requester.begin_request(), request).map(Ok::<_, Infallible>)
    });
    let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    let closing = async {
        closed.cancelled().await;
        if !client.has_requested() {
            tokio::time::sleep(FIRST_REQUEST_GRACE).await;
        }
    };
    tokio::select! {
        biased;
        _ = &mut connection => return Ok(()),
        () = Seldom::new(closing) => {}
        () = Seldom::new(client.idle()) => {}
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        _ = connection => {}
        () = client.idle() => {}
    }
    Ok(())
}
