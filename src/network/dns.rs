//! The tasks' name server, over UDP and TCP.

pub(crate) mod answer;
pub(crate) mod zone;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use quorate_base::TaskGroup;
use quorate_base::sync::lock;
use quorate_proto::agent::NetworkMap;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use self::answer::Answer;
use self::zone::Zone;
use crate::socket::{self, MAX_DATAGRAM, spawn};

/// Leaves time for a second server within a resolver's usual 5 s.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_IDLE: Duration = Duration::from_secs(10);
/// Forwarded queries and connections per task, so that one cannot starve the others.
const MAX_PENDING: usize = 256;

#[derive(Default)]
pub(crate) struct Resolver {
    /// The index is built by the first query, since many maps get none.
    zone: Mutex<Arc<(Arc<NetworkMap>, OnceLock<Zone>)>>,
    upstreams: Mutex<Vec<SocketAddr>>,
    task_upstreams: Mutex<BTreeMap<Ipv4Addr, Vec<IpAddr>>>,
    permits: Mutex<BTreeMap<IpAddr, Arc<Semaphore>>>,
}

impl Resolver {
    pub(crate) fn update(&self, crate::Desired { node, map, .. }: &crate::Desired) {
        let mut upstreams = node.config.dns.clone();
        if upstreams.is_empty() {
            upstreams = name_servers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());
        }
        lock(&self.task_upstreams).clone_from(&node.task_dns);
        *lock(&self.upstreams) = upstreams;
        lock(&self.permits).retain(|_, permits| permits.available_permits() < MAX_PENDING);
        let mut zone = lock(&self.zone);
        if !Arc::ptr_eq(&zone.0, map) {
            *zone = Arc::new((Arc::clone(map), OnceLock::new()));
        }
    }

    /// Serves until the group is cancelled.
    pub(crate) fn serve(self: &Arc<Self>, udp: UdpSocket, tcp: TcpListener, tasks: &TaskGroup) {
        spawn(tasks, "dns-udp", Arc::clone(self).serve_udp(Arc::new(udp), tasks.clone()));
        spawn(tasks, "dns-tcp", Arc::clone(self).serve_tcp(tcp, tasks.clone()));
    }

    fn answer(&self, client: IpAddr, query: &[u8], tcp: bool) -> Option<Answer> {
        let current = Arc::clone(&lock(&self.zone));
        answer::answer(current.1.get_or_init(|| Zone::new(&current.0)), client, query, tcp)
    }

    fn permit(&self, client: IpAddr) -> Option<OwnedSemaphorePermit> {
        let new = || Arc::new(Semaphore::new(MAX_PENDING));
        Arc::clone(lock(&self.permits).entry(client).or_insert_with(new)).try_acquire_owned().ok()
    }

    async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>, tasks: TaskGroup) {
        let mut buffer = vec![0; 4_096];
        loop {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            match self.answer(client.ip(), &buffer[..length], false) {
                Some(Answer::Respond(response)) => drop(socket.send_to(&response, client).await),
                Some(Answer::Forward(failure)) => {
                    let Some(permit) = self.permit(client.ip()) else { continue };
                    let (resolver, socket, query) =
                        (Arc::clone(&self), Arc::clone(&socket), buffer[..length].to_vec());
                    spawn(&tasks, "dns-forward", async move {
                        let response = resolver.forward(client.ip(), &query, false).await.unwrap_or(failure);
                        (socket.send_to(&response, client).await, permit)
                    });
                }
                None => {}
            }
        }
    }

    async fn serve_tcp(self: Arc<Self>, listener: TcpListener, tasks: TaskGroup) {
        loop {
            let (stream, client) = socket::accept(&listener).await;
            let (resolver, Some(permit)) = (Arc::clone(&self), self.permit(client.ip())) else { continue };
            spawn(
                &tasks,
                "dns-connection",
                async move { (resolver.converse(stream, client.ip()).await, permit) },
            );
        }
    }

    async fn converse(&self, mut stream: TcpStream, client: IpAddr) -> io::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let query = timeout(TCP_IDLE, read_message(&mut stream)).await??;
            let response = match self.answer(client, &query, true) {
                Some(Answer::Respond(response)) => response,
                Some(Answer::Forward(failure)) => self.forward(client, &query, true).await.unwrap_or(failure),
                None => return Ok(()),
            };
            timeout(TCP_IDLE, write_message(&mut stream, &response)).await??;
        }
    }

    /// The task's own servers. Queries leave from the node, so only those that the task could reach itself count.
    fn own_upstreams(&self, client: IpAddr) -> Option<Vec<SocketAddr>> {
        let IpAddr::V4(client) = client else { return None };
        let servers = lock(&self.task_upstreams).get(&client)?.clone();
        let current = Arc::clone(&lock(&self.zone));
        let zone = current.1.get_or_init(|| Zone::new(&current.0));
        let task = zone.task(client)?;
        let allowed = servers.into_iter().filter(|server| zone.can_reach(task, *server));
        Some(allowed.map(|server| SocketAddr::new(server, 53)).collect::<Vec<_>>())
            .filter(|all| !all.is_empty())
    }

    /// Relays the query unchanged to each upstream server in turn.
    async fn forward(&self, client: IpAddr, query: &[u8], tcp: bool) -> Option<Vec<u8>> {
        let upstreams = self.own_upstreams(client).unwrap_or_else(|| lock(&self.upstreams).clone());
        let failures = [ResponseCode::ServFail.low(), ResponseCode::Refused.low()];
        for upstream in upstreams {
            if let Ok(Ok(response)) = timeout(UPSTREAM_TIMEOUT, exchange(upstream, query, tcp)).await
                && response.get(3).is_some_and(|flags| !failures.contains(&(flags & 0x0f)))
            {
                return Some(response);
            }
        }
        None
    }
}

/// Sends one query from a new port, and returns the response with its ID.
pub(crate) async fn exchange(server: SocketAddr, query: &[u8], tcp: bool) -> io::Result<Vec<u8>> {
    if tcp {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    let (socket, mut response) = (socket::connect_udp(server).await?, Vec::with_capacity(MAX_DATAGRAM));
    socket.send(query).await?;
    while response.get(..2) != query.get(..2) {
        response.clear();
        // An ICMP error does not wake a receiver.
        tokio::select! {
            received = socket.recv_buf(&mut response) => received?,
            _ = socket.ready(tokio::io::Interest::ERROR) => return Err(io::ErrorKind::ConnectionRefused.into()),
        };
    }
    Ok(response)
}

async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], message].concat()).await
}

/// The name servers in the text of a `resolv.conf`.
pub(crate) fn name_servers(text: &str) -> Vec<SocketAddr> {
    let server = |line: &str| match line.split(['#', ';']).next()?.split_whitespace().collect::<Vec<_>>()[..]
    {
        ["nameserver", address, ..] => Some(SocketAddr::new(address.parse().ok()?, 53)),
        _ => None,
    };
    text.lines().filter_map(server).collect()
}
