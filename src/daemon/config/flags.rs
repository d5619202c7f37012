//! The flags that override daemon configuration.

use clap::Args;

/// Logging flags shared by the daemons.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct LogArgs {
    /// Log level or target=level pairs, such as info,quorate_raft=debug [default: info,openraft=off,h2=error]
    #[arg(long = "log-level", value_name = "FILTER")]
    pub(crate) level: Option<String>,
    /// Log format: text, json or auto [default: auto]
    #[arg(long = "log-format", value_name = "FORMAT")]
    pub(crate) format: Option<String>,
}

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ManagerRunArgs {
    /// TOML configuration file; repeatable, later files take precedence [default: /etc/quorate/manager.toml, if
    /// present]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) config: Vec<String>,
    /// Unique name of this manager
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Directory for this manager's Raft log and snapshots
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<String>,
    /// Listen address for clients [default: 127.0.0.1:7420]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) api_listen: Option<String>,
    /// Listen address for agents [default: 127.0.0.1:7421]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) agents_listen: Option<String>,
    /// Listen address for other managers [default: 127.0.0.1:7422]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) raft_listen: Option<String>,
    /// Listen address for health checks and metrics [default: 127.0.0.1:7480]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) admin_listen: Option<String>,
    /// Initial members of a new cluster and their Raft addresses, including this manager [default: only this
    /// manager]
    #[arg(long, value_name = "NAME=HOST:PORT,…")]
    pub(crate) managers: Option<String>,
    /// Raft addresses of an existing cluster to join; then admit this manager with quorate cluster add
    #[arg(long, value_name = "HOST:PORT,…")]
    pub(crate) join: Option<String>,
    /// Directory with the key and certificates for --security mtls [default: tls in the data directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) tls_dir: Option<String>,
    #[command(flatten)]
    pub(crate) log: LogArgs,
}

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct AgentRunArgs {
    /// TOML configuration file; repeatable, later files take precedence [default: /etc/quorate/agent.toml, if
    /// present]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) config: Vec<String>,
    /// Name of this node, unique in the cluster
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Directory for this agent's state
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<String>,
    /// Addresses on which managers listen for agents; other managers are discovered [default: 127.0.0.1:7421]
    #[arg(long, value_name = "HOST:PORT,…")]
    pub(crate) managers: Option<String>,
    /// Node label; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub(crate) labels: Vec<String>,
    /// Runtimes to enable: docker, process, fake [default: docker,process]
    #[arg(long = "runtime", value_name = "NAME,…")]
    pub(crate) runtimes: Option<String>,
    /// Directory with the key and certificates for --security mtls [default: tls in the data directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) tls_dir: Option<String>,
    #[command(flatten)]
    pub(crate) log: LogArgs,
}
