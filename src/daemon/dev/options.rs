//! The settings of a development cluster.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The address that clients use by default.
pub const DEFAULT_API: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7420);

/// The settings that a user can choose.
#[derive(Debug)]
pub struct DevOptions {
    /// Where the state is kept. Without it, the cluster is temporary and its tasks end with it.
    pub data_dir: Option<PathBuf>,
    /// The API's address. Defaults to [`DEFAULT_API`], or a free port if that is in use.
    pub listen: Option<SocketAddr>,
    /// The gateway's port for HTTP.
    pub http_port: Option<u16>,
    /// The gateway's port for HTTPS.
    pub https_port: Option<u16>,
    /// A log level, or `target=level` pairs.
    pub log_filter: String,
}
