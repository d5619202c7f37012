//! The permissions that a job spec needs in addition to `write job`.
//!
//! The structs are destructured exhaustively, so that a new field does not compile until it is classified here.
//! [`super::change`] has the rules that apply only to what a write changes.

use quorate_model::{
    ContainerSpec, JobSpec, RuntimeKind, Volume,
    options::{
        ContainerOptions, EngineOptions, Hook, ImagePullOptions, JobOptions, LogOptions, MountOptions,
        NetworkOptions, Route, RouteTls, SecurityOptions, StopOptions, TaskOptions, VolumeOptions,
    },
};

use super::Permission;
use crate::State;

/// Security options that weaken nothing.
const CONFINING: [&str; 3] = ["no-new-privileges=true", "seccomp=builtin", "writable-cgroups=false"];
/// The other log drivers make the engine open sockets or files of the job's choice.
pub(super) const LOCAL_LOG_DRIVERS: [&str; 4] = ["", "json-file", "local", "none"];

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
        task_options: TaskOptions { network, networks: _, one_off: _ },
        name: _,
        kind: _,
        priority: _,
        labels: _,
        placement: _,
        restart: _,
        reschedule: _,
        // See `change`.
        ports: _,
        job_options,
    } = spec;
    let namespace = Some(namespace.as_str());
    let lacks = |permission| !allows(permission, namespace);
    let needs = |permission, field| Some(Requirement { permission, namespace, field });
    if network.as_ref().is_some_and(|NetworkOptions { mode }| mode == "host")
        && lacks(Permission::UseHostNamespace)
    {
        return needs(Permission::UseHostNamespace, "network.mode".to_owned());
    }
    if let Some(index) = route_with_secret(job_options).filter(|_| lacks(Permission::UseSecret)) {
        return needs(Permission::UseSecret, format!("routes[{index}].tls.secret"));
    }
    if let Some((field, _)) = spec.user_secrets().next().filter(|_| lacks(Permission::UseSecret)) {
        return needs(Permission::UseSecret, field);
    }
    for (name, container) in containers {
        if let Some((_, permission, field)) =
            of_container(container).find(|(used, one, _)| *used && lacks(*one))
        {
            return needs(permission, format!("containers.{name}.{field}"));
        }
    }
    for (name, volume) in volumes {
        if let Volume::Named { source, options } = volume
            && let Some(permission) = of_cluster_volume(state, spec, (source, options), lacks)
        {
            return needs(permission, format!("volumes.{name}"));
        }
    }
    volumes.iter().find_map(|(name, volume)| match volume {
        Volume::Bind { source: _ } if lacks(Permission::UseHostMount) => {
            needs(Permission::UseHostMount, format!("volumes.{name}"))
        }
        Volume::Named { source: _, options } if options.is_managed() => None,
        Volume::Named { source, options: _ } if !allows(Permission::UseVolume, owner(source)) => {
            let field = format!("volumes.{name}.source");
            Some(Requirement { permission: Permission::UseVolume, namespace: owner(source), field })
        }
        Volume::Named { source, options }
            if lacks(Permission::UseHostDriver)
                && (options.has_driver() || has_driver_elsewhere(state, source)) =>
        {
            needs(Permission::UseHostDriver, format!("volumes.{name}"))
        }
        Volume::Bind { .. } | Volume::Named { .. } | Volume::Tmpfs { size_bytes: _ } => None,
    })
}

/// The index of the first route whose certificate is a secret.
fn route_with_secret(options: &JobOptions) -> Option<usize> {
    let JobOptions {
        routes,
        // See `super::backups`.
        backup: _,
        survive: _,
        // They describe paths, which need a permission themselves.
        shared_paths: _,
        scratch_paths: _,
        // These affect only the job itself and the jobs of its namespace.
        standby: _,
        update: _,
        migrate: _,
        depends_on: _,
        on_node_loss: _,
        placement: _,
        stack: _,
        service: _,
        image_volumes: _,
        failover_time: _,
        image_updates: _,
        indexed: _,
        deadline: _,
        keep_finished: _,
        periodic: _,
        parameters: _,
        payload: _,
    } = options;
    routes.iter().position(
        |Route {
             tls,
             // See `JobSpec::user_secrets`. Forward authentication reaches only the job's own namespace.
             rules: _,
             host: _,
             path: _,
             port: _,
             strip_prefix: _,
             protocol: _,
             timeout: _,
             sticky: _,
             partial_match: _,
             exact_path: _,
             host_pattern: _,
             path_pattern: _,
             backend_tls: _,
         }| {
            tls.iter().any(|RouteTls { secret, acme: _, wildcard: _, allow_http: _ }| !secret.is_empty())
        },
    )
}

/// An engine has one set of volume names. `NAMESPACE_NAME` belongs to that namespace, and other names to all.
fn owner(source: &str) -> Option<&str> {
    source.split_once('_').map(|(namespace, _)| namespace)
}

/// The permission that is missing to mount a cluster volume, by request or by a plain name that is one.
fn of_cluster_volume(
    state: &State,
    spec: &JobSpec,
    (source, options): (&str, &VolumeOptions),
    lacks: impl Fn(Permission) -> bool,
) -> Option<Permission> {
    // `has_driver` covers the first two.
    let VolumeOptions {
        driver: _,
        driver_options: _,
        per_slot,
        managed: _,
        size: _,
        class: _,
        external: _,
        shared: _,
        labels: _,
        replication: _,
    } = options;
    let stem = if *per_slot { format!("{}.{source}", spec.name) } else { source.to_owned() };
    let named = state.volume(spec.namespace.as_str(), &stem);
    if !options.is_managed() && named.is_none() {
        return None;
    }
    let mut stored =
        state.list::<crate::pb::VolumeRecord>(&format!("{}/{stem}.", spec.namespace)).chain(named);
    let driver = options.has_driver()
        || stored.any(|volume| !volume.spec().driver.is_empty())
        || has_driver_elsewhere(state, source);
    std::iter::once(Permission::UseVolume)
        .chain(driver.then_some(Permission::UseHostDriver))
        .find(|one| lacks(*one))
}

/// A volume keeps the options that it was created with, so its name alone can reach a host path.
fn has_driver_elsewhere(state: &State, name: &str) -> bool {
    let mut records = state.list::<crate::pb::VolumeRecord>("").map(crate::pb::VolumeRecord::spec);
    records.any(|volume| !volume.driver.is_empty() && volume.engine_name() == name) || state.jobs().flat_map(|job| job.specs.values()).any(|spec| {
        let suffixed = spec.mount_options().any(|options| !options.name_suffix.is_empty());
        let names = |source: &str| source == name || (suffixed && name.starts_with(source));
        spec.volumes
            .values()
            .any(|volume| matches!(volume, Volume::Named { source, options } if names(source) && options.has_driver()))
    })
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
        engine,
        mount_options,
        // Derived from the references above when the job is stored.
        pinned_versions: _,
        hook: _,
        order: _,
        hook_timeout: _,
        // The node's operator chose to offer these devices, and quotas limit them.
        resources: _,
        hostname: _,
        container_labels: _,
        init: _,
        // `ranges` checks these two, the log options and the engine's weights.
        ulimits: _,
        sysctls: _,
        // It counts as the container's memory.
        shm_size: _,
        extra_hosts: _,
        dns: _,
        groups: _,
        tty: _,
        expand_variables: _,
        // Probes reach only the task itself.
        health: _,
        stop,
        post_start,
    } = options;
    let is_privileged =
        |Hook { privileged, exec: _, timeout: _, user: _, workdir: _, env: _ }: &Hook| *privileged;
    let stops_privileged = stop
        .iter()
        .flat_map(|StopOptions { pre_stop, hooks }| pre_stop.iter().chain(hooks))
        .any(is_privileged);
    let log_driver =
        logs.as_ref().is_some_and(|LogOptions { driver, options: _, max_size: _, max_files: _ }| {
            !LOCAL_LOG_DRIVERS.contains(&driver.as_str())
        });
    let pull_secret = image_pull.as_ref().is_some_and(|ImagePullOptions { secret }| !secret.is_empty());
    let engine = engine.as_deref().into_iter().flat_map(of_engine);
    security.iter().flat_map(of_security).chain(engine).chain(mount_options.iter().flat_map(of_mount)).chain(
        [
            (!devices.is_empty(), Permission::UseHostDevice, "devices"),
            (post_start.iter().any(is_privileged), Permission::UseHostPrivileged, "postStart"),
            (stops_privileged, Permission::UseHostPrivileged, "stop"),
            (pid == "host", Permission::UseHostNamespace, "pid"),
            (ipc == "host", Permission::UseHostNamespace, "ipc"),
            (log_driver, Permission::UseHostDriver, "logs.driver"),
            (!secrets.is_empty(), Permission::UseSecret, "secrets"),
            (pull_secret, Permission::UseSecret, "imagePull.secret"),
            (!configs.is_empty(), Permission::UseConfig, "configs"),
        ],
    )
}

fn of_mount(options: &MountOptions) -> [Field; 2] {
    let MountOptions {
        name_suffix,
        files,
        // These need a bind mount to reach the node, or are validated to stay within the volume.
        target: _,
        create_source: _,
        holds_data: _,
        propagation: _,
        relabel: _,
        no_copy: _,
        subpath: _,
        tmpfs_flags: _,
    } = options;
    [
        // A suffix can name a volume that another job created with a driver.
        (!name_suffix.is_empty(), Permission::UseHostDriver, "mountOptions"),
        (files.is_some(), Permission::UseConfig, "mountOptions"),
    ]
}

fn of_engine(engine: &EngineOptions) -> [Field; 11] {
    let EngineOptions {
        oci_runtime,
        oom_score_adjust,
        oom_kill_disable,
        cgroup,
        cgroup_parent,
        uts,
        userns,
        device_rules,
        device_requests,
        storage_options,
        container_name,
        stdin_open: _,
        no_entrypoint: _,
        domain_name: _,
        platform: _,
        cpu_shares: _,
        cpu_set: _,
        memory_soft_limit: _,
        memory_and_swap: _,
        unlimited_swap: _,
        swappiness: _,
        io_weight: _,
        unset_env: _,
        image_shell: _,
    } = engine;
    [
        (!oci_runtime.is_empty(), Permission::UseHostDriver, "engine.ociRuntime"),
        (!storage_options.is_empty(), Permission::UseHostDriver, "engine.storageOptions"),
        (oom_score_adjust.starts_with('-'), Permission::UseHostPrivileged, "engine.oomScoreAdjust"),
        (*oom_kill_disable, Permission::UseHostPrivileged, "engine.oomKillDisable"),
        (cgroup == "host", Permission::UseHostNamespace, "engine.cgroup"),
        (!cgroup_parent.is_empty(), Permission::UseHostNamespace, "engine.cgroupParent"),
        (!uts.is_empty(), Permission::UseHostNamespace, "engine.uts"),
        (!userns.is_empty(), Permission::UseHostNamespace, "engine.userns"),
        // The engine's names are common to all namespaces, so they take the same permission as its socket.
        (!container_name.is_empty(), Permission::UseHostMount, "engine.containerName"),
        (!device_rules.is_empty(), Permission::UseHostDevice, "engine.deviceRules"),
        (!device_requests.is_empty(), Permission::UseHostDevice, "engine.deviceRequests"),
    ]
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
