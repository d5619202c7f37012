//! Probes the ports of the other managers, and exchanges the results with them.
//!
//! A probe is a new TCP connection. The kernel accepts it, so a busy manager passes, and a firewall that spares
//! established connections is still found. Reports travel in requests and in responses, so a manager that nobody
//! can dial still gets them.
//!
//! Probes need a reason: somebody uses a port, or something is missing that would come through one. An idle cluster has
//! none, so it opens no connections, and its reports travel with the greetings.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{join, join_all};
use futures::stream::FuturesUnordered;
use quorate_base::sync::lock;
use quorate_base::time::Mono;
use quorate_wire::raft as pb;
use tokio::sync::watch;

use crate::core::Core;
use crate::monitor::peer_status::{Notice, Topic};
use crate::monitor::reachability::{BLOCKED_AFTER, Port, Reachability, Report, describe};
use crate::node::Node;
use crate::types::Peer;

/// The least interval between the probes of an open port, and between exchanges.
const INTERVAL: Duration = Duration::from_millis(400);
/// On a fast network, a probe counts as failed after this time, and the next one starts.
const RETRY: Duration = Duration::from_millis(250);
/// How long a probe may still succeed after that, so that a link that turns slow does not look blocked.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a peer's report is used, in retry intervals.
const REPORT_INTERVALS: u32 = 8;
/// After this many failures of this manager's probes, the others have reported enough of theirs.
const SETTLED_AFTER: u32 = BLOCKED_AFTER + 2;
/// How long the addresses of a host name are used while they work.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);

/// This manager's results, and the last report of each peer.
#[derive(Debug, Default)]
pub(crate) struct PortProbes {
    own: Report,
    /// When each port was last found open.
    opened_at: BTreeMap<(u64, Port), Mono>,
    received: BTreeMap<u64, Received>,
}

#[derive(Debug)]
struct Received {
    report: Report,
    /// Identifies the peer's process.
    run: u64,
    /// See [`pb::ProbeReport::doubts`].
    doubts: u64,
    /// When the first report of that process arrived.
    first_at: Mono,
    at: Mono,
}

/// How many probes in a row can have failed in this time. One may have been under way.
fn max_failures_within(time: Duration) -> u32 {
    u32::try_from(time.as_millis() / RETRY.as_millis() + 1).unwrap_or(u32::MAX)
}

fn put_report(report: &Report, run: u64, doubts: u64) -> pb::ProbeReport {
    let failing = report.iter().map(|(&(member, port), &failures)| {
        let port = match port {
            Port::Api => pb::ManagerPort::Api,
            Port::Agent => pb::ManagerPort::Agent,
            Port::Raft => pb::ManagerPort::Raft,
        };
        pb::FailingPort { member, port: port.into(), failures }
    });
    pb::ProbeReport { run, failing: failing.collect(), doubts }
}

/// Skips unknown ports.
fn get_report(reported: &pb::ProbeReport) -> Report {
    let known = reported.failing.iter().filter_map(|failing| {
        let port = match failing.port() {
            pb::ManagerPort::Unspecified => return None,
            pb::ManagerPort::Api => Port::Api,
            pb::ManagerPort::Agent => Port::Agent,
            pb::ManagerPort::Raft => Port::Raft,
        };
        Some(((failing.member, port), failing.failures))
    });
    known.collect()
}

impl Core {
    /// The interval between the probes of a failing port, at the cluster's current speed.
    pub(crate) fn probe_retry(&self) -> Duration {
        RETRY.max(self.config.timers.heartbeat * 2).max(self.timing.delay())
    }

    fn is_current_report(&self, received: &Received) -> bool {
        self.clock.monotonic().since(received.at) < self.probe_retry() * REPORT_INTERVALS
    }

    /// The current reports, including this manager's.
    pub(crate) fn reachability(&self) -> Reachability {
        let configs = self.metrics().membership_config.get_joint_config().clone();
        let probes = lock(&self.port_probes);
        let current = probes.received.iter().filter(|(_, received)| self.is_current_report(received));
        let theirs = current.map(|(id, received)| (*id, received.report.clone()));
        let reports = theirs.chain([(self.id, probes.own.clone())]).collect();
        let mut reachability = Reachability { configs, reports };
        // The others' reports lag, and still count the time for which a restarted peer was down.
        let now = self.clock.monotonic();
        for (id, received) in &probes.received {
            reachability.limit_failures(*id, max_failures_within(now.since(received.first_at)));
        }
        reachability
    }

    /// When the oldest current report of a peer arrived.
    pub(crate) fn oldest_report(&self) -> Option<Mono> {
        let probes = lock(&self.port_probes);
        let current = probes.received.values().filter(|received| self.is_current_report(received));
        current.map(|received| received.at).min()
    }

    /// This manager's results, for a peer.
    pub(crate) fn probe_report(&self) -> pb::ProbeReport {
        let doubts = *self.doubts.borrow();
        put_report(&lock(&self.port_probes).own, self.run, doubts)
    }

    /// Has this manager and the others probe each other's ports once more.
    pub(crate) fn doubt_ports(&self) {
        self.doubts.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Waits until each port of member `name` is found open or blocked. An idle cluster's results are old.
    pub(crate) async fn probe_ports_of(&self, name: &str) {
        let Some((id, peer)) = targets(self).into_iter().find(|(_, peer)| peer.name == name) else { return };
        let began = self.clock.monotonic();
        self.doubt_ports();
        let is_known = |port: Port| {
            let probes = lock(&self.port_probes);
            let is_open = probes.opened_at.get(&(id, port)).is_some_and(|at| began.since(*at) <= INTERVAL);
            is_open || probes.own.get(&(id, port)).is_some_and(|failures| *failures >= SETTLED_AFTER)
        };
        let ports = Port::ALL.into_iter().filter(|port| self.peers.may_dial(port.address(&peer)));
        let limit = self.probe_retry() * (SETTLED_AFTER + 1);
        while !ports.clone().all(is_known) && self.clock.monotonic().since(began) < limit {
            tokio::time::sleep(self.config.timers.heartbeat / 4).await;
        }
    }

    /// Records the results of member `from`.
    pub(crate) fn record_probe_report(&self, from: u64, reported: Option<pb::ProbeReport>) {
        let is_member = self.membership().get_node(&from).is_some();
        let Some(reported) = reported.filter(|_| is_member) else { return };
        let now = self.clock.monotonic();
        let mut probes = lock(&self.port_probes);
        let same_process = probes.received.get(&from).filter(|before| before.run == reported.run);
        let has_started = same_process.is_none();
        let first_at = same_process.map_or(now, |before| before.first_at);
        let has_new_doubts = same_process.is_none_or(|before| before.doubts < reported.doubts);
        let report = get_report(&reported);
        probes
            .received
            .insert(from, Received { report, run: reported.run, doubts: reported.doubts, first_at, at: now });
        if has_started {
            // Its ports were closed because it was not running.
            probes.own.retain(|(member, _), _| *member != from);
        }
        drop(probes);
        // A port that fails is probed until it is open again.
        if has_new_doubts || !reported.failing.is_empty() {
            // The count stays, or two managers would keep each other probing.
            self.doubts.send_modify(|_| {});
        }
    }

    /// Names the ports of running managers that this one cannot connect to.
    pub(crate) fn blocked_port_notices(&self) -> Vec<Notice> {
        let reachability = self.reachability();
        let now = self.clock.monotonic();
        let notice = |(id, peer): (u64, Peer)| {
            let ports = reachability.blocked_for(self.id, id);
            // A manager that has died stopped reporting before its ports counted as blocked.
            let is_running =
                now.since(lock(&self.port_probes).received.get(&id)?.at) < self.probe_retry() * 3;
            if ports.is_empty() || !is_running {
                return None;
            }
            let who =
                if ports.is_subset(&reachability.blocked(id)) { "other managers" } else { &self.peer.name };
            let ports = describe(&ports, &peer);
            let message =
                format!("it is running, but {who} cannot connect to its {ports}; check the firewalls");
            Some(Notice { manager: peer.name, topic: Topic::Availability, message, ago: None })
        };
        targets(self).into_iter().filter_map(notice).collect()
    }
}

impl Node {
    /// Signals that somebody needs the managers' ports, or has failed to reach one, so that they are probed.
    pub fn doubt_ports(&self) {
        self.core.doubt_ports();
    }

    /// Whether most of the other voters failed in their last attempt to connect to this manager's agent port.
    pub fn is_agent_port_failing(&self) -> bool {
        self.core.reachability().failing(self.core.id).contains(&Port::Agent)
    }
}

/// Runs until the node stops.
pub(crate) async fn run(core: Arc<Core>) -> Result<(), Infallible> {
    loop {
        let members = targets(&core);
        {
            let mut probes = lock(&core.port_probes);
            probes.own.retain(|(id, _), _| members.contains_key(id));
            probes.opened_at.retain(|(id, _), _| members.contains_key(id));
            probes.received.retain(|id, _| members.contains_key(id));
        }
        let watching = join_all(members.iter().map(|(id, peer)| watch_member(&core, *id, peer)));
        let changed = async {
            while targets(&core) == members {
                core.tick(INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = changed => {}
            _ = join(watching, std::future::pending::<()>()) => {}
        }
    }
}

/// The other members, each with the Raft address at which it was last found.
fn targets(core: &Core) -> BTreeMap<u64, Peer> {
    let metrics = core.metrics();
    let removed = core.removed.load(Ordering::Relaxed);
    let others = metrics.membership_config.nodes().filter(|(id, _)| **id != core.id && !removed);
    let located = others.map(|(id, peer)| {
        let addr = core.peers.address(*id).unwrap_or_else(|| peer.addr.clone());
        (*id, Peer { addr, ..peer.clone() })
    });
    located.collect()
}

/// Every port and the exchange have a loop of their own, so that one that hangs delays no other.
async fn watch_member(core: &Core, id: u64, peer: &Peer) {
    let ports = join_all(Port::ALL.map(|port| watch_port(core, (id, port), port.address(peer))));
    join(ports, exchange_reports(core, id)).await;
}

async fn exchange_reports(core: &Core, id: u64) {
    let mut doubts = core.doubts.subscribe();
    loop {
        let reported = request_report(core, id).await;
        let is_about_us =
            reported.iter().flat_map(|report| &report.failing).any(|port| port.member == core.id);
        core.record_probe_report(id, reported);
        tokio::time::sleep(if is_about_us { RETRY } else { INTERVAL }).await;
        next_doubt(&mut doubts).await;
    }
}

/// Returns at once if there was one since the last call.
pub(crate) async fn next_doubt(doubts: &mut watch::Receiver<u64>) {
    // The sender lives in the core, which the caller holds.
    let _ = doubts.changed().await;
}

async fn request_report(core: &Core, id: u64) -> Option<pb::ProbeReport> {
    let membership = core.metrics().membership_config;
    let peer = membership.get_node(&id)?;
    let mut client = core.peers.member(id, &peer.addr).ok()?;
    let call = client.exchange_probes(pb::ExchangeProbesRequest { report: Some(core.probe_report()) });
    tokio::time::timeout(core.read_timeout(), call).await.ok()?.ok()?.into_inner().report
}

async fn watch_port(core: &Core, target: (u64, Port), address: &str) {
    let mut probes = FuturesUnordered::new();
    let mut addresses = Vec::new();
    let mut doubts = core.doubts.subscribe();
    let mut resolve_at = core.clock.monotonic();
    while core.peers.may_dial(address) {
        if core.clock.monotonic() >= resolve_at {
            addresses = resolve(address).await;
            resolve_at = core.clock.monotonic().saturating_add(RESOLVE_INTERVAL);
        }
        probes.extend(addresses.iter().cloned().map(probe));
        // A name that does not resolve says nothing about the port.
        if addresses.is_empty()
            || tokio::time::timeout(core.probe_retry(), success(&mut probes)).await.is_ok()
        {
            probes.clear();
            lock(&core.port_probes).opened_at.insert(target, core.clock.monotonic());
            let has_opened = lock(&core.port_probes).own.remove(&target).is_some();
            if has_opened {
                core.doubt_ports();
            }
            tokio::time::sleep(INTERVAL).await;
            next_doubt(&mut doubts).await;
        } else {
            // The host may have another address by now.
            resolve_at = core.clock.monotonic();
            let mut results = lock(&core.port_probes);
            let failures = results.own.entry(target).or_default();
            *failures = failures.saturating_add(1);
            drop(results);
            core.doubt_ports();
        }
    }
    lock(&core.port_probes).own.remove(&target);
}

async fn probe(address: String) -> bool {
    matches!(tokio::time::timeout(PROBE_TIMEOUT, quorate_pki::knock(&address)).await, Ok(Ok(())))
}

/// Completes only when one of the probes connects.
async fn success(probes: &mut FuturesUnordered<impl Future<Output = bool>>) {
    while let Some(connected) = probes.next().await {
        if connected {
            return;
        }
    }
    std::future::pending().await
}

/// Runs outside a probe's timeout, because a slow name server says nothing about the port.
async fn resolve(address: &str) -> Vec<String> {
    if cfg!(quorate_sim) {
        return vec![address.to_owned()];
    }
    let found = quorate_pki::resolve(address).await;
    found.into_iter().flatten().map(|address| address.to_string()).collect()
}
