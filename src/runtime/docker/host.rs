//! What the agent needs to know about the engine and its machine.

use std::path::PathBuf;

use bollard::models::{SystemInfo, SystemInfoCgroupVersionEnum};

const ENGINE_CONFIG: &str = "/etc/docker/daemon.json";
const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";
const CONTAINERD_ROOT: &str = "/var/lib/containerd";
const CONTAINERD_SOCKET: &str = "/run/containerd/containerd.sock";

/// The parts of `docker info` that the agent uses.
#[derive(Debug, Clone, Default)]
pub(super) struct Host {
    /// The directories that hold images and containers.
    pub(super) roots: Vec<PathBuf>,
    /// The key under which credentials for the default registry are stored.
    pub(super) index: String,
    /// The first part of the engine's version.
    major_version: Option<u32>,
    /// Whether the engine is configured with a DNS search list for its containers.
    pub(super) has_own_search_list: bool,
    /// The number of processors.
    pub(super) cpus: Option<i64>,
    /// The architecture, as images name it.
    pub(super) architecture: String,
    /// Whether containerd keeps the images.
    pub(super) has_containerd_store: bool,
    pub(super) has_cgroup_v2: bool,
    /// Whether the engine reaches registries through another server.
    pub(super) has_proxy_or_mirror: bool,
    /// Whether the kernel lacks the memory controller.
    pub(super) discards_memory_limits: bool,
    /// Whether containers keep running while the engine is down.
    pub(super) has_live_restore: bool,
    /// See [`super::gate::request::suits_engine`].
    pub(super) supports_gate: bool,
    /// See [`super::slice::default_parent`].
    pub(super) cgroup_parent: Option<&'static str>,
}

impl Host {
    pub(super) fn new(info: SystemInfo, architecture: String) -> Self {
        // The engine's API does not report these settings.
        let config = std::fs::read(ENGINE_CONFIG).unwrap_or_default();
        let config: serde_json::Value = serde_json::from_slice(&config).unwrap_or_default();
        let has_own_search_list = config["dns-search"].as_array().is_some_and(|list| !list.is_empty());
        let cgroup_parent = super::slice::default_parent(&info, &config);
        let major_version = info.server_version.as_deref().and_then(major_version);
        let supports_gate = super::gate::request::suits_engine(&info);
        let has_proxy =
            [&info.http_proxy, &info.https_proxy].into_iter().flatten().any(|url| !url.is_empty());
        let mirrors = info.registry_config.as_ref().and_then(|registries| registries.mirrors.as_ref());
        let has_proxy_or_mirror = has_proxy || mirrors.is_some_and(|mirrors| !mirrors.is_empty());
        let mut driver = info.driver_status.iter().flatten().flatten();
        let has_containerd_store = driver.any(|value| value.starts_with("io.containerd.snapshotter"));
        // A containerd that the engine starts itself keeps its data in the engine's directory. Older engines do not say.
        let address = info.containerd.and_then(|containerd| containerd.address);
        let uses_system_containerd = address.is_none_or(|address| address.ends_with(CONTAINERD_SOCKET));
        let mut roots: Vec<PathBuf> = info.docker_root_dir.into_iter().map(PathBuf::from).collect();
        if has_containerd_store && uses_system_containerd {
            roots.push(containerd_root(&std::fs::read_to_string(CONTAINERD_CONFIG).unwrap_or_default()));
        }
        Self {
            roots,
            index: info.index_server_address.unwrap_or_default(),
            major_version,
            has_own_search_list,
            cpus: info.ncpu,
            architecture,
            has_containerd_store,
            supports_gate,
            has_proxy_or_mirror,
            cgroup_parent,
            discards_memory_limits: info.memory_limit == Some(false),
            has_live_restore: info.live_restore_enabled == Some(true),
            has_cgroup_v2: info.cgroup_version == Some(SystemInfoCgroupVersionEnum::_2),
        }
    }

    /// An engine with an unknown version, such as a development build, counts as new.
    pub(super) fn is_older_than(&self, major_version: u32) -> bool {
        self.major_version.is_some_and(|own| own < major_version)
    }
}

fn major_version(version: &str) -> Option<u32> {
    version.split('.').next()?.parse().ok()
}

/// The top-level `root` in containerd's configuration. The engine's API does not report it.
fn containerd_root(config: &str) -> PathBuf {
    let top_level = config.lines().map(str::trim).take_while(|line| !line.starts_with('['));
    let mut settings = top_level.filter_map(|line| line.split_once('='));
    let value = settings.find(|(key, _)| key.trim() == "root").map(|(_, value)| value);
    let path = value.and_then(|value| value.split(['"', '\'']).nth(1));
    path.filter(|path| !path.is_empty()).unwrap_or(CONTAINERD_ROOT).into()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_an_engine_that_says_so_discards_memory_limits() {
        for (info, expected) in
            [(json!({"MemoryLimit": false}), true), (json!({"MemoryLimit": true}), false), (json!({}), false)]
        {
            assert_eq!(Host::new(from_value(info).unwrap(), String::new()).discards_memory_limits, expected);
        }
    }

    #[test]
    fn the_configured_root_of_containerd_is_found() {
        for (config, root) in [
            ("", CONTAINERD_ROOT),
            ("#root = \"/old\"\n[plugins.x]\n  root = \"/other\"", CONTAINERD_ROOT),
            ("version = 2\nroot = \"/data/containerd\" # moved", "/data/containerd"),
            ("root='/data'", "/data"),
        ] {
            assert_eq!(containerd_root(config), PathBuf::from(root), "{config}");
        }
    }

    #[test]
    fn the_containerd_store_has_a_directory_of_its_own_unless_the_engine_runs_containerd() {
        for (driver, address, count) in [
            ("extfs", CONTAINERD_SOCKET, 1),
            ("io.containerd.snapshotter.v1", CONTAINERD_SOCKET, 2),
            ("io.containerd.snapshotter.v1", "/var/run/docker/containerd/containerd.sock", 1),
        ] {
            let info = json!({
                "DockerRootDir": "/var/lib/docker", "DriverStatus": [["type", driver]], "Containerd": {"Address": address},
            });
            assert_eq!(
                Host::new(from_value(info).unwrap(), String::new()).roots.len(),
                count,
                "{driver} {address}"
            );
        }
    }
}
