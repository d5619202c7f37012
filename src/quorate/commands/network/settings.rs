//! `network status`, `network configure` and the network flags of `cluster init`.

#[cfg(feature = "server")]
use std::net::SocketAddr;

use clap::{Args, value_parser};
use quorate_wire::api::{GetNetworkSettingsRequest, UpdateNetworkSettingsRequest};
use quorate_wire::common::NetworkSettings;

use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
#[cfg(feature = "server")]
use crate::cli::print::say;
use crate::render::network as render;

const MODES: [&str; 3] = ["overlay", "bridge", "off"];

const EXAMPLES: &str = "\
Settings that are not given keep their values. Existing jobs keep their networking until they list a network.

Examples:
  # Connect new jobs across nodes
  quorate network configure --mode overlay
  # Encrypt the traffic between nodes
  quorate network configure --tunnel wireguard
  # Let the tasks of two namespaces call the API and scrape metrics
  quorate network configure --allow-control-ports ci,monitoring";

#[derive(Debug, Args)]
struct SettingsArgs {
    /// What carries traffic between nodes [initially: vxlan]
    #[arg(long, value_name = "KIND", value_parser = ["vxlan", "wireguard"], ignore_case = true)]
    tunnel: Option<String>,
    /// UDP port of the tunnel [initially: 4790, or 51821 for wireguard]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    tunnel_port: Option<u16>,
    /// Range of task addresses [initially: 10.210.0.0/16]
    #[arg(long, value_name = "CIDR")]
    task_range: Option<String>,
    /// Prefix length of each node's part of the task range [initially: 24]
    #[arg(long, value_name = "BITS", value_parser = value_parser!(u32).range(20..=29))]
    node_prefix: Option<u32>,
    /// Range of the services' virtual addresses [initially: 10.224.0.0/16]
    #[arg(long, value_name = "CIDR")]
    service_range: Option<String>,
    /// MTU of tasks; 0 derives it from each node's data interface [initially: 0]
    #[arg(long, value_name = "BYTES")]
    mtu: Option<u32>,
    /// HTTP port of the gateway [initially: 80]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// HTTPS port of the gateway [initially: 443]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    https_port: Option<u16>,
    /// Range for published ports without a number [initially: 30000-32767]
    #[arg(long, value_name = "FIRST-LAST")]
    dynamic_ports: Option<String>,
    /// Ports and ranges that can be published without the host-port permission, or none [initially: 1024-65535]
    #[arg(long, value_name = "PORTS")]
    open_ports: Option<String>,
    /// Namespaces whose tasks can reach the API, agent, Raft and admin ports, or all or none [initially: none]
    #[arg(long, value_name = "NAMESPACES")]
    allow_control_ports: Option<String>,
    /// Namespaces whose tasks can reach containers on other Docker networks, or all or none [initially: none]
    #[arg(long, value_name = "NAMESPACES")]
    allow_docker_networks: Option<String>,
    /// Namespaces whose tasks can reach link-local addresses, such as cloud metadata, or all or none [initially: none]
    #[arg(long, value_name = "NAMESPACES")]
    allow_link_local: Option<String>,
}

impl SettingsArgs {
    fn change(&self, mode: Option<&str>) -> NetworkSettings {
        NetworkSettings {
            mode: mode.unwrap_or_default().to_owned(),
            tunnel: self.tunnel.clone().unwrap_or_default(),
            task_range: self.task_range.clone().unwrap_or_default(),
            node_prefix: self.node_prefix.unwrap_or(0),
            service_range: self.service_range.clone().unwrap_or_default(),
            tunnel_port: self.tunnel_port.map_or(0, u32::from),
            mtu: self.mtu,
            http_port: self.http_port.map_or(0, u32::from),
            https_port: self.https_port.map_or(0, u32::from),
            dynamic_ports: self.dynamic_ports.clone().unwrap_or_default(),
            open_ports: self.open_ports.clone().unwrap_or_default(),
            allow_control_ports: self.allow_control_ports.clone().unwrap_or_default(),
            allow_docker_networks: self.allow_docker_networks.clone().unwrap_or_default(),
            allow_link_local: self.allow_link_local.clone().unwrap_or_default(),
        }
    }
}

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConfigureArgs {
    /// overlay connects tasks across nodes; bridge is for agents that share one Docker engine
    #[arg(long, value_parser = MODES, ignore_case = true)]
    mode: Option<String>,
    #[command(flatten)]
    settings: SettingsArgs,
    /// Validate the change without making it
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Networking")]
pub(crate) struct InitNetworkArgs {
    /// How tasks are connected [default: overlay, or off without root or on a loopback address]
    #[arg(long, env = "QUORATE_NETWORK", value_name = "MODE", value_parser = MODES, ignore_case = true)]
    network: Option<String>,
    #[command(flatten)]
    settings: SettingsArgs,
}

impl InitNetworkArgs {
    /// What the flags ask of an existing cluster, if anything.
    pub(crate) fn change(&self) -> Option<NetworkSettings> {
        Some(self.settings.change(self.network.as_deref()))
            .filter(|change| *change != NetworkSettings::default())
    }

    /// The settings of a new cluster, checked against this machine if it `runs_tasks`.
    #[cfg(feature = "server")]
    pub(crate) fn initial(&self, advertised: &str, runs_tasks: bool) -> Result<NetworkSettings, Failure> {
        let loopback = advertised.starts_with("localhost:")
            || advertised.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
        let possible = !loopback && (!runs_tasks || nix::unistd::geteuid().is_root());
        let mode = self.network.as_deref().unwrap_or(if possible { "overlay" } else { "off" });
        let settings = quorate_wire::api::merge_settings(None, &self.settings.change(Some(mode))).map_err(
            |problems| Failure::new(exit::INVALID, format!("invalid network settings: {problems}")),
        )?;
        if settings.is_overlay() && runs_tasks {
            crate::cli::runtime()?.block_on(quorate_network::host::preflight(&settings)).map_err(|why| {
                Failure::new(exit::INVALID, format!("cannot set up networking: {why}"))
                    .hint("add --network off to create the cluster without networking")
            })?;
        } else if !possible && self.network.is_none() {
            say(
                "note: networking stays off, because the overlay needs root and an address other than loopback",
            );
        }
        Ok(settings)
    }
}

pub(super) async fn configure(context: &Context, args: &ConfigureArgs) -> Result<(), Failure> {
    let change = args.settings.change(args.mode.as_deref());
    if change == NetworkSettings::default() {
        return Err(Failure::new(exit::USAGE, "no setting to change")
            .hint("to enable networking, add --mode overlay"));
    }
    let request_id = context.request_id(1)?;
    let validate_only = args.dry_run;
    let request = UpdateNetworkSettingsRequest { settings: Some(change), request_id, validate_only };
    let done = context.client.update_network_settings(request).await?;
    let settings = done.settings.clone().unwrap_or_default();
    let note = if validate_only { "\n\ndry run: nothing was changed" } else { "" };
    context.written(&done, &settings.mode, || format!("{}{note}", render::settings(&settings)))
}

pub(super) async fn status(context: &Context) -> Result<(), Failure> {
    let found =
        context.client.get_network_settings(GetNetworkSettingsRequest { read: context.read() }).await?;
    let settings = found.settings.clone().unwrap_or_default();
    let mut text = render::settings(&settings);
    if settings.is_overlay() && !found.nodes.is_empty() {
        let table = render::nodes(&found.nodes, &context.printer.layout(&ListArgs::default()), context.now());
        text = format!("{text}\n\n{}", table.map_err(|why| Failure::new(exit::ERROR, why))?);
    }
    let warnings = render::warnings(&found);
    if !warnings.is_empty() {
        text = format!("{text}\n\n{}", warnings.join("\n"));
    }
    context.written(&found, &settings.mode, || text)
}
