//! The HTTP gateway: routes requests by host and path to ready tasks.
//!
//! It knows nothing of the control plane. Its owner supplies routes and certificates, and it serves the latest ones.

mod access_log;
mod backend_tls;
mod balancer;
mod body;
mod certificates;
mod client;
mod compress;
mod config;
mod connect_time;
mod drain;
mod evidence;
mod exchange;
mod forward;
mod joining;
mod matcher;
mod metrics;
mod passwords;
mod path;
mod pool;
mod probe;
mod proxy;
mod proxy_protocol;
mod raw_target;
mod refusal;
mod rewrite;
mod rules;
mod seldom;
mod server;
mod shares;
mod socket;
mod stall;
mod sticky;
mod table;
mod tasks;
#[cfg(test)]
mod tests;
mod traffic;
mod workers;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, Weak},
    time::Duration,
};

use quorate_base::{Clock, Mono, TaskGroup, sync::lock};
use quorate_proto::agent::GatewayTls;
use socket2::{SockRef, Socket};
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{
    access_log::AccessLog, certificates::Certificates, passwords::Passwords, pool::Pool, table::Table,
    tasks::Tasks, workers::Workers,
};
pub use self::{
    config::{Backend, Config, Limits, Namespace, Route, Transport},
    drain::Drained,
    metrics::RouteMetrics,
    shares::{Share, Shares},
    traffic::Traffic,
};

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The responses that are compressed at once. Each takes about 300 KiB.
const MAX_COMPRESSORS: usize = 512;
/// The cluster keeps no more warnings of a node.
const MAX_TLS_WARNINGS: usize = 8;

/// Returns a non-blocking socket that already listens on an address, if the owner has one.
pub type Inherited = Box<dyn Fn(SocketAddr) -> Option<std::net::TcpListener> + Send + Sync>;

/// A running gateway. Clones share it.
#[derive(Debug, Clone)]
pub struct Gateway(Arc<Shared>);

struct Shared {
    config: Config,
    inherited: Inherited,
    tasks: Tasks,
    /// Started with the first listener, so that a cluster without routes has no idle threads.
    workers: OnceLock<Workers>,
    table: RwLock<Table>,
    certificates: Arc<Certificates>,
    passwords: Passwords,
    access_log: Option<Arc<AccessLog>>,
    connections: Arc<Semaphore>,
    connections_by_address: Shares<IpAddr>,
    requests_by_address: Shares<IpAddr>,
    requests_by_namespace: Shares<Namespace>,
    backend_connections: Shares<Namespace>,
    rate_limited_clients: Shares<Namespace>,
    compressors: Shares<Namespace>,
    /// HTTP and HTTPS. Dropping one closes it.
    listeners: Mutex<[Option<DropGuard>; 2]>,
    sockets: Mutex<BTreeMap<SocketAddr, Weak<tokio::net::TcpListener>>>,
    closed: CancellationToken,
    problems: Mutex<BTreeMap<SocketAddr, String>>,
    /// As of the last sweep.
    traffic: Mutex<Traffic>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("config", &self.config).finish_non_exhaustive()
    }
}

impl Shared {
    fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    async fn sweep(self: Arc<Self>) {
        while self.closed.run_until_cancelled(tokio::time::sleep(SWEEP_INTERVAL)).await.is_some() {
            let pools = self.table().pools();
            let now = Clock::system().monotonic();
            let is_scarce = self.backend_connections.is_scarce();
            pools.iter().for_each(|pool| pool.sweep(now, is_scarce));
            self.judge_backends(&pools, now);
            let rules = self.table().rules();
            rules.iter().for_each(|rules| rules.sweep(now));
        }
    }

    /// Reads the routes only while a backend is in doubt.
    fn judge_backends(self: &Arc<Self>, pools: &[Arc<Pool>], now: Mono) {
        pools.iter().for_each(|pool| pool.evidence.sweep(now));
        if pools.iter().all(|pool| pool.evidence.is_clear()) {
            *lock(&self.traffic) = Traffic::default();
            return;
        }
        let table = self.table();
        for entry in table.entries() {
            for pool in entry.backends.pools().iter().filter(|pool| pool.evidence.claim_probe(now)) {
                self.tasks.spawn(probe::run(Arc::clone(self), Arc::clone(pool), &entry.route));
            }
        }
        *lock(&self.traffic) = Traffic::of(&table, now);
    }
}

impl Gateway {
    /// Starts a gateway without routes, which ends with `group`. It must be used within a Tokio runtime.
    pub fn start(config: Config, inherited: Inherited, group: &TaskGroup) -> Self {
        let tasks = Tasks(group.clone());
        let shared = Arc::new(Shared {
            connections: Arc::new(Semaphore::new(config.limits.connections as usize)),
            connections_by_address: Shares::up_to_half(config.limits.connections as usize),
            requests_by_address: Shares::up_to_half(config.limits.requests),
            requests_by_namespace: Shares::up_to_three_quarters(config.limits.requests),
            backend_connections: Shares::up_to_three_quarters(config.limits.requests),
            rate_limited_clients: Shares::up_to_half(config.limits.rate_limited_clients),
            compressors: Shares::up_to_three_quarters(MAX_COMPRESSORS),
            access_log: config.access_log.clone().map(|path| AccessLog::start(path, &tasks)),
            passwords: Passwords::new(),
            config,
            inherited,
            tasks,
            workers: OnceLock::new(),
            table: RwLock::default(),
            certificates: Arc::default(),
            listeners: Mutex::default(),
            sockets: Mutex::default(),
            closed: CancellationToken::new(),
            problems: Mutex::default(),
            traffic: Mutex::default(),
        });
        shared.tasks.spawn(shared.clone().sweep());
        Self(shared)
    }

    /// Replaces the routes, and opens or closes the listeners. Requests to withdrawn backends continue if their node is
    /// in `live_nodes`, and are otherwise retried or ended at once.
    pub fn set_routes(&self, routes: Vec<Route>, live_nodes: &BTreeSet<u64>) -> Drained {
        let hosts = self.0.table().replacement(routes);
        self.update_routes(hosts, |node| live_nodes.contains(&node))
    }

    /// Like [`Self::set_routes`], but replaces only the routes of `hosts`.
    pub fn update_routes(
        &self,
        hosts: BTreeMap<String, Vec<Route>>,
        is_live: impl Fn(u64) -> bool,
    ) -> Drained {
        let shared = &self.0;
        let mut table = shared.table.write().unwrap_or_else(PoisonError::into_inner);
        let withdrawn = table.update(hosts, is_live);
        let http = shared.config.http.filter(|_| table.has_routes());
        let https = shared.config.https.filter(|_| table.has_tls());
        drop(table);
        for (listener, (address, tls)) in
            lock(&shared.listeners).iter_mut().zip([(http, false), (https, true)])
        {
            match address {
                Some(address) if listener.is_none() => {
                    let closed = shared.closed.child_token();
                    server::listen(shared, address, tls, closed.clone());
                    *listener = Some(closed.drop_guard());
                }
                Some(_) => {}
                None => *listener = None,
            }
        }
        Drained(withdrawn)
    }

    /// Marks the requests that some backends have now, for [`Drained::wait_for_marked`]. They keep getting new ones.
    pub fn mark_requests(&self, is_chosen: impl Fn(Backend) -> bool) -> Drained {
        let mut pools = self.0.table().pools();
        pools.retain(|pool| is_chosen(pool.backend));
        pools.iter().for_each(|pool| pool.mark_requests());
        Drained(pools)
    }

    /// Replaces the certificates, challenges and users. Open connections are unaffected.
    pub fn set_tls(&self, tls: &GatewayTls) {
        self.0.certificates.replace(tls);
        self.0.passwords.replace(&tls.users);
    }

    /// Why a listener is not open, or the access log is not written. The gateway keeps trying.
    pub fn problems(&self) -> Vec<String> {
        let of_log = self.0.access_log.as_ref().and_then(|log| log.problem());
        lock(&self.0.problems).values().cloned().chain(of_log).collect()
    }

    /// A warning for each of the first few routes with whose tasks TLS fails. It reads all routes.
    pub fn tls_warnings(&self) -> Vec<String> {
        let table = self.0.table();
        let warnings = table.entries().filter_map(|entry| {
            let cause = entry.backends.tls_failure()?;
            Some(entry.route.selector().tls_warning_prefix() + &cause)
        });
        warnings.take(MAX_TLS_WARNINGS).collect()
    }

    /// Which tasks have been failing visitors for some seconds.
    pub fn traffic(&self) -> Traffic {
        lock(&self.0.traffic).clone()
    }

    /// Copies of the listening sockets, so that a successor can take over without refusing a connection.
    pub fn sockets(&self) -> Vec<Socket> {
        let open: Vec<_> = lock(&self.0.sockets).values().filter_map(Weak::upgrade).collect();
        open.iter().filter_map(|listener| SockRef::from(&**listener).try_clone().ok()).collect()
    }

    /// The totals of the busiest routes.
    pub fn metrics(&self) -> Vec<RouteMetrics> {
        metrics::of_busiest(self.0.table().entries())
    }

    /// Closes the listeners, then waits for open requests and WebSockets. The caller bounds the wait.
    pub async fn shutdown(&self) {
        self.0.closed.cancel();
        let _all = self.0.connections.acquire_many(self.0.config.limits.connections).await;
        if let Some(log) = &self.0.access_log {
            log.flush().await;
        }
    }
}
