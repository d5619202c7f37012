//! Maps the messages of `options.proto` to the engine's create request.
//!
//! Every message is destructured without `..`, so a new field does not compile until it is handled here. An unset
//! field is left out of the request, and the engine's default applies.

use std::collections::{BTreeMap, HashMap};

use bollard::models::{
    ContainerCreateBody, DeviceMapping, HealthConfig, HostConfig, HostConfigLogConfig, MountVolumeOptions,
    MountVolumeOptionsDriverConfig, PortBinding, PortMap, ResourcesUlimits,
};
use quorate_model::options::{
    ContainerOptions, DnsOptions, Format, LogOptions, NetworkOptions, OneOffOptions, PortOptions,
    PublishOptions, SecurityOptions, TaskOptions, VolumeOptions, format,
};
use quorate_model::{Name, Port};

use crate::config::LogLimits;
use crate::fault::Fault;

/// The Docker client implements this security option itself. The engine rejects it.
const UNCONFINED_PATHS: &str = "systempaths=unconfined";

/// Applies a container's options. `limits` are the agent's defaults for log rotation.
///
/// # Errors
/// A permanent fault if a value is malformed.
pub(super) fn apply_container(
    body: &mut ContainerCreateBody,
    options: ContainerOptions,
    limits: LogLimits,
) -> Result<(), Fault> {
    let ContainerOptions {
        hostname,
        container_labels,
        security,
        init,
        ulimits,
        sysctls,
        shm_size,
        devices,
        extra_hosts,
        dns,
        groups,
        tty,
        pid,
        ipc,
        logs,
        // The runner expands variables for every runtime.
        expand_variables: _,
        health,
        // The runner runs hooks and delivers secrets, configs and registry credentials.
        stop: _,
        post_start: _,
        secrets: _,
        configs: _,
        image_pull: _,
        pinned_versions: _,
        engine,
        mount_options,
        hook: _,
        order: _,
        hook_timeout: _,
        // Already turned into `devices` and `engine.device_requests`.
        resources: _,
    } = options;
    // Managers cannot fully validate a host name that contains variables.
    let hostname = if_set(hostname).map(|name| format::canonical(Format::Hostname, &name));
    body.hostname = hostname.transpose().map_err(Fault::permanent)?;
    body.tty = if_set(tty);
    if health.is_some_and(|health| health.ignore_image) {
        body.healthcheck =
            Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..HealthConfig::default() });
    }
    for (key, value) in container_labels {
        // Adoption depends on the agent's own labels, so they win.
        body.labels.get_or_insert_default().entry(key).or_insert(value);
    }
    let host = body.host_config.get_or_insert_default();
    host.init = init;
    host.ulimits = if_set(ulimits.into_iter().map(ulimit).collect::<Result<_, _>>()?);
    host.sysctls = if_set(sysctls.into_iter().collect());
    host.shm_size = if_set(i64::try_from(shm_size).unwrap_or(i64::MAX));
    host.devices = if_set(devices.iter().map(|text| device(text)).collect::<Result<_, _>>()?);
    host.extra_hosts = if_set(extra_hosts);
    host.group_add = if_set(groups);
    // The engine has no name for its default PID mode.
    host.pid_mode = if_set(pid).filter(|mode| mode != "private");
    host.ipc_mode = if_set(ipc);
    host.log_config = Some(log_config(logs.unwrap_or_default(), limits));
    apply_security(host, security.unwrap_or_default());
    apply_dns(host, dns.unwrap_or_default());
    super::mount_options::apply(host, mount_options);
    if let Some(engine) = engine {
        super::tuning::apply(body, *engine);
    }
    Ok(())
}

/// Applies a task's options and its ports.
pub(super) fn apply_task(body: &mut ContainerCreateBody, options: TaskOptions, ports: &BTreeMap<Name, Port>) {
    let TaskOptions { network, networks: _, one_off } = options;
    let NetworkOptions { mode } = network.unwrap_or_default();
    // The agent and the leader act on `job` and `remove`.
    let OneOffOptions { attach, anonymous_volumes, job: _, remove: _ } = one_off.unwrap_or_default();
    // Otherwise the engine keeps standard input open after the client has closed it.
    body.stdin_once = body.open_stdin.filter(|_| attach);
    body.volumes = if_set(anonymous_volumes);
    body.exposed_ports = Some(ports.values().flat_map(port_keys).collect());
    let host = body.host_config.get_or_insert_default();
    host.port_bindings = (!matches!(mode.as_str(), "host" | "none")).then(|| port_bindings(ports));
    host.network_mode = if_set(mode);
}

/// The mount options of a named volume. The engine uses them only if it has to create the volume.
pub(super) fn volume(options: VolumeOptions) -> Option<MountVolumeOptions> {
    // The other fields describe cluster volumes, which exist before their containers.
    let VolumeOptions { driver, driver_options, .. } =
        if_set(options).filter(|options| !options.is_managed())?;
    let config = MountVolumeOptionsDriverConfig {
        name: if_set(driver),
        options: if_set(driver_options.into_iter().collect()),
    };
    Some(MountVolumeOptions { driver_config: Some(config), ..MountVolumeOptions::default() })
}

fn apply_security(host: &mut HostConfig, security: SecurityOptions) {
    let SecurityOptions { cap_add, cap_drop, privileged, read_only_root, no_new_privileges, mut options } =
        security;
    host.cap_add = if_set(cap_add);
    host.cap_drop = if_set(cap_drop);
    host.privileged = if_set(privileged);
    host.readonly_rootfs = if_set(read_only_root);
    if options.iter().any(|option| option == UNCONFINED_PATHS) {
        options.retain(|option| option != UNCONFINED_PATHS);
        host.masked_paths = Some(Vec::new());
        host.readonly_paths = Some(Vec::new());
    }
    if no_new_privileges {
        options.retain(|option| !option.starts_with("no-new-privileges"));
        options.push("no-new-privileges=true".to_owned());
    }
    host.security_opt = if_set(options);
}

fn apply_dns(host: &mut HostConfig, dns: DnsOptions) {
    let DnsOptions { servers, search, options } = dns;
    host.dns = if_set(servers);
    host.dns_search = if_set(search);
    host.dns_options = if_set(options);
}

/// Drivers that write to the node's disk always rotate, so that one container cannot fill it. The limits come from the
/// dedicated fields, then the driver options, then the agent. Other drivers reject rotation options.
fn log_config(logs: LogOptions, limits: LogLimits) -> HostConfigLogConfig {
    let LogOptions { driver, options, max_size, max_files } = logs;
    let driver = if_set(driver).unwrap_or_else(|| "json-file".to_owned());
    let mut config = HashMap::from_iter(options);
    if matches!(driver.as_str(), "json-file" | "local") {
        for (key, field, default) in
            [("max-size", max_size, limits.file_bytes), ("max-file", max_files.into(), limits.files.into())]
        {
            let value = config.entry(key.to_owned()).or_insert_with(|| default.to_string());
            if field > 0 {
                *value = field.to_string();
            }
        }
    }
    // `local` compresses rotated files by default, and refuses to start if there can be none.
    if driver == "local" && config.get("max-file").is_some_and(|files| files == "1") {
        config.entry("compress".to_owned()).or_insert_with(|| "false".to_owned());
    }
    HostConfigLogConfig { typ: Some(driver), config: if_set(config) }
}

fn port_keys(port: &Port) -> impl Iterator<Item = String> {
    let protocol = if port.udp { "udp" } else { "tcp" };
    port.container_ports().map(move |number| format!("{number}/{protocol}"))
}

fn port_bindings(ports: &BTreeMap<Name, Port>) -> PortMap {
    let mut bindings = PortMap::new();
    for port in ports.values() {
        // The port's iterators apply `count`.
        let PortOptions { count: _, publish } = port.options.clone();
        let PublishOptions { host_ip, mode: _ } = publish.unwrap_or_default();
        for (key, number) in port_keys(port).zip(port.host_ports()) {
            let binding =
                PortBinding { host_ip: if_set(host_ip.clone()), host_port: Some(number.to_string()) };
            bindings.entry(key).or_default().get_or_insert_default().push(binding);
        }
    }
    bindings
}

fn ulimit((name, text): (String, String)) -> Result<ResourcesUlimits, Fault> {
    let invalid = || Fault::permanent(format!("invalid ulimit {name}={text:?}"));
    let (soft, hard) = format::ulimit(&text).ok_or_else(invalid)?;
    Ok(ResourcesUlimits { name: Some(name), soft: Some(soft), hard: Some(hard) })
}

fn device(text: &str) -> Result<DeviceMapping, Fault> {
    let device = format::device(text).ok_or_else(|| Fault::permanent(format!("invalid device {text:?}")))?;
    Ok(DeviceMapping {
        path_on_host: Some(device.host.to_owned()),
        path_in_container: Some(device.container.to_owned()),
        cgroup_permissions: Some(device.permissions.to_owned()),
    })
}

/// `None` for a default value, which is how protobuf represents an unset field.
pub(super) fn if_set<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

#[cfg(test)]
mod tests;
