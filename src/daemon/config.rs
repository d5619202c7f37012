//! Daemon configuration. Flags override environment variables, which override TOML files.
//!
//! `docs/reference/configuration.md` describes the keys and their syntax in each source.

pub mod agent;
mod backup;
mod devices;
pub mod flags;
mod layers;
pub mod manager;
mod network;
mod storage;
#[cfg(test)]
mod tests;
pub mod tls;

use std::net::SocketAddr;
use std::path::Path;

use quorate_jobfile::document::Node;
use quorate_jobfile::document::fields;
use quorate_telemetry::logging::{Format, Identity, LogConfig};

use layers::Layers;

/// Settings of the log: `log.level`, `log.format`.
const LOG_KEYS: [&str; 2] = ["log.level", "log.format"];

/// The default log filter. openraft logs every missed heartbeat and h2 every stream reset after a stall, which
/// can fill a disk. Quorate logs the relevant events itself.
const LOG_FILTER: &str = "info,openraft=off,h2=error";

/// The process environment. Unlike `std::env::vars`, does not panic on a variable that is not UTF-8.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
}

/// Reads the logging settings.
fn log(layers: &mut Layers, identity: Identity) -> LogConfig {
    let filter = layers.get("log.level", fields::text).unwrap_or_else(|| LOG_FILTER.to_owned());
    let format = layers
        .get("log.format", |node| fields::text(node)?.parse::<Format>().map_err(|error| error.to_string()))
        .unwrap_or_default();
    LogConfig { filter, format, identity }
}

/// The files given with `-c`, or the default file if it exists.
fn files(given: &[String], usual: &str) -> Vec<String> {
    if given.is_empty() && Path::new(usual).is_file() { vec![usual.to_owned()] } else { given.to_vec() }
}

/// An address to listen on.
fn socket(node: &Node) -> Result<SocketAddr, String> {
    let text = fields::text(node)?;
    text.parse().map_err(|_| {
        format!("{text:?} is not a valid listen address: expected IP:PORT, such as 127.0.0.1:7420")
    })
}

/// An address that others dial.
fn host_port(node: &Node) -> Result<String, String> {
    address(fields::text(node)?)
}

/// Validates `HOST:PORT`.
fn address(text: String) -> Result<String, String> {
    let port =
        text.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
    match port {
        Some(Ok(port)) if port != 0 => Ok(text),
        _ => Err(format!("{text:?} is not a valid address: expected HOST:PORT, such as 10.0.0.1:7420")),
    }
}
