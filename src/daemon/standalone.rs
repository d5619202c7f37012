//! Runs a manager or agents by themselves, without a node's directory.

use std::path::{Path, PathBuf};

use quorate_agent::AgentConfig;
use quorate_agent::config::Storage;
use quorate_agent::fleet::{FakeFleet, FleetConfig};
use quorate_base::Clock;
use quorate_pki::Mode;
use quorate_telemetry::logging::LogConfig;

use crate::config;
use crate::config::flags::{AgentRunArgs, ManagerRunArgs};
use crate::error::Error;
use crate::process::{Signals, group, init_logging, runtime, shim_command, traced};
use crate::services::Services;

/// Runs a manager until a signal or a fatal error.
pub fn run_manager(args: &ManagerRunArgs, mode: Option<Mode>) -> Result<(), Error> {
    let config::manager::Loaded { mut config, log, tls, .. } =
        config::manager::load(args, config::environment(), mode)?;
    let name = config.name.clone();
    config.security = tls.open(&name)?;
    config.log = Some(init_logging(log, &config.security)?);
    let serve = async {
        let signals = Signals::new()?;
        let own = config.agents.advertised(config.agents.listen);
        let mut services = Services::new(name.clone(), config.security.clone(), vec![own]);
        services.start_manager(config.clone()).await?;
        services.serve(signals, Some(config)).await
    };
    runtime()?.block_on(traced("quorate-manager", name.as_str(), Box::pin(serve)))
}

/// Runs an agent until a signal or a fatal error. Its tasks outlive it.
pub fn run_agent(args: &AgentRunArgs, mode: Option<Mode>) -> Result<(), Error> {
    let config::agent::Loaded { mut config, log, tls, admin } =
        config::agent::load(args, config::environment(), mode, shim_command()?)?;
    let name = config.node.clone();
    config.security = tls.open(&name)?;
    let log = init_logging(log, &config.security)?;
    let serve = async {
        let signals = Signals::new()?;
        let mut services = Services::new(name.clone(), config.security.clone(), config.managers.clone());
        services.start_agent(config, admin, log).await?;
        services.serve(signals, None).await
    };
    runtime()?.block_on(traced("quorate-agent", name.as_str(), Box::pin(serve)))
}

/// The settings and the data directory of the agent that the machine's configuration file describes, if it has one.
pub fn configured_agent() -> Result<Option<(AgentConfig, PathBuf)>, Error> {
    if !Path::new(config::agent::DEFAULT_FILE).exists() {
        return Ok(None);
    }
    let config =
        config::agent::load(&AgentRunArgs::default(), config::environment(), None, shim_command()?)?.config;
    let Storage::Directory(data_dir) = config.storage.clone() else { return Ok(None) };
    Ok(Some((config, data_dir)))
}

/// Runs simulated agents until a signal. Their tasks end with them.
pub fn run_fleet(config: &FleetConfig, log: LogConfig) -> Result<(), Error> {
    init_logging(log, &config.security)?;
    runtime()?.block_on(serve_fleet(config))
}

async fn serve_fleet(config: &FleetConfig) -> Result<(), Error> {
    let mut signals = Signals::new()?;
    let tasks = group("fleet");
    let started = FakeFleet::start(config, &Clock::system(), &tasks).await;
    let fleet = started.map_err(|error| Error::failed(error.to_string()))?;
    tokio::select! {
        signal = signals.next() => tracing::info!(signal, "shutting down"),
        error = tasks.failed() => return Err(Error::failed(format!("the fleet stopped: {error}"))),
    }
    signals.unless_interrupted(fleet.shutdown()).await;
    Ok(())
}
