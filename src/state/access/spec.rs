//! The permissions that a job spec needs in addition to `write job`.
//!
//! The structs are destructured exhaustively, so that a new field does not compile until it is classified here.

use quorate_model::{
    ContainerSpec, JobSpec, RuntimeKind, Volume,
    options::{
        ContainerOptions, ImagePullOptions, LogOptions, NetworkOptions, SecurityOptions, TaskOptions,
        VolumeOptions,
    },
};

use super::Permission;
use crate::State;

/// Security options that weaken nothing.
const CONFINING: [&str; 3] = ["no-new-privileges=true", "seccomp=builtin", "writable-cgroups=false"];
/// The other log drivers make the engine open sockets or files of the job's choice.
const LOCAL_LOG_DRIVERS: [&str; 4] = ["", "json-file", "local", "none"];

/// A permission that one field of a spec needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement<'a> {
    /// The permission.
    pub permission: Permission,
    /// Where it is needed; `None` means in all namespaces.
    pub namespace: Option<&'a str>,
    /// The field's path in a job file.
    pub field: String,
}

/// The first requirement of `spec` for which `allows` is false.
#[must_use]
pub fn missing<'a>(
    state: &State,
    spec: &'a JobSpec,
    allows: impl Fn(Permission, Option<&str>) -> bool,
) -> Option<Requirement<'a>> {
    let JobSpec {
        namespace,
        volumes,
        containers,
        task_options: TaskOptions { network },
        name: _,
        kind: _,
        priority: _,
        labels: _,
        placement: _,
        restart: _,
        reschedule: _,
        ports: _,
        job_options: _,
    } = spec;
    let namespace = Some(namespace.as_str());
    let lacks = |permission| !allows(permission, namespace);
    let needs = |permission, field| Some(Requirement { permission, namespace, field });
    if network.as_ref().is_some_and(|NetworkOptions { mode }| mode == "host")
        && lacks(Permission::UseHostNamespace)
    {
        return needs(Permission::UseHostNamespace, "network.mode".to_owned());
    }
    for (name, container) in containers {
        if let Some((_, permission, field)) =
            of_container(container).find(|(used, one, _)| *used && lacks(*one))
        {
            return needs(permission, format!("containers.{name}.{field}"));
        }
    }
    volumes.iter().find_map(|(name, volume)| match volume {
        Volume::Bind { source: _ } if lacks(Permission::UseHostMount) => {
            needs(Permission::UseHostMount, format!("volumes.{name}"))
        }
        Volume::Named { source, options: _ } if !allows(Permission::UseVolume, owner(source)) => {
            let field = format!("volumes.{name}.source");
            Some(Requirement { permission: Permission::UseVolume, namespace: owner(source), field })
        }
        Volume::Named { source, options }
            if lacks(Permission::UseHostDriver)
                && (has_driver(options) || has_driver_elsewhere(state, source)) =>
        {
            needs(Permission::UseHostDriver, format!("volumes.{name}"))
        }
        Volume::Bind { .. } | Volume::Named { .. } | Volume::Tmpfs { size_bytes: _ } => None,
    })
}

/// An engine has one set of volume names. `NAMESPACE_NAME` belongs to that namespace, and other names to all.
fn owner(source: &str) -> Option<&str> {
    source.split_once('_').map(|(namespace, _)| namespace)
}

fn has_driver(VolumeOptions { driver, driver_options }: &VolumeOptions) -> bool {
    !matches!(driver.as_str(), "" | "local") || !driver_options.is_empty()
}

/// A volume keeps the options that it was created with, so its name alone can reach a host path.
fn has_driver_elsewhere(state: &State, name: &str) -> bool {
    let mut volumes = state.jobs().flat_map(|job| job.specs.values()).flat_map(|spec| spec.volumes.values());
    volumes.any(
        |volume| matches!(volume, Volume::Named { source, options } if source == name && has_driver(options)),
    )
}

/// Whether a field is used, its permission and its path.
type Field = (bool, Permission, &'static str);

fn of_container(container: &ContainerSpec) -> impl Iterator<Item = Field> {
    let ContainerSpec {
        runtime,
        options,
        image: _,
        digest: _,
        pull: _,
        command: _,
        args: _,
        env: _,
        user: _,
        workdir: _,
        mounts: _,
        reserve: _,
        limit: _,
        stop: _,
    } = container;
    let on_host = match runtime {
        RuntimeKind::Process => true,
        RuntimeKind::Docker | RuntimeKind::Fake => false,
    };
    std::iter::once((on_host, Permission::UseHostProcess, "runtime")).chain(of_options(options))
}

fn of_options(options: &ContainerOptions) -> impl Iterator<Item = Field> {
    let ContainerOptions {
        security,
        devices,
        pid,
        ipc,
        logs,
        secrets,
        configs,
        image_pull,
        // Derived from the references above when the job is stored.
        pinned_versions: _,
        hostname: _,
        container_labels: _,
        init: _,
        ulimits: _,
        // The engine accepts only those of the container's own namespaces.
        sysctls: _,
        shm_size: _,
        extra_hosts: _,
        dns: _,
        groups: _,
        tty: _,
        expand_variables: _,
        // Probes and hooks reach only the task itself.
        health: _,
        stop: _,
    } = options;
    let log_driver =
        logs.as_ref().is_some_and(|LogOptions { driver, options: _, max_size: _, max_files: _ }| {
            !LOCAL_LOG_DRIVERS.contains(&driver.as_str())
        });
    let pull_secret = image_pull.as_ref().is_some_and(|ImagePullOptions { secret }| !secret.is_empty());
    security.iter().flat_map(of_security).chain([
        (!devices.is_empty(), Permission::UseHostDevice, "devices"),
        (pid == "host", Permission::UseHostNamespace, "pid"),
        (ipc == "host", Permission::UseHostNamespace, "ipc"),
        (log_driver, Permission::UseHostDriver, "logs.driver"),
        (!secrets.is_empty(), Permission::UseSecret, "secrets"),
        (pull_secret, Permission::UseSecret, "imagePull.secret"),
        (!configs.is_empty(), Permission::UseConfig, "configs"),
    ])
}

fn of_security(security: &SecurityOptions) -> [Field; 3] {
    let SecurityOptions {
        cap_add,
        privileged,
        options,
        cap_drop: _,
        read_only_root: _,
        no_new_privileges: _,
    } = security;
    let unconfined = options.iter().any(|option| !CONFINING.contains(&option.as_str()));
    [
        (*privileged, Permission::UseHostPrivileged, "security.privileged"),
        (unconfined, Permission::UseHostPrivileged, "security.options"),
        (!cap_add.is_empty(), Permission::UseHostCapability, "security.capAdd"),
    ]
}
