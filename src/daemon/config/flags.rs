//! The flags that override daemon configuration.

use clap::Args;

/// Logging flags shared by the daemons.
#[derive(Clone, Debug, Default, Args)]
pub struct LogArgs {
    /// Log level or target=level pairs, such as info,quorate_raft=debug [default: info,openraft=off,h2=error]
    #[arg(long = "log-level", value_name = "FILTER")]
    pub level: Option<String>,
    /// Log format: text, json or auto [default: auto]
    #[arg(long = "log-format", value_name = "FORMAT")]
    pub format: Option<String>,
}

/// The flags that override a manager's configuration.
#[derive(Clone, Debug, Default, Args)]
pub struct ManagerRunArgs {
    /// TOML configuration file; repeatable, later files take precedence [default: /etc/quorate/manager.toml, if
    /// present]
    #[arg(short, long, value_name = "FILE")]
    pub config: Vec<String>,
    /// Unique name of this manager
    #[arg(long)]
    pub name: Option<String>,
    /// Directory for this manager's Raft log and snapshots
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Listen address for clients [default: 127.0.0.1:7420]
    #[arg(long, value_name = "IP:PORT")]
    pub api_listen: Option<String>,
    /// Listen address for agents [default: 127.0.0.1:7421]
    #[arg(long, value_name = "IP:PORT")]
    pub agents_listen: Option<String>,
    /// Listen address for other managers [default: 127.0.0.1:7422]
    #[arg(long, value_name = "IP:PORT")]
    pub raft_listen: Option<String>,
    /// Listen address for health checks and metrics [default: 127.0.0.1:7480]
    #[arg(long, value_name = "IP:PORT")]
    pub admin_listen: Option<String>,
    /// Initial members of a new cluster and their Raft addresses, including this manager [default: only this
    /// manager]
    #[arg(long, value_name = "NAME=HOST:PORT,…")]
    pub managers: Option<String>,
    /// Raft addresses of an existing cluster to join; then admit this manager with quorate cluster add
    #[arg(long, value_name = "HOST:PORT,…")]
    pub join: Option<String>,
    /// Directory with the key and certificates for --security mtls [default: tls in the data directory]
    #[arg(long, value_name = "DIR")]
    pub tls_dir: Option<String>,
    /// Logging flags.
    #[command(flatten)]
    pub log: LogArgs,
}

/// The flags that override an agent's configuration.
#[derive(Clone, Debug, Default, Args)]
pub struct AgentRunArgs {
    /// TOML configuration file; repeatable, later files take precedence [default: /etc/quorate/agent.toml, if
    /// present]
    #[arg(short, long, value_name = "FILE")]
    pub config: Vec<String>,
    /// Name of this node, unique in the cluster
    #[arg(long)]
    pub name: Option<String>,
    /// Directory for this agent's state
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Addresses on which managers listen for agents; other managers are discovered [default: 127.0.0.1:7421]
    #[arg(long, value_name = "HOST:PORT,…")]
    pub managers: Option<String>,
    /// Node label; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<String>,
    /// Runtimes to enable: docker, process, fake [default: docker,process]
    #[arg(long = "runtime", value_name = "NAME,…")]
    pub runtimes: Option<String>,
    /// Directory with the key and certificates for --security mtls [default: tls in the data directory]
    #[arg(long, value_name = "DIR")]
    pub tls_dir: Option<String>,
    /// Logging flags.
    #[command(flatten)]
    pub log: LogArgs,
}
