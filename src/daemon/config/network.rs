//! The `[network]` table of an agent's configuration.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_agent::config::{NetworkConfig, ShimCommand};
use quorate_daemon_shared::addresses::{data_address, interface, ip_address};
use quorate_jobfile::document::fields;
use quorate_network::GatewayLimits;
use quorate_wire::agent::MapScope;

use super::layers::{Layers, list};

pub(super) fn read(layers: &mut Layers, shim: ShimCommand, admin: Option<SocketAddr>) -> NetworkConfig {
    let range = |text: String| quorate_network::parse_range(&text).map(|range| range.to_string());
    let node = quorate_network::Config {
        interface: layers.get("network.interface", |node| interface(&fields::text(node)?)),
        address: layers.get("network.address", |node| data_address(&fields::text(node)?)),
        mtu: layers.get("network.mtu", |node| fields::whole(node, 576, 65_000)),
        dns: layers
            .get("network.dns", |node| list(node)?.iter().map(|text| name_server(text)).collect())
            .unwrap_or_default(),
        listen: layers.get("network.listen", |node| ip_address(&fields::text(node)?)),
        trusted_proxies: layers
            .get("network.trusted_proxies", |node| list(node)?.into_iter().map(range).collect())
            .unwrap_or_default(),
        proxy_protocol: layers
            .get("network.proxy_protocol", |node| list(node)?.into_iter().map(range).collect())
            .unwrap_or_default(),
        gateway_limits: gateway_limits(layers),
        access_log: layers.get("network.access_log", |node| {
            absolute_path(fields::text(node)?, "/var/log/quorate-access.log")
        }),
        address_hook: layers.get("network.address_hook", |node| {
            absolute_path(fields::text(node)?, "/usr/local/bin/take-address")
        }),
        control: Vec::from_iter(admin),
    };
    let full_map = layers.get("network.full_map", fields::flag);
    NetworkConfig {
        enabled: layers.get("network.enabled", fields::flag).unwrap_or(true),
        proxy: layers.get("network.proxy", fields::flag).unwrap_or(true),
        scope: if full_map == Some(true) { MapScope::Unspecified } else { MapScope::Used },
        upgraded_scope: full_map.is_none().then_some(MapScope::Unspecified),
        simulated: false,
        daemon: Some(shim),
        node,
    }
}

fn gateway_limits(layers: &mut Layers) -> GatewayLimits {
    let mut duration = |key: &str| layers.get(key, |node| timeout(fields::duration(node)?));
    GatewayLimits {
        response_timeout: duration("network.response_timeout"),
        upload_pause: duration("network.upload_pause"),
        download_pause: duration("network.download_pause"),
        idle_timeout: duration("network.idle_timeout"),
        max_header_size: layers.get("network.max_header_size", |node| header_size(fields::memory(node)?)),
        max_header_fields: layers.get("network.max_header_fields", |node| fields::whole(node, 20, 10_000)),
    }
}

fn timeout(duration: Duration) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(168 * 3600);
    if allowed.contains(&duration) {
        Ok(duration)
    } else {
        Err("expected a duration from 1s to 168h".to_owned())
    }
}

fn header_size(bytes: u64) -> Result<u32, String> {
    let size = u32::try_from(bytes).ok().filter(|size| (8 * 1024..=1024 * 1024).contains(size));
    size.ok_or_else(|| "expected a size from 8KiB to 1MiB".to_owned())
}

/// The network daemon has another working directory.
fn absolute_path(text: String, example: &str) -> Result<PathBuf, String> {
    let path = Some(PathBuf::from(text)).filter(|path| path.is_absolute());
    path.ok_or_else(|| format!("expected an absolute path, such as {example}"))
}

fn name_server(text: &str) -> Result<SocketAddr, String> {
    text.trim().parse().or_else(|_| ip_address(text).map(|ip| SocketAddr::new(ip, 53)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_normalized_or_refused() {
        assert_eq!(interface(" bond0.12 ").unwrap(), "bond0.12");
        for bad in ["", "eth 0", "10.0.0.1", "a-name-that-is-too-long"] {
            assert!(interface(bad).unwrap_err().contains("such as eth1"), "{bad}");
        }
        for bad in ["0.0.0.0", "127.0.0.1", "eth0", "10.0.0.1/24"] {
            assert!(data_address(bad).is_err(), "{bad}");
        }
        for (text, server) in
            [("10.0.0.9", "10.0.0.9:53"), ("[fd00::9]", "[fd00::9]:53"), ("10.0.0.9:54", "10.0.0.9:54")]
        {
            assert_eq!(name_server(text).unwrap().to_string(), server);
        }
    }
}
