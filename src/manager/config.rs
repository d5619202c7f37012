//! Manager configuration.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use quorate_model::{Name, Settings};
use quorate_pki::{LocalRoute, Security};
use quorate_raft::RaftConfig;
use quorate_telemetry::logging::LogHandle;

/// A server's listen and advertise addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// The address to bind. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The `host:port` that others connect to. Defaults to the bound address.
    pub advertise: Option<String>,
}

impl Address {
    /// Listens on and advertises the same address.
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        Self { listen, advertise: None }
    }

    /// The address to advertise, given the one that was actually bound.
    #[must_use]
    pub fn advertised(&self, bound: SocketAddr) -> String {
        self.advertise.clone().unwrap_or_else(|| bound.to_string())
    }

    /// How this machine reaches the listener, if it advertises another address than the bound one.
    #[must_use]
    pub fn local_route(&self, bound: SocketAddr) -> Option<LocalRoute> {
        Some(LocalRoute::new(self.advertise.as_ref()?, bound))
    }
}

/// Default drain delay before a graceful shutdown.
pub const DRAIN: Duration = Duration::from_secs(5);

/// Default interval between full assignment syncs.
pub const RESYNC: Duration = Duration::from_secs(300);

/// Default interval between state consistency checks.
pub const COMPARE: Duration = Duration::from_secs(600);

/// Resource limits for watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchLimits {
    /// Watches that may be open at once.
    pub open: usize,
    /// Maximum number of retained revisions with changes.
    pub revisions: usize,
    /// Approximate maximum size of the retained changes.
    pub bytes: usize,
    /// How long a client may leave pending messages unread.
    pub stall_timeout: Duration,
    /// Time limit for reading the initial snapshot, which pins an old view in memory.
    pub snapshot: Duration,
    /// Maximum interval between bookmarks.
    pub bookmark: Duration,
}

impl WatchLimits {
    /// The production limits.
    pub const DEFAULT: Self = Self {
        open: 10_000,
        revisions: 100_000,
        bytes: 64 << 20,
        stall_timeout: Duration::from_secs(10),
        snapshot: Duration::from_secs(120),
        bookmark: Duration::from_secs(5),
    };
}

/// A manager's configuration.
#[derive(Debug, Clone)]
pub struct ManagerConfig {
    /// Its name, unique among the managers.
    pub name: Name,
    /// Its failure zone, unless a node of the same name has a `zone` label.
    pub zone: Option<String>,
    /// The directory for the log, vote and snapshots.
    pub data_dir: PathBuf,
    /// The space that the store sets aside there, for when other programs fill the disk.
    pub disk_reserve: u64,
    /// For clients.
    pub api: Address,
    /// How long to keep serving after readiness turns false, so that load balancers can react.
    pub drain: Duration,
    /// For agents.
    pub agents: Address,
    /// For the other managers.
    pub raft: Address,
    /// Plain HTTP for health checks and metrics.
    pub admin: Address,
    /// Names and peer addresses of the managers that bootstrap a new cluster, including this one.
    pub managers: BTreeMap<Name, String>,
    /// Peer addresses of an existing cluster to join instead of bootstrapping.
    pub join: Vec<String>,
    /// Consensus timers and sizes.
    pub consensus: RaftConfig,
    /// The transport security mode.
    pub security: Security,
    /// Settings that a new cluster starts with; an existing one keeps its own.
    pub settings: Settings,
    /// While this manager leads, how long past their leases it waits when most nodes are silent. A third of the nodes
    /// gets a third of it. `None` is 90 s, or three leases if that is longer.
    pub suspect_for: Option<Duration>,
    /// Maximum interval between full assignment syncs within an agent session.
    pub resync: Duration,
    /// How often the managers compare their states, while this one leads.
    pub compare: Duration,
    /// Resource limits for watches.
    pub watches: WatchLimits,
    /// Scheduled backups, if enabled.
    pub backup: Option<crate::backups::Schedule>,
    /// Version of this binary.
    pub version: String,
    /// Exposes the log filter and recent lines on the admin port, if set.
    pub log: Option<LogHandle>,
}

impl ManagerConfig {
    /// A configuration for in-process use, with free loopback ports and no drain delay. Fill in `managers` once the
    /// ports are known.
    #[must_use]
    pub fn on_loopback(name: Name, data_dir: PathBuf) -> Self {
        let any = || Address::at(SocketAddr::from(([127, 0, 0, 1], 0)));
        Self {
            name,
            zone: None,
            data_dir,
            disk_reserve: 0,
            api: any(),
            drain: Duration::ZERO,
            agents: any(),
            raft: any(),
            admin: any(),
            managers: BTreeMap::new(),
            join: Vec::new(),
            consensus: RaftConfig::default(),
            security: Security::PlaintextLoopback,
            settings: Settings::default(),
            suspect_for: None,
            resync: RESYNC,
            compare: COMPARE,
            watches: WatchLimits::DEFAULT,
            backup: None,
            version: "test".to_owned(),
            log: None,
        }
    }
}
