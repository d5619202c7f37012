//! `agent fleet`: simulated agents for load testing.

use clap::{Args, ValueEnum};
use quorate_agent::fleet::FleetConfig;
use quorate_daemon::config::flags::LogArgs;
use quorate_model::{Invalid, Resources, quantity};
use quorate_pki::{Mode, Security};
use quorate_telemetry::logging::{Format, Identity, LogConfig};
use quorate_wire::agent::MapScope;

use crate::cli::exit;
use crate::cli::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  # Simulate 100 nodes
  quorate agent fleet --count 100";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct FleetArgs {
    /// Number of agents
    #[arg(long, default_value_t = 10)]
    pub(crate) count: u32,
    /// Prefix of the node names
    #[arg(long, default_value = "sim-")]
    pub(crate) prefix: String,
    /// Addresses on which managers listen for agents
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', default_value = "127.0.0.1:7421")]
    pub(crate) managers: Vec<String>,
    /// CPU capacity of each node
    #[arg(long, default_value = "16")]
    pub(crate) cpu: String,
    /// Memory capacity of each node
    #[arg(long, default_value = "64GiB")]
    pub(crate) memory: String,
    /// Part of the network map that each agent receives
    #[arg(long, value_name = "PART", default_value = "none")]
    pub(crate) network_map: MapPart,
    #[command(flatten)]
    pub(crate) log: LogArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum MapPart {
    /// Take no part in networking
    None,
    /// The node's own tasks and their services
    Own,
    /// Also all nodes and all tasks in the same networks, like a real node
    Used,
}

/// Runs the agents until a signal. Their tasks are simulated and end with them.
pub(crate) fn run(args: &FleetArgs, mode: Option<Mode>) -> Result<(), Failure> {
    let filter = args.log.level.clone().unwrap_or_else(|| "warn".to_owned());
    let format = match &args.log.format {
        Some(text) => {
            text.parse::<Format>().map_err(|error| Failure::new(exit::INVALID, error.to_string()))?
        }
        None => Format::Auto,
    };
    let security = quorate_daemon_shared::plaintext(mode.unwrap_or_default()).ok_or_else(|| {
        Failure::new(exit::USAGE, "simulated agents have no certificates: use a plaintext cluster")
    })?;
    let config = config(args, security)?;
    let log = LogConfig { filter, format, identity: Identity::Anonymous };
    Ok(quorate_daemon::run_fleet(&config, log)?)
}

fn config(args: &FleetArgs, security: Security) -> Result<FleetConfig, Failure> {
    let invalid = |error: Invalid| Failure::new(exit::INVALID, error.to_string());
    Ok(FleetConfig {
        count: args.count,
        prefix: args.prefix.clone(),
        managers: args.managers.clone(),
        security,
        capacity: Resources {
            cpu_millis: quantity::parse_cpu("--cpu", &args.cpu).map_err(invalid)?,
            memory_bytes: quantity::parse_memory("--memory", &args.memory).map_err(invalid)?,
        },
        labels: [("fleet".to_owned(), args.prefix.trim_end_matches('-').to_owned())].into(),
        network_map: match args.network_map {
            MapPart::None => None,
            MapPart::Own => Some(MapScope::Own),
            MapPart::Used => Some(MapScope::Used),
        },
    })
}
