//! The configuration as the admin route `/config` shows it.

use quorate_base::format_duration;
use quorate_model::Resources;
use serde_json::{Value, json};

use super::{AgentConfig, OUTAGE_GRACE, Storage};

/// The effective settings, keyed as in the configuration file. The destructuring is exhaustive so that each new
/// field is checked for secrets, which must only be shown as set or unset.
pub(crate) fn effective(config: &AgentConfig) -> Value {
    let AgentConfig {
        node,
        storage,
        labels,
        managers,
        security,
        reserved,
        capacity,
        max_tasks,
        runtimes,
        orphan_grace,
        standby_after: _,
        pressure,
        secrets_dir,
        keep_secrets,
        sources,
        network,
    } = config;
    let data_dir = match storage {
        Storage::Directory(path) => Some(path),
        Storage::Memory => None,
    };
    let amount =
        |amount: &Resources| json!({ "cpu_millis": amount.cpu_millis, "memory": amount.memory_bytes });
    let logs = runtimes.docker.as_ref().map(|docker| docker.logs);
    let logs = logs.or(runtimes.process.as_ref().map(|process| process.logs)).unwrap_or_default();
    let mut network_settings = json!(network.node);
    network_settings["enabled"] = network.enabled.into();
    network_settings["proxy"] = network.proxy.into();
    // Unless it is set, it depends on whether the node was upgraded.
    let is_set = network.upgraded_scope.is_none();
    network_settings["full_map"] =
        is_set.then_some(network.scope == quorate_wire::agent::MapScope::Unspecified).into();
    let docker = runtimes.docker.as_ref();
    json!({
        "node": {
            "name": node.as_str(),
            "data_dir": data_dir,
            "labels": labels,
            "reserved": amount(reserved),
            "capacity": capacity.as_ref().map(amount),
            "max_tasks": max_tasks,
        },
        "managers": managers,
        "runtimes": runtimes.wanted().iter().map(|kind| kind.as_str()).collect::<Vec<_>>(),
        "docker": docker.map(|docker| json!({
            "socket": docker.socket,
            "auth_file": docker.auth_file,
            "outage_grace": format_duration(docker.outage_grace.unwrap_or(OUTAGE_GRACE)),
        })),
        "devices": runtimes.devices,
        "secrets_dir": secrets_dir,
        "keep_secrets": keep_secrets,
        "sources": { "proxy": sources.proxy.as_ref().map(ToString::to_string), "no_proxy": sources.no_proxy },
        "network": network_settings,
        "logs": { "max_size": logs.file_bytes, "max_files": logs.files },
        "orphan_grace": format_duration(*orphan_grace),
        "pressure": pressure.map(|pressure| json!({
            "disk_used_percent": pressure.disk_used_percent,
            "disk_free": pressure.disk_free_bytes,
            "memory_available_percent": pressure.memory_available_percent,
        })),
        "tls": { "mode": security.to_string() },
    })
}
