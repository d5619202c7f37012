//! Asks other daemons to confirm this node's tasks, and confirms theirs.
//!
//! The datagrams go through the tunnel to the port of the path probes, which admits only nodes. No task can send from a
//! node's address or publish that port. A refusal is silence.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_base::{Rng, TaskGroup};
use quorate_model::fencing::{Witness, promised_span};
use serde::{Deserialize, Serialize};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use super::{Leases, Promises, Store, uptime};
use crate::host::conntrack::Loaded;
use crate::plan::{ECHO_PORT, gateway_of};
use crate::socket::spawn;

/// The first byte of a datagram. Probes use 0 and 1.
const REQUEST: u8 = 2;
const CONFIRMATION: u8 = 3;
const MAX_BYTES: usize = 1024;
const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// How many requests can wait for one write to the disk.
const MAX_WAITING: usize = 1024;

/// A request, which its confirmation repeats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Request {
    /// Random for each daemon, so that no confirmation from before a reboot counts.
    run: u64,
    /// The asker's uptime.
    asked_at: Duration,
    task: u64,
    slot: String,
    /// For how long the other node must start no successor.
    span: Duration,
    /// Whether the task's fence is brief.
    #[serde(default)]
    is_brief: bool,
}

impl Request {
    fn encode(&self, kind: u8) -> Vec<u8> {
        [vec![kind], serde_json::to_vec(self).unwrap_or_default()].concat()
    }

    fn decode(datagram: &[u8], kind: u8) -> Option<Self> {
        let body = datagram.strip_prefix(&[kind]).filter(|body| body.len() < MAX_BYTES)?;
        serde_json::from_slice(body).ok()
    }
}

/// The sender of a datagram.
#[derive(Debug, Clone, Copy)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    pub(super) node: u32,
    pub(super) is_down: bool,
}

impl Peer {
    fn at(loaded: &Loaded, address: SocketAddr) -> Option<Self> {
        let inputs = loaded.as_ref()?;
        let node = inputs.topology.peers.iter().find(|peer| gateway_of(peer.subnet) == address.ip())?.node;
        Some(Self { address, node, is_down: inputs.desired.map.peers.get(&node)?.down })
    }
}

fn address_of(loaded: &Loaded, node: u32) -> Option<SocketAddr> {
    let peer = loaded.as_ref()?.topology.peers.iter().find(|peer| peer.node == node)?;
    Some((gateway_of(peer.subnet), ECHO_PORT).into())
}

/// Starts asking from the node's overlay `address`.
pub(crate) async fn ask(
    store: Store,
    address: Ipv4Addr,
    loaded: watch::Receiver<Loaded>,
    tasks: &TaskGroup,
) -> io::Result<()> {
    let socket = UdpSocket::bind((address, 0)).await?;
    spawn(tasks, "ask", keep_asking(store, socket, loaded));
    Ok(())
}

async fn keep_asking(store: Store, socket: UdpSocket, loaded: watch::Receiver<Loaded>) {
    let run = Rng::from_entropy().next_u64();
    let mut ticks = tokio::time::interval(ASK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut buffer = vec![0; MAX_BYTES];
    let mut was_asking = false;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let due = requests(&store, run).unwrap_or_default();
                if !std::mem::replace(&mut was_asking, !due.is_empty()) && was_asking {
                    tracing::warn!("no leader renews the lease; asking the nodes of the standby copies to confirm");
                }
                for (node, request) in due {
                    if let Some(address) = address_of(&loaded.borrow(), node) {
                        let _lost = socket.try_send_to(&request.encode(REQUEST), address);
                    }
                }
            }
            Ok((length, from)) = socket.recv_from(&mut buffer) => {
                let peer = Peer::at(&loaded.borrow(), from).filter(|_| from.port() == ECHO_PORT);
                if let Some((peer, request)) = peer.zip(Request::decode(&buffer[..length], CONFIRMATION))
                    && let Err(error) = take_confirmation(&store, run, peer.node, &request)
                {
                    tracing::warn!(%error, "cannot record a confirmation");
                }
            }
        }
    }
}

fn now() -> io::Result<Duration> {
    uptime().ok_or_else(|| io::Error::other("cannot read /proc/uptime"))
}

/// The requests that are due, each with the node to send it to.
pub(super) fn requests(store: &Store, run: u64) -> io::Result<Vec<(u32, Request)>> {
    let Leases { node_lease, tasks } = store.leases()?;
    let asked_at = now()?;
    let mut due = Vec::new();
    for (task, instance) in tasks {
        let is_brief = instance.lease.is_brief;
        let span = promised_span(node_lease, instance.grace, is_brief);
        let request = Request { run, asked_at, task, slot: instance.slot, span, is_brief };
        let nodes = instance.lease.nodes_to_ask(node_lease, asked_at);
        due.extend(nodes.into_iter().map(|node| (node, request.clone())));
    }
    Ok(due)
}

pub(super) fn take_confirmation(store: &Store, run: u64, node: u32, request: &Request) -> io::Result<()> {
    let mut leases = store.leases()?;
    let Some(instance) = leases.tasks.get_mut(&request.task) else { return Ok(()) };
    // The settings can have changed since the request.
    let is_long_enough =
        request.span >= promised_span(leases.node_lease, instance.grace, instance.lease.is_brief);
    if request.run != run || !is_long_enough {
        return Ok(());
    }
    instance.lease.confirm(node, request.asked_at, leases.node_lease, now()?);
    store.publish_confirmed(&leases, request.task)
}

/// Responds to requests apart from the probes, which must not wait for the disk.
pub(crate) struct Responder {
    loaded: watch::Receiver<Loaded>,
    waiting: mpsc::Sender<(Peer, Request)>,
}

impl Responder {
    pub(crate) fn start(
        store: Store,
        socket: Arc<UdpSocket>,
        loaded: watch::Receiver<Loaded>,
        tasks: &TaskGroup,
    ) -> Self {
        let (waiting, received) = mpsc::channel(MAX_WAITING);
        spawn(tasks, "confirm", keep_responding(store, socket, received));
        Self { loaded, waiting }
    }

    /// Ignores anything but a request from a node.
    pub(crate) fn take(&self, datagram: &[u8], from: SocketAddr) {
        if let Some(request) = Request::decode(datagram, REQUEST)
            && let Some(peer) = Peer::at(&self.loaded.borrow(), from)
        {
            let _asked_again = self.waiting.try_send((peer, request));
        }
    }
}

async fn keep_responding(
    store: Store,
    socket: Arc<UdpSocket>,
    mut received: mpsc::Receiver<(Peer, Request)>,
) {
    let mut batch = Vec::new();
    while received.recv_many(&mut batch, MAX_WAITING).await > 0 {
        let store = store.clone();
        let asked = std::mem::take(&mut batch);
        let decided = tokio::task::spawn_blocking(move || confirm(&store, asked)).await;
        match decided.unwrap_or_else(|error| Err(error.into())) {
            Ok(confirmed) => {
                for (peer, request) in confirmed {
                    let _lost = socket.send_to(&request.encode(CONFIRMATION), peer.address).await;
                }
            }
            Err(error) => tracing::warn!(%error, "cannot confirm the fenced tasks of other nodes"),
        }
    }
}

/// Returns the requests that this node confirms, once its promises are durable.
pub(super) fn confirm(store: &Store, mut asked: Vec<(Peer, Request)>) -> io::Result<Vec<(Peer, Request)>> {
    retain_confirmable(store, &mut asked)?;
    if asked.is_empty() {
        return Ok(asked);
    }
    let mut promises = Promises::load(store)?;
    for (peer, request) in &asked {
        promises.make(&request.slot, peer.node, request.span, now()?);
    }
    promises.save(store)?;
    // The agent publishes a successor and then reads the promises. This does the reverse, so one sees the other.
    retain_confirmable(store, &mut asked)?;
    Ok(asked)
}

fn retain_confirmable(store: &Store, asked: &mut Vec<(Peer, Request)>) -> io::Result<()> {
    let own = store.leases()?;
    let has_leader = store.has_leader() == Some(true);
    let incomplete_sources = store.incomplete_sources();
    let connected_sources = store.connected_sources();
    asked.retain(|(peer, request)| {
        let witness = Witness {
            has_successor: own.tasks.values().any(|instance| instance.slot == request.slot),
            has_leader,
            is_asker_down: peer.is_down,
            lacks_complete_copy: incomplete_sources.contains(&peer.node),
            receives_writes: request.is_brief && connected_sources.contains(&peer.node),
        };
        witness.confirms()
    });
    Ok(())
}
