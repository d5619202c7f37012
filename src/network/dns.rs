//! The tasks' name server, over UDP and TCP.

pub(crate) mod answer;
mod limits;
mod silence;
pub(crate) mod zone;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hickory_proto::op::ResponseCode;
use quorate_base::TaskGroup;
use quorate_base::sync::lock;
use quorate_proto::Restricted;
use resolv_conf::ScopedIp;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

use self::answer::Answer;
use self::limits::{Limits, Pending, Permit};
use self::silence::{Silence, Upstream};
use self::zone::Zone;
use crate::plan;
use crate::socket::{self, spawn};

/// Leaves time for a second server within a resolver's usual 5 s.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_IDLE: Duration = Duration::from_secs(10);
/// The size of a query, and of a forwarded response over UDP.
const MAX_MESSAGE: usize = 4_096;

#[derive(Default)]
pub(crate) struct Resolver {
    zone: Mutex<Arc<Zone>>,
    upstreams: Mutex<Vec<SocketAddr>>,
    task_upstreams: Mutex<BTreeMap<Ipv4Addr, Vec<IpAddr>>>,
    silence: Mutex<Silence>,
    limits: Limits,
}

impl Resolver {
    pub(crate) fn update(&self, crate::Desired { node, map, .. }: &crate::Desired) {
        let mut upstreams = node.config.dns.clone();
        if upstreams.is_empty() {
            upstreams = name_servers(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());
        }
        lock(&self.silence).retain(|server| {
            upstreams.contains(&server) || node.task_dns.values().flatten().any(|own| *own == server.ip())
        });
        lock(&self.task_upstreams).clone_from(&node.task_dns);
        *lock(&self.upstreams) = upstreams;
        self.limits.forget_idle_sources();
        // Queries use the old zone meanwhile.
        let mut zone = Zone::clone(&self.zone());
        zone.update(map);
        *lock(&self.zone) = Arc::new(zone);
    }

    fn zone(&self) -> Arc<Zone> {
        Arc::clone(&lock(&self.zone))
    }

    /// Serves until the group is cancelled.
    pub(crate) fn serve(self: &Arc<Self>, udp: UdpSocket, tcp: TcpListener, tasks: &TaskGroup) {
        spawn(tasks, "dns-udp", Arc::clone(self).serve_udp(Arc::new(udp), tasks.clone()));
        spawn(tasks, "dns-tcp", Arc::clone(self).serve_tcp(tcp, tasks.clone()));
    }

    fn answer(&self, client: IpAddr, query: &[u8], tcp: bool) -> Option<Answer> {
        answer::answer(&self.zone(), client, query, tcp)
    }

    /// Sources that are not tasks count as one namespace.
    fn permit(&self, client: IpAddr, kind: Pending) -> Option<Permit> {
        let zone = self.zone();
        let task = if let IpAddr::V4(client) = client { zone.task(client) } else { None };
        let namespace = task.map_or("", |task| plan::namespace_of(&zone.map, task));
        self.limits.permit(client, &namespace.into(), kind)
    }

    async fn serve_udp(self: Arc<Self>, socket: Arc<UdpSocket>, tasks: TaskGroup) {
        let mut buffer = vec![0; MAX_MESSAGE];
        loop {
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            match self.answer(client.ip(), &buffer[..length], false) {
                Some(Answer::Respond(response)) => drop(socket.send_to(&response, client).await),
                Some(Answer::Forward(failure)) => {
                    let Some(permit) = self.permit(client.ip(), Pending::ForwardedQuery) else { continue };
                    let resolver = Arc::clone(&self);
                    let socket = Arc::clone(&socket);
                    let query = buffer[..length].to_vec();
                    let probes = tasks.clone();
                    spawn(&tasks, "dns-forward", async move {
                        let response = match resolver.forward(client.ip(), &query, false, &probes).await {
                            Some(response) if response.len() <= MAX_MESSAGE => response,
                            Some(_) => answer::truncated(&failure).unwrap_or(failure),
                            None => failure,
                        };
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
            let Some(permit) = self.permit(client.ip(), Pending::Connection) else { continue };
            let resolver = Arc::clone(&self);
            let probes = tasks.clone();
            spawn(&tasks, "dns-connection", async move {
                (resolver.converse(stream, client.ip(), &probes).await, permit)
            });
        }
    }

    async fn converse(
        self: &Arc<Self>,
        mut stream: TcpStream,
        client: IpAddr,
        probes: &TaskGroup,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let query = timeout(TCP_IDLE, read_message(&mut stream, MAX_MESSAGE)).await??;
            let response = match self.answer(client, &query, true) {
                Some(Answer::Respond(response)) => response,
                Some(Answer::Forward(failure)) => {
                    self.forward(client, &query, true, probes).await.unwrap_or(failure)
                }
                None => return Ok(()),
            };
            timeout(TCP_IDLE, write_message(&mut stream, &response)).await??;
        }
    }

    /// The task's own servers. Queries leave from the node, so only those that the task could reach itself count.
    fn own_upstreams(&self, client: IpAddr) -> Option<Vec<SocketAddr>> {
        let IpAddr::V4(client) = client else { return None };
        let servers = lock(&self.task_upstreams).get(&client)?.clone();
        let zone = self.zone();
        let task = zone.task(client)?;
        let namespace = plan::namespace_of(&zone.map, task);
        let allows_link_local = zone.map.head.settings.as_ref()?.allows(Restricted::LinkLocal, namespace);
        let allowed = servers
            .into_iter()
            .filter(|server| zone.can_reach(task, *server) && (allows_link_local || !is_link_local(*server)));
        Some(allowed.map(|server| SocketAddr::new(server, 53)).collect::<Vec<_>>())
            .filter(|all| !all.is_empty())
    }

    /// Relays the query unchanged to each upstream server in turn. A silent one comes last, and gets a copy that nobody waits for.
    async fn forward(
        self: &Arc<Self>,
        client: IpAddr,
        query: &[u8],
        tcp: bool,
        probes: &TaskGroup,
    ) -> Option<Vec<u8>> {
        let servers = self.own_upstreams(client).unwrap_or_else(|| lock(&self.upstreams).clone());
        let mut upstreams: Vec<_> = servers.into_iter().map(|address| Upstream { address, tcp }).collect();
        let unprobed = lock(&self.silence).reorder(&mut upstreams);
        for upstream in unprobed {
            let resolver = Arc::clone(self);
            let query = query.to_vec();
            let permit = self.permit(client, Pending::ForwardedQuery);
            if permit.is_none() {
                // A later query brings the probe.
                lock(&self.silence).record(upstream, true);
                continue;
            }
            spawn(probes, "dns-probe", async move { (resolver.ask(upstream, &query).await, permit) });
        }
        let failures = [ResponseCode::ServFail.low(), ResponseCode::Refused.low()];
        for upstream in upstreams {
            if let Some(response) = self.ask(upstream, query).await
                && response.get(3).is_some_and(|flags| !failures.contains(&(flags & 0x0f)))
            {
                return Some(response);
            }
        }
        None
    }

    async fn ask(&self, upstream: Upstream, query: &[u8]) -> Option<Vec<u8>> {
        let result = timeout(UPSTREAM_TIMEOUT, exchange(upstream.address, query, upstream.tcp)).await;
        lock(&self.silence).record(upstream, !matches!(result, Ok(Ok(_))));
        result.ok()?.ok()
    }
}

fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// Sends one query from a new port, and returns the response with its ID. Over UDP it is cut one byte past the limit.
pub(crate) async fn exchange(server: SocketAddr, query: &[u8], tcp: bool) -> io::Result<Vec<u8>> {
    if tcp {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream, u16::MAX.into()).await;
    }
    let socket = socket::connect_udp(server).await?;
    let mut response = Vec::with_capacity(MAX_MESSAGE + 1);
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

async fn read_message(stream: &mut TcpStream, limit: usize) -> io::Result<Vec<u8>> {
    let length = usize::from(stream.read_u16().await?);
    if length > limit {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut message = vec![0; length];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], message].concat()).await
}

/// The name servers in the text of a `resolv.conf`.
pub(crate) fn name_servers(text: &str) -> Vec<SocketAddr> {
    let (config, _unknown_lines) = resolv_conf::Config::parse_with_errors(text.as_bytes());
    // An address such as `fe80::1%eth0` is unreachable without its interface, which the conversion drops.
    let unscoped =
        config.nameservers.into_iter().filter(|server| !matches!(server, ScopedIp::V6(_, Some(_))));
    unscoped.map(|server| SocketAddr::new(server.into(), 53)).collect()
}
