//! `manager run`

use clap::Subcommand;
use quorate_base::Clock;
use quorate_manager::Manager;
use quorate_pki::Security;

use crate::config;
use crate::config::flags::ManagerRunArgs;
use crate::daemon::{Signals, group, init_logging, runtime, traced};
use crate::failure::Failure;

const RUN_EXAMPLES: &str = "\
Examples:
  # Run a single-manager cluster
  quorate manager run --name m1 --data-dir ./m1
  # Read the settings from a file (see docs/configuration.md)
  quorate manager run -c manager.toml";

#[derive(Debug, Subcommand)]
pub(crate) enum ManagerCommand {
    /// Run a manager until SIGTERM or SIGINT
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<ManagerRunArgs>),
}

/// Runs a manager until a signal or a fatal error.
pub(crate) fn run(args: &ManagerRunArgs, security: Option<Security>) -> Result<(), Failure> {
    let mut loaded = config::manager::load(args, config::environment(), security)?;
    loaded.config.log = Some(init_logging(loaded.log, &loaded.config.security)?);
    let name = loaded.config.name.clone();
    runtime()?.block_on(traced("quorate-manager", name.as_str(), serve(loaded.config)))
}

async fn serve(config: quorate_manager::ManagerConfig) -> Result<(), Failure> {
    let mut signals = Signals::new()?;
    let name = config.name.clone();
    let started = Manager::start(config, Clock::system(), group("manager")).await;
    let manager =
        started.map_err(|error| Failure::new(1, format!("manager {name} failed to start: {error}")))?;
    tokio::select! {
        signal = signals.next() => {
            tracing::info!(signal, "shutting down");
            let stop = async {
                // Ctrl-C implies interactive use, with no load balancer to drain.
                if signal == "SIGTERM" {
                    manager.drain().await;
                }
                manager.shutdown().await
            };
            if let Some(report) = signals.unless_interrupted(stop).await && !report.is_clean() {
                tracing::warn!(aborted = ?report.aborted, stuck = ?report.stuck, "shutdown timed out");
            }
            Ok(())
        }
        reason = manager.failed() => {
            tracing::error!(reason, "the manager failed");
            Err(Failure::new(1, format!("manager {name} stopped: {reason}")))
        }
    }
}
