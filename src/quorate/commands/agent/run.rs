//! `agent run`

use std::fmt::Display;
use std::net::SocketAddr;

use quorate_agent::{Agent, AgentConfig};
use quorate_base::Clock;
use quorate_pki::{Profile, Security};
use quorate_telemetry::logging::LogHandle;
use quorate_telemetry::metrics;

use crate::config;
use crate::config::flags::AgentRunArgs;
use crate::daemon::{Signals, group, init_logging, runtime, shim_command, traced};
use crate::failure::Failure;

pub(super) const EXAMPLES: &str = "\
Examples:
  # Connect to a manager on this machine
  quorate agent run --name n1 --data-dir ./n1 --label zone=a
  # Read the settings from a file (see docs/configuration.md)
  quorate agent run -c agent.toml";

/// Runs an agent until a signal or a fatal error. Its tasks outlive it.
pub(crate) fn run(args: &AgentRunArgs, security: Option<Security>) -> Result<(), Failure> {
    let shim = shim_command()?;
    let loaded = config::agent::load(args, config::environment(), security, shim)?;
    let log = init_logging(loaded.log, &loaded.config.security)?;
    let name = loaded.config.node.clone();
    runtime()?.block_on(traced("quorate-agent", name.as_str(), serve(loaded.config, loaded.admin, log)))
}

async fn serve(config: AgentConfig, admin: Option<SocketAddr>, log: LogHandle) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    let (name, tasks) = (config.node.clone(), group("agent"));
    let failed = |error: &dyn Display| Failure::new(1, format!("agent {name} failed to start: {error}"));
    // Bind first, so that a port conflict is reported before any task starts.
    let listener = match admin {
        Some(address) => {
            Some(config.security.listen(Profile::Admin, address).await.map_err(|error| failed(&error))?)
        }
        None => None,
    };
    let started = Agent::start(config, Clock::system(), tasks.clone()).await;
    let agent = started.map_err(|error| failed(&error))?;
    if let Some(listener) = listener {
        agent.serve_admin(listener, Some(log)).map_err(|error| failed(&error))?;
        metrics::record_build_info(env!("CARGO_PKG_VERSION"), option_env!("QUORATE_COMMIT"));
    }
    tokio::select! {
        signal = signals.next() => {
            tracing::info!(signal, "shutting down; tasks keep running");
            if let Some(report) = signals.unless_interrupted(agent.shutdown()).await && !report.is_clean() {
                tracing::warn!(aborted = ?report.aborted, stuck = ?report.stuck, "shutdown timed out");
            }
            Ok(())
        }
        failure = tasks.failed() => {
            tracing::error!(%failure, "the agent failed");
            Err(Failure::new(1, format!("agent {name} stopped: {failure}")))
        }
    }
}
