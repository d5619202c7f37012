//! The flags that describe a node. The client has them too, because it sets up nodes over SSH.

use std::net::IpAddr;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::addresses;

/// How a node is to be set up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeOptions {
    /// Name of this node, unique in the cluster [default: the host name]
    #[arg(long)]
    pub name: Option<String>,
    /// IP address or host name at which other nodes reach this one [default: detected from the routing table]
    #[arg(long, value_name = "HOST", value_parser = addresses::host)]
    pub advertise: Option<String>,
    /// IP address to listen on [default: the advertised IP address, or all addresses for a host name]
    #[arg(long, value_name = "IP")]
    pub listen: Option<IpAddr>,
    /// Network interface for traffic between tasks [default: the one with the advertised address]
    #[arg(long, value_name = "NAME", value_parser = addresses::interface)]
    pub data_interface: Option<String>,
    /// IP address at which other nodes send traffic to this node's tasks [default: that of the data interface]
    #[arg(long, value_name = "IP", value_parser = addresses::data_address)]
    pub data_address: Option<IpAddr>,
    /// API port; agents use PORT+1, Raft PORT+2, and health checks and metrics PORT+60 and PORT+61 [default: 7420]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=65_474))]
    pub port: Option<u16>,
    /// IP address for health checks and metrics [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub admin_listen: Option<IpAddr>,
    /// Extra name for the API certificate, such as that of a load balancer; repeatable
    #[arg(long = "api-name", value_name = "HOST", value_parser = addresses::host)]
    pub api_names: Vec<String>,
    /// Run no tasks on this manager
    #[arg(long)]
    pub dedicated: bool,
    /// Node label; repeatable
    #[arg(long = "label", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = pair)]
    pub labels: Vec<(String, String)>,
    /// Runtimes to enable: docker, process, fake [default: docker,process]
    #[arg(long = "runtime", value_name = "NAME,…", value_delimiter = ',')]
    pub runtimes: Vec<String>,
    /// Path of the Docker engine's socket
    #[arg(long, value_name = "PATH")]
    pub docker_socket: Option<String>,
    /// Any other setting, such as manager.raft.profile=wan or agent.node.max_tasks=50; repeatable
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = pair)]
    pub settings: Vec<(String, String)>,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}
