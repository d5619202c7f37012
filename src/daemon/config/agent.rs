//! Configuration of an agent.

use std::net::SocketAddr;
use std::path::PathBuf;

use quorate_agent::config::{
    AgentConfig, DEFAULT_MAX_TASKS, DockerConfig, LogLimits, MAX_TASKS, ORPHAN_GRACE, Pressure,
    ProcessConfig, Proxy, RuntimeConfig, STANDBY_AFTER, ShimCommand, SourcesConfig, Storage,
};
use quorate_daemon_shared::plaintext;
use quorate_jobfile::document::Problems;
use quorate_jobfile::document::fields;
use quorate_model::{Name, Resources, RuntimeKind};
use quorate_pki::Mode;
use quorate_runtime::fake::FakeStore;
use quorate_telemetry::logging::{Identity, LogConfig};

use super::flags::AgentRunArgs;
use super::layers::{Layers, Schema, list, number};
use super::tls::TlsSettings;
use super::{LOG_KEYS, files, log, socket};

/// Read when no file is given.
pub(crate) const DEFAULT_FILE: &str = "/etc/quorate/agent.toml";

pub(super) const SCHEMA: Schema = Schema {
    prefix: "QUORATE_AGENT_",
    keys: &[
        "node.name",
        "node.data_dir",
        "node.reserved.cpu",
        "node.reserved.memory",
        "node.capacity.cpu",
        "node.capacity.memory",
        "node.max_tasks",
        "managers",
        "admin.listen",
        "runtimes",
        "docker.socket",
        "docker.auth_file",
        "docker.outage_grace",
        "secrets_dir",
        "keep_secrets",
        "sources.proxy",
        "sources.no_proxy",
        "network.enabled",
        "network.interface",
        "network.address",
        "network.mtu",
        "network.dns",
        "network.listen",
        "network.proxy",
        "network.full_map",
        "network.trusted_proxies",
        "network.proxy_protocol",
        "network.response_timeout",
        "network.upload_pause",
        "network.download_pause",
        "network.idle_timeout",
        "network.max_header_size",
        "network.max_header_fields",
        "network.access_log",
        "network.address_hook",
        "volumes_dir",
        "orphan_grace",
        "pressure.disk_used_percent",
        "pressure.disk_free",
        "pressure.memory_available_percent",
        "logs.max_size",
        "logs.max_files",
        LOG_KEYS[0],
        LOG_KEYS[1],
        "tls.mode",
        "tls.dir",
    ],
    tables: &["node.labels", "storage", "devices"],
};

/// Resolved agent configuration.
#[derive(Debug)]
pub struct Loaded {
    /// What an agent is started with.
    pub config: AgentConfig,
    pub(crate) log: LogConfig,
    /// In a TLS mode, `config.security` is plaintext-loopback until it is replaced by opening this.
    pub(crate) tls: TlsSettings,
    /// Listen address for probes and metrics, if enabled.
    pub(crate) admin: Option<SocketAddr>,
}

/// Merges files, environment and flags. Reports every error with its origin.
pub(crate) fn load(
    args: &AgentRunArgs,
    environment: impl IntoIterator<Item = (String, String)>,
    security: Option<Mode>,
    shim: ShimCommand,
) -> Result<Loaded, Problems> {
    let mut layers = Layers::new(SCHEMA);
    layers.files(&files(&args.config, DEFAULT_FILE));
    layers.environment(environment);
    layers.flag("--name", "node.name", args.name.as_ref());
    layers.flag("--data-dir", "node.data_dir", args.data_dir.as_ref());
    layers.flag("--managers", "managers", args.managers.as_ref());
    for label in &args.labels {
        layers.flag("--label", "node.labels", Some(label));
    }
    layers.flag("--runtime", "runtimes", args.runtimes.as_ref());
    layers.flag("--log-level", "log.level", args.log.level.as_ref());
    layers.flag("--log-format", "log.format", args.log.format.as_ref());
    layers.flag("--tls-dir", "tls.dir", args.tls_dir.as_ref());
    layers.flag("--security", "tls.mode", security);
    let loaded = read(&mut layers, shim);
    layers.finish(loaded)
}

fn read(layers: &mut Layers, shim: ShimCommand) -> Option<Loaded> {
    let name = layers.require("node.name", "--name", |node| {
        Name::parse("", &fields::text(node)?).map_err(|invalid| invalid.reason)
    });
    let data_dir = layers.require("node.data_dir", "--data-dir", fields::text).map(PathBuf::from);
    let managers = layers.get("managers", list).unwrap_or_else(|| vec!["127.0.0.1:7421".to_owned()]);
    let labels = layers.table("node.labels", |_, node| fields::scalar(node));
    let reserved = resources(layers, "node.reserved");
    let reserved = Resources {
        cpu_millis: reserved.0.unwrap_or_default(),
        memory_bytes: reserved.1.unwrap_or_default(),
    };
    let capacity = capacity(layers);
    let max_tasks = layers.get("node.max_tasks", |node| number(node, 1, MAX_TASKS as u64));
    let tls = TlsSettings::read(layers, data_dir.as_deref());
    let security = plaintext(tls.mode).unwrap_or_default();
    let admin = layers.get("admin.listen", socket);
    let network = super::network::read(layers, shim.clone(), admin);
    let runtimes = runtimes(layers, shim);
    let orphan_grace = layers.get("orphan_grace", fields::duration).unwrap_or(ORPHAN_GRACE);
    let secrets_dir = layers.get("secrets_dir", fields::text).map(PathBuf::from);
    let keep_secrets = layers.get("keep_secrets", fields::flag).unwrap_or(false);
    let sources = SourcesConfig {
        proxy: layers.get("sources.proxy", |node| Proxy::parse(&fields::text(node)?)),
        no_proxy: layers.get("sources.no_proxy", list).unwrap_or_default(),
    };
    let pressure = pressure(layers);
    // Simulated nodes have no resource pressure.
    let measured = runtimes.docker.is_some() || runtimes.process.is_some();
    let identity = Identity::Node(name.as_ref().map(ToString::to_string).unwrap_or_default());
    let log = log(layers, identity);
    let config = AgentConfig {
        node: name?,
        storage: Storage::Directory(data_dir?),
        labels: labels.into_iter().collect(),
        managers,
        security,
        reserved,
        capacity,
        max_tasks: max_tasks.and_then(|tasks| u32::try_from(tasks).ok()).unwrap_or(DEFAULT_MAX_TASKS),
        pressure: measured.then_some(pressure),
        runtimes,
        orphan_grace,
        standby_after: STANDBY_AFTER,
        secrets_dir,
        keep_secrets,
        sources,
        network,
    };
    Some(Loaded { config, log, tls, admin })
}

fn resources(layers: &mut Layers, table: &str) -> (Option<u64>, Option<u64>) {
    let cpu = layers.get(&format!("{table}.cpu"), fields::cpu);
    let memory = layers.get(&format!("{table}.memory"), fields::memory);
    (cpu, memory)
}

/// CPU and memory capacity must be overridden together.
fn capacity(layers: &mut Layers) -> Option<Resources> {
    match resources(layers, "node.capacity") {
        (Some(cpu_millis), Some(memory_bytes)) => Some(Resources { cpu_millis, memory_bytes }),
        (Some(_), None) => {
            layers.refuse("node.capacity.cpu", "node.capacity.memory must also be set");
            None
        }
        (None, Some(_)) => {
            layers.refuse("node.capacity.memory", "node.capacity.cpu must also be set");
            None
        }
        (None, None) => None,
    }
}

fn pressure(layers: &mut Layers) -> Pressure {
    let usual = Pressure::default();
    let mut percent = |key: &str, usual: u8| {
        let given = layers.get(key, |node| number(node, 0, 100));
        given.and_then(|percent| u8::try_from(percent).ok()).unwrap_or(usual)
    };
    Pressure {
        disk_used_percent: percent("pressure.disk_used_percent", usual.disk_used_percent),
        memory_available_percent: percent(
            "pressure.memory_available_percent",
            usual.memory_available_percent,
        ),
        disk_free_bytes: layers.get("pressure.disk_free", fields::memory).unwrap_or(usual.disk_free_bytes),
    }
}

fn runtimes(layers: &mut Layers, shim: ShimCommand) -> RuntimeConfig {
    let wanted = layers.get("runtimes", |node| {
        let read = |word: &String| {
            RuntimeKind::from_word(word)
                .ok_or_else(|| format!("{word:?} is unknown; use docker, process or fake"))
        };
        list(node)?.iter().map(read).collect::<Result<Vec<_>, _>>()
    });
    let wanted = wanted.unwrap_or_else(|| vec![RuntimeKind::Docker, RuntimeKind::Process]);
    let socket = layers.get("docker.socket", fields::text).map(PathBuf::from);
    let auth_file = layers.get("docker.auth_file", fields::text).map(PathBuf::from);
    let outage_grace = layers.get("docker.outage_grace", fields::duration);
    let mut logs = LogLimits::default();
    logs.file_bytes = layers.get("logs.max_size", fields::memory).unwrap_or(logs.file_bytes);
    let max = layers.get("logs.max_files", |node| number(node, 1, 1_000));
    logs.files = max.and_then(|files| u32::try_from(files).ok()).unwrap_or(logs.files);
    let has = |kind| wanted.contains(&kind);
    RuntimeConfig {
        docker: has(RuntimeKind::Docker).then_some(DockerConfig {
            socket,
            logs,
            auth_file,
            outage_grace,
            shim: Some(shim.clone()),
            volumes_dir: layers.get("volumes_dir", fields::text).map(PathBuf::from),
            storage: layers.table("storage", super::storage::class).into_iter().collect(),
        }),
        process: has(RuntimeKind::Process).then_some(ProcessConfig { shim, logs }),
        fake: has(RuntimeKind::Fake).then(FakeStore::new),
        devices: super::devices::read(layers, has(RuntimeKind::Docker) || has(RuntimeKind::Process)),
    }
}

#[cfg(test)]
mod tests;
