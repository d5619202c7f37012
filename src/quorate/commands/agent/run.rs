//! `agent run`

use quorate_pki::Mode;

use crate::config;
use crate::config::flags::AgentRunArgs;
use crate::daemon::services::Services;
use crate::daemon::{Signals, init_logging, runtime, shim_command, traced};
use crate::failure::Failure;

pub(super) const EXAMPLES: &str = "\
Examples:
  # Connect to a manager on this machine
  quorate agent run --name n1 --data-dir ./n1 --label zone=a
  # Read the settings from a file (see docs/reference/configuration.md)
  quorate agent run -c agent.toml";

/// Runs an agent until a signal or a fatal error. Its tasks outlive it.
pub(crate) fn run(args: &AgentRunArgs, mode: Option<Mode>) -> Result<(), Failure> {
    let config::agent::Loaded { mut config, log, tls, admin } =
        config::agent::load(args, config::environment(), mode, shim_command()?)?;
    let name = config.node.clone();
    config.security = tls.open(&name)?;
    let log = init_logging(log, &config.security)?;
    let serve = async {
        let signals = Signals::new()?;
        let mut services = Services::new(name.clone(), config.security.clone(), config.managers.clone());
        services.start_agent(config, admin, log).await?;
        services.serve(signals).await
    };
    runtime()?.block_on(traced("quorate-agent", name.as_str(), Box::pin(serve)))
}
