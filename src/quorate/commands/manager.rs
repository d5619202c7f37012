//! `manager run`

use clap::Subcommand;
use quorate_pki::Mode;

use crate::config;
use crate::config::flags::ManagerRunArgs;
use crate::daemon::services::Services;
use crate::daemon::{Signals, init_logging, runtime, traced};
use crate::failure::Failure;

const RUN_EXAMPLES: &str = "\
Examples:
  # Run a single-manager cluster
  quorate manager run --name m1 --data-dir ./m1
  # Read the settings from a file (see docs/reference/configuration.md)
  quorate manager run -c manager.toml";

#[derive(Debug, Subcommand)]
pub(crate) enum ManagerCommand {
    /// Run a manager until SIGTERM or SIGINT
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<ManagerRunArgs>),
}

/// Runs a manager until a signal or a fatal error.
pub(crate) fn run(args: &ManagerRunArgs, mode: Option<Mode>) -> Result<(), Failure> {
    let config::manager::Loaded { mut config, log, tls, .. } =
        config::manager::load(args, config::environment(), mode)?;
    let name = config.name.clone();
    config.security = tls.open(&name)?;
    config.log = Some(init_logging(log, &config.security)?);
    let serve = async {
        let signals = Signals::new()?;
        let own = config.agents.advertised(config.agents.listen);
        let mut services = Services::new(name.clone(), config.security.clone(), vec![own]);
        services.start_manager(config).await?;
        services.serve(signals).await
    };
    runtime()?.block_on(traced("quorate-manager", name.as_str(), Box::pin(serve)))
}
