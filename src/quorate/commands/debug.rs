//! `debug`: troubleshooting commands.

mod admin;
mod bundle;
mod log_level;

use std::net::SocketAddr;

use clap::{Args, Subcommand};
use quorate_wire::api::ListManagersRequest;

use self::bundle::BundleArgs;
use self::log_level::LogLevelArgs;
use crate::cli::context::{Context, stale};
use crate::cli::failure::Failure;

/// The default admin port of a manager.
const DEFAULT_PORT: u16 = 7480;

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Show or change the log level of running managers
    LogLevel(LogLevelArgs),
    /// Collect status, configuration, metrics and logs into an archive
    Bundle(BundleArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AdminArgs {
    /// Comma-separated admin addresses, or manager/NAME and node/NAME to go through the API [default: all
    /// managers]
    #[arg(long = "admin", env = "QUORATE_ADMIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) addresses: Vec<String>,
}

impl AdminArgs {
    /// The addresses from `--admin`, or those that the managers report, without duplicates.
    async fn find(&self, context: &Context) -> Vec<String> {
        if !self.addresses.is_empty() {
            return self.addresses.clone();
        }
        // With TLS, admin ports serve only health and metrics.
        if context.security.tls().is_some()
            && let Ok(listed) = context.client.list_managers(ListManagersRequest { read: stale() }).await
        {
            return listed.managers.iter().map(|manager| format!("manager/{}", manager.name)).collect();
        }
        let responses = context.client.cluster_status_each().await;
        let mut found: Vec<String> = Vec::new();
        for one in &responses {
            let reported = one.answer.as_ref().map_or("", |response| response.admin_address.as_str());
            let address = reachable(&one.endpoint, reported);
            if !found.contains(&address) {
                found.push(address);
            }
        }
        found
    }
}

/// Resolves a reported admin address, using the host of `endpoint` if it is missing or a wildcard.
fn reachable(endpoint: &str, reported: &str) -> String {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    match reported.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_unspecified() => format!("{host}:{}", address.port()),
        Err(_) if reported.is_empty() => format!("{host}:{DEFAULT_PORT}"),
        _ => reported.to_owned(),
    }
}

pub(super) async fn run(context: &Context, command: DebugCommand) -> Result<(), Failure> {
    match command {
        DebugCommand::LogLevel(args) => log_level::run(context, args).await,
        DebugCommand::Bundle(args) => bundle::run(context, args).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_addresses_fall_back_to_the_api_host() {
        for (reported, expected) in [
            ("10.0.0.7:7480", "10.0.0.7:7480"),
            ("m1.example:9000", "m1.example:9000"),
            ("0.0.0.0:7481", "10.0.0.1:7481"),
            ("[::]:7481", "10.0.0.1:7481"),
            ("", "10.0.0.1:7480"),
        ] {
            assert_eq!(reachable("10.0.0.1:7420", reported), expected);
        }
        assert_eq!(reachable("[::1]:7420", ""), "[::1]:7480");
    }
}
