//! Agent configuration.

mod network;
pub(crate) mod settings;
mod sources;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_model::{InvalidList, Name, NodeFacts, Resources, RuntimeKind};
use quorate_pki::{EndpointError, Profile, Security};
pub use quorate_runtime::config::{DockerConfig, LogLimits, OUTAGE_GRACE, ProcessConfig, ShimCommand};
use quorate_runtime::fake::FakeStore;
use thiserror::Error;

pub use self::network::NetworkConfig;
pub use self::sources::{Proxy, SourcesConfig};

/// The hard limit on tasks per agent, which bounds its memory. Further tasks are rejected.
pub const MAX_TASKS: usize = 10_000;
/// The default limit on tasks scheduled to a node. It protects nodes from a mistyped replica count in a job
/// without reservations.
pub const DEFAULT_MAX_TASKS: u32 = 1_000;

/// Where an agent persists its state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Storage {
    /// In this directory, which is created if missing and locked.
    Directory(PathBuf),
    /// In memory only, for load tests. Excludes the process runtime.
    Memory,
}

/// The runtimes that the agent offers.
#[derive(Debug, Clone, Default)]
pub struct RuntimeConfig {
    /// Docker, offered while the engine is reachable.
    pub docker: Option<DockerConfig>,
    /// Processes.
    pub process: Option<ProcessConfig>,
    /// Simulated containers in this store.
    pub fake: Option<FakeStore>,
    /// The devices that they can hand to tasks.
    pub devices: Vec<quorate_model::device::Device>,
}

impl RuntimeConfig {
    /// The enabled runtimes.
    #[must_use]
    pub fn wanted(&self) -> Vec<RuntimeKind> {
        let wanted = [
            (RuntimeKind::Docker, self.docker.is_some()),
            (RuntimeKind::Process, self.process.is_some()),
            (RuntimeKind::Fake, self.fake.is_some()),
        ];
        wanted.into_iter().filter(|(_, wanted)| *wanted).map(|(kind, _)| kind).collect()
    }
}

/// The configuration of an agent.
#[derive(Debug, Clone)]
pub struct AgentConfig {
    /// The node's name, unique in the cluster.
    pub node: Name,
    /// Where it keeps its ledger.
    pub storage: Storage,
    /// The operator's labels.
    pub labels: BTreeMap<String, String>,
    /// Agent addresses of managers, as `HOST:PORT`. One reachable manager is enough to discover the rest.
    pub managers: Vec<String>,
    /// Transport security.
    pub security: Security,
    /// Resources that are not available to tasks.
    pub reserved: Resources,
    /// Overrides the detected capacity.
    pub capacity: Option<Resources>,
    /// Maximum number of live tasks on the node. 0 is unlimited.
    pub max_tasks: u32,
    /// The runtimes it offers.
    pub runtimes: RuntimeConfig,
    /// How long an orphaned container is kept.
    pub orphan_grace: Duration,
    /// Minimum and maximum session age before standby streams are opened to the other managers.
    pub standby_after: [Duration; 2],
    /// Disk and memory pressure thresholds. `None` disables the checks.
    pub pressure: Option<Pressure>,
    /// A directory on tmpfs for the secrets of tasks. `None` selects the default.
    pub secrets_dir: Option<PathBuf>,
    /// Whether secrets and the gateway's certificates are kept on disk, for a reboot without managers.
    pub keep_secrets: bool,
    /// How it reaches the Git servers of sources.
    pub sources: SourcesConfig,
    /// Cluster networking.
    pub network: NetworkConfig,
}

/// How long an orphaned container is kept by default.
pub const ORPHAN_GRACE: Duration = Duration::from_secs(60);
/// The default delay before opening standby streams. It avoids tripling the connections while thousands of agents
/// reconnect at once.
pub const STANDBY_AFTER: [Duration; 2] = [Duration::from_secs(20), Duration::from_secs(180)];

/// Thresholds for disk and memory pressure. A node under pressure gets no new tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pressure {
    /// Disk pressure starts at this percentage used.
    pub disk_used_percent: u8,
    /// Disk pressure starts below this many free bytes.
    pub disk_free_bytes: u64,
    /// Memory pressure starts below this percentage available.
    pub memory_available_percent: u8,
}

impl Default for Pressure {
    /// 90 % used or less than 2 GiB free; less than 5 % of memory available.
    fn default() -> Self {
        Self { disk_used_percent: 90, disk_free_bytes: 2 << 30, memory_available_percent: 5 }
    }
}

/// An invalid configuration.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// No manager address is configured.
    #[error("no manager is configured: set at least one agent address, such as 127.0.0.1:7421")]
    NoManager,
    /// A manager address is invalid.
    #[error(transparent)]
    Manager(#[from] EndpointError),
    /// No runtime is enabled.
    #[error("no runtime is enabled: choose at least one of docker, process")]
    NoRuntime,
    /// The node's labels or other facts are invalid.
    #[error("{0}")]
    Facts(InvalidList),
    /// Nothing would be left for tasks.
    #[error("reserved ({reserved}) exceeds the machine's capacity ({capacity}): reserve less")]
    Reserved {
        /// As configured.
        reserved: Resources,
        /// The node's capacity.
        capacity: Resources,
    },
    /// The process runtime is enabled without a data directory.
    #[error("the process runtime needs a data directory: configure one")]
    ProcessWithoutDataDir,
    /// A log limit is zero.
    #[error("logs.max_files and logs.max_size must be at least 1")]
    LogLimits,
}

impl AgentConfig {
    /// Validates the configuration against the machine's `facts`, without opening anything.
    ///
    /// # Errors
    /// The first problem found.
    pub fn validate(&self, facts: &NodeFacts) -> Result<(), ConfigError> {
        if self.managers.is_empty() {
            return Err(ConfigError::NoManager);
        }
        for manager in &self.managers {
            self.security.dialer(Profile::Agent, manager)?;
        }
        if self.runtimes.wanted().is_empty() {
            return Err(ConfigError::NoRuntime);
        }
        facts.validate().map_err(ConfigError::Facts)?;
        if !self.reserved.fits(facts.capacity) {
            return Err(ConfigError::Reserved { reserved: self.reserved, capacity: facts.capacity });
        }
        if self.runtimes.process.is_some() && self.storage == Storage::Memory {
            return Err(ConfigError::ProcessWithoutDataDir);
        }
        let process = self.runtimes.process.as_ref().map(|process| process.logs);
        let docker = self.runtimes.docker.as_ref().map(|docker| docker.logs);
        if process.into_iter().chain(docker).any(|logs| logs.files == 0 || logs.file_bytes == 0) {
            return Err(ConfigError::LogLimits);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> AgentConfig {
        AgentConfig {
            node: Name::parse("node", "n1").unwrap(),
            storage: Storage::Memory,
            labels: BTreeMap::new(),
            managers: vec!["127.0.0.1:7421".to_owned()],
            security: Security::default(),
            reserved: Resources::default(),
            capacity: None,
            max_tasks: DEFAULT_MAX_TASKS,
            runtimes: RuntimeConfig { fake: Some(FakeStore::new()), ..RuntimeConfig::default() },
            orphan_grace: ORPHAN_GRACE,
            standby_after: STANDBY_AFTER,
            pressure: None,
            secrets_dir: None,
            keep_secrets: false,
            sources: SourcesConfig::default(),
            network: Default::default(),
        }
    }

    fn facts(config: &AgentConfig) -> NodeFacts {
        let capacity = Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 };
        NodeFacts { labels: config.labels.clone(), capacity, ..NodeFacts::default() }
    }

    fn refusal(change: impl FnOnce(&mut AgentConfig)) -> String {
        let mut config = config();
        change(&mut config);
        config.validate(&facts(&config)).unwrap_err().to_string()
    }

    #[test]
    fn invalid_configurations_are_refused_with_a_hint() {
        let good = config();
        assert_eq!(good.validate(&facts(&good)), Ok(()));
        assert!(refusal(|c| c.managers.clear()).contains("set at least one agent address"));
        assert!(refusal(|c| c.managers = vec!["nowhere".to_owned()]).contains("\"nowhere\" is invalid"));
        assert!(refusal(|c| c.managers = vec!["192.0.2.1:7421".to_owned()]).contains("plain text"));
        assert!(
            refusal(|c| c.runtimes = RuntimeConfig::default()).contains("at least one of docker, process")
        );
        assert!(
            refusal(|c| drop(c.labels.insert("a b".to_owned(), String::new())))
                .contains("invalid label key \"a b\"")
        );
        let max = Resources { cpu_millis: 2_000, memory_bytes: 0 };
        assert!(refusal(|c| c.reserved = max).contains("reserve less"));
        let shim = ShimCommand { program: "quorate".into(), args: Vec::new() };
        let process = |logs| Some(ProcessConfig { shim: shim.clone(), logs });
        let message = refusal(|c| c.runtimes.process = process(LogLimits::default()));
        assert!(message.contains("needs a data directory"));
        let message = refusal(|c| {
            c.storage = Storage::Directory("/nowhere".into());
            c.runtimes.process = process(LogLimits { file_bytes: 1, files: 0 });
        });
        assert!(message.contains("at least 1"));
    }
}
