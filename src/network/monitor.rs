//! Probes the tunnels to the other nodes continuously, and publishes their faults (ADR 0056).

mod loss;
pub(crate) mod path;
pub(crate) mod schedule;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use nix::sys::socket::{setsockopt, sockopt};
use quorate_base::TaskGroup;
use socket2::SockRef;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, sleep, timeout};

use self::path::{Probe, Response};
use self::schedule::{Schedule, TICK};
use crate::host::conntrack::Loaded;
use crate::plan::incremental::Inputs;
use crate::plan::{DNS_PORT, ECHO_PORT, Topology};
use crate::socket::{MAX_DATAGRAM, spawn};
use crate::{Fault, Faults, probe};

/// Passes the faults to the next daemon, which would otherwise use the dead tunnels and report their recovery.
const SAVED_FAULTS: &str = "tunnel-faults";
/// A probe occupies the send buffer while the kernel looks for a machine that is off, which must not hold up the others.
const BUFFER_BYTES: usize = 4 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Host firewalls admit the first. The second has no TCP listener, and so no backlog for a frozen daemon to fill.
const CONNECT_PORTS: [u16; 2] = [DNS_PORT, ECHO_PORT];

/// Watches the peers of the rules that are `loaded`.
pub(crate) fn start(
    dir: &Path,
    loaded: watch::Receiver<Loaded>,
    faults: watch::Sender<Faults>,
    tasks: &TaskGroup,
) {
    let file = dir.join(SAVED_FAULTS);
    let saved = std::fs::read(&file).unwrap_or_default();
    faults.send_replace(serde_json::from_slice(&saved).unwrap_or_default());
    spawn(tasks, "save-faults", keep_saved(file, faults.subscribe()));
    spawn(tasks, "monitor", Monitor { loaded, faults, schedule: Schedule::default(), topology: None }.run());
}

async fn keep_saved(file: PathBuf, mut faults: watch::Receiver<Faults>) {
    while faults.changed().await.is_ok() {
        let json = serde_json::to_vec(&*faults.borrow_and_update()).unwrap_or_default();
        if let Err(error) = tokio::fs::write(&file, json).await {
            tracing::debug!(%error, "the tunnel faults were not saved");
        }
    }
}

struct Monitor {
    loaded: watch::Receiver<Loaded>,
    faults: watch::Sender<Faults>,
    schedule: Schedule,
    /// What the schedule has been updated to.
    topology: Option<Arc<Topology>>,
}

impl Monitor {
    async fn run(mut self) {
        loop {
            let address = self.loaded.borrow().as_ref().map(|inputs| inputs.topology.gateway());
            // On a new host, binding fails until the address exists.
            if let Some(address) = address
                && let Ok(socket) = UdpSocket::bind((address, 0)).await
            {
                let _best_effort = setsockopt(&socket, sockopt::SndBufForce, &BUFFER_BYTES)
                    .and_then(|()| setsockopt(&socket, sockopt::RcvBufForce, &BUFFER_BYTES));
                self.probe_from(address, &socket).await;
            }
            sleep(TICK).await;
        }
    }

    /// Returns when the node has another overlay address.
    async fn probe_from(&mut self, address: Ipv4Addr, socket: &UdpSocket) {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut connections = FuturesUnordered::new();
        let mut buffer = vec![0; MAX_DATAGRAM];
        loop {
            tokio::select! {
                // A verdict must follow the responses that have arrived.
                biased;
                Some((peer, response)) = connections.next() => self.record(peer, response),
                received = socket.recv_from(&mut buffer) => {
                    if let Ok((length, SocketAddr::V4(peer))) = received {
                        self.record(*peer.ip(), probe::response_size(&buffer[..length]).map(Response::Echo));
                    }
                }
                _ = ticks.tick() => {
                    let Some(probes) = self.tick(address) else { return };
                    for (peer, next) in probes {
                        send(socket, peer, next);
                        if next.with_connection {
                            connections.extend(CONNECT_PORTS.map(|port| connect(peer, port)));
                        }
                    }
                }
            }
        }
    }

    fn record(&mut self, peer: Ipv4Addr, response: Option<Response>) {
        if let Some(response) = response {
            self.schedule.record(peer, response);
        }
    }

    fn tick(&mut self, address: Ipv4Addr) -> Option<Vec<(Ipv4Addr, Probe)>> {
        let inputs = self.loaded.borrow().clone().filter(|inputs| inputs.topology.gateway() == address)?;
        if self.topology.as_ref() != Some(&inputs.topology) {
            self.schedule.update(&inputs.topology, &self.faults.borrow());
            self.topology = Some(Arc::clone(&inputs.topology));
        }
        let has_tasks = |node: u32| inputs.desired.map.tasks_on(node).next().is_some();
        // The probes of a node behind a router also show its peers where to reach its tasks.
        let serves = has_tasks(inputs.topology.node);
        let probes = self.schedule.tick(|peer| serves || has_tasks(peer));
        let found = self.schedule.faults();
        if found != *self.faults.borrow() {
            log_changes(&inputs, &self.faults.send_replace(found.clone()), &found);
        }
        Some(probes)
    }
}

/// A packet that cannot be sent is lost, as a task's would be.
fn send(socket: &UdpSocket, peer: Ipv4Addr, next: Probe) {
    for size in [Some(next.size), next.with_small.then_some(probe::SMALLEST)].into_iter().flatten() {
        let _lost = socket.try_send_to(&probe::request(size), (peer, ECHO_PORT).into());
    }
}

async fn connect(peer: Ipv4Addr, port: u16) -> (Ipv4Addr, Option<Response>) {
    let response = match timeout(CONNECT_TIMEOUT, TcpStream::connect((peer, port))).await {
        Ok(Ok(stream)) => SockRef::from(&stream).tcp_mss().ok().map(Response::Accepted),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Some(Response::Refused),
        _ => None,
    };
    (peer, response)
}

fn log_changes(inputs: &Inputs, before: &Faults, now: &Faults) {
    let port = inputs.topology.port;
    for (node, peer) in &inputs.desired.map.peers {
        let name = &peer.name;
        match now.get(node) {
            same if same == before.get(node) => {}
            Some(Fault::Dead) => tracing::warn!(port, "the tunnel to {name} is dead"),
            Some(Fault::Lossy) => tracing::warn!(port, "the tunnel to {name} loses many packets"),
            Some(Fault::DropsLarge) => tracing::warn!(port, "the tunnel to {name} drops large packets"),
            None => tracing::info!(port, "the tunnel to {name} works again"),
        }
    }
}
