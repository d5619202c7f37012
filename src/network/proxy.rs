//! The userspace proxy for published ports.
//!
//! In bridge mode it carries all their traffic. In overlay mode it carries what the kernel does not translate, and its
//! sockets reserve the ports, so that no rule takes over a port of another program.

mod datagrams;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_base::TaskGroup;
use quorate_gateway::{Namespace, Share, Shares};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};

use self::datagrams::{Flow, Listener};
use crate::listeners::Listeners;
use crate::map::differences;
use crate::plan::ports::{Port, Ports, Target};
use crate::plan::pseudo_address::Scope;
use crate::socket::{self, MAX_DATAGRAM, spawn};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Backends that are tried for one connection.
const MAX_ATTEMPTS: usize = 3;
/// TCP connections or UDP clients per port.
const MAX_CLIENTS: usize = 8_192;
const UDP_IDLE: Duration = Duration::from_secs(60);
/// Datagrams queued per client.
const UDP_QUEUE: usize = 64;

/// A backend, and the pseudo address under which it sees a client.
#[derive(Clone, Copy)]
struct Candidate {
    backend: SocketAddr,
    source: Option<Ipv4Addr>,
}

/// A port's target, and the descriptors that all ports draw on.
struct Backends {
    target: watch::Receiver<Target>,
    scope: watch::Receiver<Scope>,
    descriptors: Shares<Namespace>,
}

impl Backends {
    /// Returns `None` if the port's namespace has its share.
    fn take_descriptors(&self, count: usize) -> Option<Share<Namespace>> {
        self.descriptors.take(&self.target.borrow().namespace, count)
    }

    fn contains(&self, backend: SocketAddr) -> bool {
        self.target.borrow().backends.contains(&backend)
    }
}

/// The backend and the queue of each UDP client.
type Sessions = BTreeMap<Flow, (SocketAddr, mpsc::Sender<Vec<u8>>)>;

pub(crate) struct Proxy {
    /// The ports of the last update.
    wanted: Ports,
    /// The ports that the next update must visit even if they are unchanged.
    unsettled: BTreeSet<Port>,
    listeners: BTreeMap<Port, (TaskGroup, watch::Sender<Target>)>,
    descriptors: Shares<Namespace>,
    scope: watch::Sender<Scope>,
    sockets: Listeners,
    /// TCP connections outlive their listener.
    tasks: TaskGroup,
}

impl Proxy {
    /// Connections and UDP flows get at most `descriptors`.
    pub(crate) fn new(sockets: Listeners, descriptors: usize, tasks: &TaskGroup) -> Self {
        let descriptors = Shares::up_to_three_quarters(descriptors);
        Self {
            wanted: Ports::new(),
            unsettled: BTreeSet::new(),
            listeners: BTreeMap::new(),
            descriptors,
            scope: watch::Sender::default(),
            sockets,
            tasks: tasks.child("proxy"),
        }
    }

    /// Applies to new connections and flows.
    pub(crate) fn set_scope(&self, scope: Scope) {
        self.scope.send_replace(scope);
    }

    /// Listens on exactly `ports`. Returns the errors of those that are unavailable; the next call tries them again.
    pub(crate) async fn update(&mut self, ports: &Ports) -> BTreeMap<Port, String> {
        let before = std::mem::replace(&mut self.wanted, ports.clone());
        self.unsettled.extend(differences(&before, ports).map(|(port, ..)| *port));
        // They stay unsettled until the end, because an update can be cancelled.
        let visited = self.unsettled.clone();
        for port in visited.iter().filter(|port| !ports.contains_key(*port)) {
            if let Some((group, _)) = self.listeners.remove(port) {
                group.shutdown(Duration::from_secs(1)).await;
            }
        }
        let mut errors = BTreeMap::new();
        for (port, target) in visited.iter().filter_map(|port| ports.get_key_value(port)) {
            if let Some((_, current)) = self.listeners.get(port) {
                if *current.borrow() != *target {
                    current.send_replace(target.clone());
                }
            } else if let Err(error) = self.listen(*port, target.clone()).await {
                errors.insert(
                    *port,
                    format!("cannot publish {port}: {}; free it or choose another", error.kind()),
                );
            }
        }
        self.unsettled = errors.keys().copied().collect();
        errors
    }

    /// Waits until the connections of closed listeners have ended.
    pub(crate) async fn drained(&self) {
        while !self.tasks.running().is_empty() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn listen(&mut self, port: Port, target: Target) -> io::Result<()> {
        let address = SocketAddr::new(port.ip.unwrap_or_else(socket::wildcard), port.number);
        let group = self.tasks.child("port");
        let (sender, target) = watch::channel(target);
        let backends =
            Backends { target, scope: self.scope.subscribe(), descriptors: self.descriptors.clone() };
        if port.udp {
            let listener = Listener::new(self.sockets.udp(address).await?)?;
            spawn(&group, "udp", serve_udp(Arc::new(listener), backends, group.clone()));
        } else {
            spawn(&group, "tcp", serve_tcp(self.sockets.tcp(address).await?, backends, self.tasks.clone()));
        }
        self.listeners.insert(port, (group, sender));
        Ok(())
    }
}

/// The next backends in round-robin order.
fn candidates(backends: &Backends, client: SocketAddr, turn: &mut usize) -> Vec<Candidate> {
    let scope = backends.scope.borrow();
    let candidate =
        |&backend: &SocketAddr| Candidate { backend, source: scope.source(client.ip(), backend.ip()) };
    let target = backends.target.borrow();
    let backends = &target.backends;
    *turn = (*turn + 1) % backends.len().max(1);
    backends.iter().cycle().skip(*turn).take(backends.len().min(MAX_ATTEMPTS)).map(candidate).collect()
}

async fn serve_tcp(listener: TcpListener, backends: Backends, tasks: TaskGroup) {
    let permits = Arc::new(Semaphore::new(MAX_CLIENTS));
    let mut turn = 0;
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let (client, address) = socket::accept(&listener).await;
        let Some(share) = backends.take_descriptors(2) else { continue };
        let candidates = candidates(&backends, address, &mut turn);
        spawn(&tasks, "connection", async move { (relay_tcp(client, candidates).await, permit, share) });
    }
}

async fn relay_tcp(mut client: TcpStream, candidates: Vec<Candidate>) -> io::Result<()> {
    for Candidate { backend, source } in candidates {
        let connect = socket::connect_tcp_from(source, backend);
        if let Ok(Ok(mut server)) = tokio::time::timeout(CONNECT_TIMEOUT, connect).await {
            for stream in [&client, &server] {
                stream.set_nodelay(true)?;
                socket2::SockRef::from(stream).set_keepalive(true)?;
            }
            return tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop);
        }
    }
    Ok(())
}

async fn serve_udp(socket: Arc<Listener>, backends: Backends, tasks: TaskGroup) {
    let mut sessions = Sessions::new();
    // One busy port leaves descriptors to the namespace's other ports.
    let max_sessions = MAX_CLIENTS.min(backends.descriptors.total() / 4);
    let mut buffer = vec![0; MAX_DATAGRAM];
    let mut turn = 0;
    loop {
        let Ok((length, flow)) = socket.receive(&mut buffer).await else { continue };
        if sessions.get(&flow).is_none_or(|(to, queue)| queue.is_closed() || !backends.contains(*to)) {
            sessions.remove(&flow);
            if sessions.len() >= max_sessions {
                evict(&mut sessions, max_sessions);
            }
            let Some(&chosen) = candidates(&backends, flow.client, &mut turn).first() else { continue };
            let Some(share) = backends.take_descriptors(1) else {
                // This datagram is lost, and the next one finds room.
                let open = sessions.len();
                evict(&mut sessions, open);
                continue;
            };
            let (queue, datagrams) = mpsc::channel(UDP_QUEUE);
            let relay = relay_udp(Arc::clone(&socket), flow, chosen, datagrams);
            spawn(&tasks, "session", async move { (relay.await, share) });
            sessions.insert(flow, (chosen.backend, queue));
        }
        if let Some((_, queue)) = sessions.get(&flow) {
            let _dropped = queue.try_send(buffer[..length].to_vec());
        }
    }
}

/// Frees an eighth of `limit`. Clients such as resolvers use a new port for each request, so most sessions are finished.
fn evict(sessions: &mut Sessions, limit: usize) {
    sessions.retain(|_, (_, queue)| !queue.is_closed());
    while sessions.len() > limit * 7 / 8 {
        sessions.pop_first();
    }
}

async fn relay_udp(
    listener: Arc<Listener>,
    flow: Flow,
    chosen: Candidate,
    mut datagrams: mpsc::Receiver<Vec<u8>>,
) -> io::Result<()> {
    let server = socket::connect_udp_from(chosen.source, chosen.backend).await?;
    let mut reply = Vec::with_capacity(MAX_DATAGRAM);
    loop {
        reply.clear();
        tokio::select! {
            next = tokio::time::timeout(UDP_IDLE, datagrams.recv()) => {
                let Ok(Some(datagram)) = next else { return Ok(()) };
                server.send(&datagram).await?;
            }
            received = server.recv_buf(&mut reply) => {
                received?;
                listener.reply(&reply, flow).await?;
            }
        }
    }
}
