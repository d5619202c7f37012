//! Many simulated agents in one process, for load tests.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::{Clock, Lane, Rng, TaskGroup};
use quorate_model::{Invalid, Name, Resources, TaskState};
use quorate_pki::Security;
use quorate_runtime::fake::FakeStore;
use quorate_wire::agent::MapScope;
use thiserror::Error;

use crate::agent::{Agent, AgentStatus, StartError};
use crate::config::{AgentConfig, MAX_TASKS, NetworkConfig, ORPHAN_GRACE, RuntimeConfig, Storage};

/// Agents announce the addresses that follow this one, in the range that is reserved for benchmarks.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);

/// Sooner than a real agent's, so that a benchmark soon has the managers' steady state.
const STANDBY_AFTER: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(30)];

/// The configuration of a fleet.
#[derive(Debug, Clone)]
pub struct FleetConfig {
    /// How many agents.
    pub count: u32,
    /// Nodes are named with this prefix and a number, starting at 1.
    pub prefix: String,
    /// Agent addresses of managers.
    pub managers: Vec<String>,
    /// Transport security.
    pub security: Security,
    /// The capacity of each node.
    pub capacity: Resources,
    /// Labels of each node.
    pub labels: BTreeMap<String, String>,
    /// The part of the network map that each agent follows, if any.
    pub network_map: Option<MapScope>,
}

/// An error starting a fleet.
#[derive(Debug, Error)]
pub enum FleetError {
    /// The prefix does not form valid node names.
    #[error("fleet prefix: {0}")]
    Name(#[from] Invalid),
    /// The operating system refused a thread.
    #[error("cannot start the fleet's threads: {0}")]
    Threads(#[from] std::io::Error),
    /// An agent failed to start.
    #[error("cannot start fleet agent {node}: {source}")]
    Start {
        /// The agent's node.
        node: Name,
        /// The cause.
        source: StartError,
    },
}

/// Agents that keep real sessions and run simulated containers. They keep nothing on disk.
#[derive(Debug)]
pub struct FakeFleet {
    agents: Vec<(Agent, FakeStore)>,
    /// On the runtime of the simulated tasks, each heartbeat would wait for the tasks of all agents.
    _sessions: Lane,
}

impl FakeFleet {
    /// Starts all agents. They connect in the background.
    ///
    /// # Errors
    /// [`FleetError`]. Agents already started stop with `tasks`.
    pub async fn start(config: &FleetConfig, clock: &Clock, tasks: &TaskGroup) -> Result<Self, FleetError> {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        let sessions = Lane::start_ordinary("sessions", workers)?;
        let mut agents = Vec::new();
        for number in 1..=config.count {
            let node = Name::parse("prefix", &format!("{}{number}", config.prefix))?;
            let store = FakeStore::new();
            let group = tasks.child(node.as_str());
            let member = member(config, node.clone(), number, &store);
            let agent = Agent::start_with_session_on(
                sessions.handle(),
                member,
                clock.clone(),
                group,
                Rng::from_entropy(),
            )
            .await;
            let agent = agent.map_err(|source| FleetError::Start { node, source })?;
            agents.push((agent, store));
        }
        Ok(Self { agents, _sessions: sessions })
    }

    /// Waits until each agent has a session and its complete set.
    pub async fn wait_ready(&self) {
        join_all(self.agents.iter().map(|(agent, _)| agent.wait_ready())).await;
    }

    /// The status of each agent.
    #[must_use]
    pub fn statuses(&self) -> Vec<AgentStatus> {
        self.agents.iter().map(|(agent, _)| agent.status()).collect()
    }

    /// The number of running tasks on all agents.
    #[must_use]
    pub fn running(&self) -> usize {
        let running = |status: AgentStatus| {
            status.tasks.iter().filter(|(_, task)| task.state == TaskState::Running).count()
        };
        self.statuses().into_iter().map(running).sum()
    }

    /// The simulated machines, for fault injection.
    pub fn machines(&self) -> impl Iterator<Item = &FakeStore> {
        self.agents.iter().map(|(_, store)| store)
    }

    /// Stops all agents and their simulated tasks.
    pub async fn shutdown(self) {
        join_all(self.agents.into_iter().map(|(agent, _)| agent.shutdown())).await;
    }
}

fn member(config: &FleetConfig, node: Name, number: u32, store: &FakeStore) -> AgentConfig {
    let address = Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits().wrapping_add(number));
    AgentConfig {
        node,
        storage: Storage::Memory,
        labels: config.labels.clone(),
        managers: config.managers.clone(),
        security: config.security.clone(),
        reserved: Resources::default(),
        capacity: Some(config.capacity),
        // Simulated tasks are cheap.
        max_tasks: MAX_TASKS as u32,
        runtimes: RuntimeConfig { fake: Some(store.clone()), ..RuntimeConfig::default() },
        orphan_grace: ORPHAN_GRACE,
        standby_after: STANDBY_AFTER,
        pressure: None,
        secrets_dir: None,
        keep_secrets: false,
        sources: crate::config::SourcesConfig::default(),
        network: config
            .network_map
            .map(|scope| NetworkConfig::simulated(scope, address.into()))
            .unwrap_or_default(),
    }
}
