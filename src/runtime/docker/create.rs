//! Builds the engine's create request, and identifies containers by their labels.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bollard::models::{
    ContainerCreateBody, HostConfig, Mount, MountBindOptions, MountType, MountVolumeOptions,
    MountVolumeOptionsDriverConfig,
};
use quorate_model::{Epoch, JobVersion, Name, Slot, Volume};

use super::options;
use crate::config::LogLimits;
use crate::fault::Fault;
use crate::unit::{Owner, Unit};
use crate::work::Work;

/// The CPU shares of a container that sets none, under cgroup v1.
const DEFAULT_SHARES: u64 = 1_024;
/// The shares that reach cgroup v2's default weight of 100 with every OCI runtime. Older ones turn 1,024 into 39.
const DEFAULT_SHARES_V2: u64 = 2_600;
const MAX_SHARES: u64 = 262_144;
/// One processor, in the unit of the engine's CPU limit.
const CPU: i64 = 1_000_000_000;

/// Builds the create request.
///
/// # Errors
/// A permanent fault if an option is malformed.
pub(super) fn body(work: &Work, logs: LogLimits) -> Result<ContainerCreateBody, Fault> {
    let spec = &work.spec;
    let some = |list: &[String]| (!list.is_empty()).then(|| list.to_vec());
    let mut env = spec.env.clone();
    env.extend(work.secrets.env.clone());
    let mut body = ContainerCreateBody {
        image: spec.image.is_some().then(|| spec.pinned_image()),
        entrypoint: some(&spec.command),
        cmd: some(&spec.args),
        env: Some(env.iter().map(|(key, value)| format!("{key}={value}")).collect()),
        user: spec.user.clone(),
        working_dir: spec.workdir.clone(),
        labels: Some(labels(&work.unit)),
        stop_signal: Some(spec.stop.signal.clone()).filter(|signal| !signal.is_empty()),
        stop_timeout: i64::try_from(spec.stop.grace.as_secs()).ok(),
        host_config: Some(host_config(work)),
        ..ContainerCreateBody::default()
    };
    options::apply_container(&mut body, spec.options.clone(), logs)?;
    if let Some(name) = spec.engine_name() {
        body.labels.get_or_insert_default().insert(super::names::LABEL.to_owned(), name.to_owned());
    }
    options::apply_task(&mut body, work.options.clone(), &work.ports);
    Ok(body)
}

/// Brings the CPU limit into the range that an engine with `cpus` processors accepts.
pub(super) fn fit_cpu_limit(host: &mut HostConfig, cpus: Option<i64>) {
    let max = cpus.filter(|cpus| *cpus > 0).map_or(i64::MAX, |cpus| cpus.saturating_mul(CPU));
    host.nano_cpus = host.nano_cpus.map(|limit| limit.clamp(CPU / 100, max));
}

/// The CPU weight for a reservation: that of a container without one, and as much again for each reserved processor.
pub(super) fn cpu_shares(reserved_millis: u64, has_cgroup_v2: bool) -> Option<i64> {
    let default = if has_cgroup_v2 { DEFAULT_SHARES_V2 } else { DEFAULT_SHARES };
    let shares = default + default.saturating_mul(reserved_millis) / 1_000;
    i64::try_from(shares.min(MAX_SHARES)).ok().filter(|_| reserved_millis > 0)
}

pub(super) fn host_config(work: &Work) -> HostConfig {
    let limit = work.spec.limit;
    // 0 means unlimited, so leave the field out.
    let amount = |value: u64| (value > 0).then(|| i64::try_from(value).unwrap_or(i64::MAX));
    HostConfig {
        nano_cpus: amount(limit.cpu_millis.saturating_mul(1_000_000)),
        memory: amount(limit.memory_bytes),
        pids_limit: amount(limit.pids),
        mounts: Some(mounts(work)),
        ..HostConfig::default()
    }
}

fn mounts(work: &Work) -> Vec<Mount> {
    let mounts = work.spec.mounts.iter().filter_map(|mount| Some((mount, work.volumes.get(&mount.volume)?)));
    let mounts = mounts.map(|(mount, volume)| {
        let base = Mount {
            target: Some(mount.target.clone()),
            read_only: Some(mount.read_only),
            ..Mount::default()
        };
        if let Some(shared) = shared_tmpfs(work, &mount.volume) {
            return Mount { target: base.target, read_only: base.read_only, ..shared };
        }
        match volume.clone() {
            Volume::Bind { source } => Mount { typ: Some(MountType::BIND), source: Some(source), ..base },
            Volume::Named { source, options } => Mount {
                typ: Some(MountType::VOLUME),
                source: Some(source),
                volume_options: options::volume(options),
                ..base
            },
            Volume::Tmpfs { size_bytes } => {
                // The engine refuses a read-only anonymous volume.
                if mount.read_only {
                    return Mount { typ: Some(MountType::TMPFS), ..base };
                }
                Mount { typ: Some(MountType::VOLUME), volume_options: Some(tmpfs(size_bytes)), ..base }
            }
        }
    });
    let secrets =
        work.secrets.mounts.iter().filter(|(_, target)| !super::seed::is_copied(&work.spec, target));
    mounts.chain(secrets.map(|(source, target)| read_only_bind(source, target))).collect()
}

/// Mounts a file or directory of the agent's.
pub(super) fn read_only_bind(source: &Path, target: &str) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(source.to_string_lossy().into_owned()),
        target: Some(target.to_owned()),
        read_only: Some(true),
        // A recursively read-only mount, the default since Docker 25, would keep the `noexec` of `/run`.
        bind_options: Some(MountBindOptions { read_only_non_recursive: Some(true), ..Default::default() }),
        ..Mount::default()
    }
}

/// The mount, without a target, of a tmpfs volume that several containers may share. `None` for any other volume.
pub(super) fn shared_tmpfs(work: &Work, volume: &Name) -> Option<Mount> {
    let main = work.unit.sibling(work.sandbox.main.as_ref()?);
    let Volume::Tmpfs { size_bytes } = work.volumes.get(volume)? else { return None };
    // There is nothing to share, and the engine could not mount files inside a read-only volume.
    if work.sandbox.unwritten.contains(volume) {
        return None;
    }
    let mut labels = labels(&main);
    labels.insert(super::unused::TMPFS_LABEL.to_owned(), volume.to_string());
    Some(Mount {
        typ: Some(MountType::VOLUME),
        source: Some(format!("{main}.{volume}")),
        volume_options: Some(MountVolumeOptions { labels: Some(labels), ..tmpfs(*size_bytes) }),
        ..Mount::default()
    })
}

/// A tmpfs as an anonymous volume, which the engine mounts for each run. Older versions of runc give a plain tmpfs mount
/// the mode of its mount point, which is 755 from the second start on.
fn tmpfs(size_bytes: u64) -> MountVolumeOptions {
    let size = if size_bytes > 0 { format!(",size={size_bytes}") } else { String::new() };
    let flags = format!("nosuid,nodev,noexec,mode=1777{size}");
    let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", flags.as_str())];
    let driver = MountVolumeOptionsDriverConfig {
        name: Some("local".to_owned()),
        options: Some(options.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
    };
    MountVolumeOptions { no_copy: Some(true), driver_config: Some(driver), ..MountVolumeOptions::default() }
}

/// Label filters that match all containers of a node.
pub(super) fn owner_labels(owner: &Owner) -> Vec<String> {
    vec![format!("quorate.cluster={}", owner.cluster), format!("quorate.node={}", owner.node)]
}

pub(super) fn labels(unit: &Unit) -> HashMap<String, String> {
    let labels = [
        ("quorate.cluster", unit.owner.cluster.to_string()),
        ("quorate.node", unit.owner.node.to_string()),
        ("quorate.epoch", unit.epoch.to_string()),
        ("quorate.task", unit.task.to_string()),
        ("quorate.container", unit.container.to_string()),
        ("quorate.namespace", unit.namespace.to_string()),
        ("quorate.job", unit.job.to_string()),
        ("quorate.version", unit.version.to_string()),
        ("quorate.slot", unit.slot.to_string()),
    ];
    labels.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Parses the unit from container labels. `None` if Quorate did not create the container.
pub(super) fn read_labels(labels: &HashMap<String, String>) -> Option<Unit> {
    let text = |key: &str| labels.get(&format!("quorate.{key}"));
    let name = |key: &str| Name::parse(key, text(key)?).ok();
    Some(Unit {
        owner: Owner { cluster: Arc::from(text("cluster")?.as_str()), node: name("node")? },
        epoch: Epoch(text("epoch")?.parse().ok()?),
        task: text("task")?.parse().ok()?,
        container: name("container")?,
        namespace: name("namespace")?,
        job: name("job")?,
        version: JobVersion(text("version")?.parse().ok()?),
        slot: Slot(text("slot")?.parse().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unit::testing::unit;
    use quorate_model::{ContainerSpec, Limits, Port, Resources, StopPolicy};
    use std::collections::BTreeMap;
    use std::time::Duration;

    fn name(text: &str) -> Name {
        Name::parse("name", text).unwrap()
    }

    fn work() -> Work {
        let mount = |volume: &str, read_only| quorate_model::Mount {
            volume: name(volume),
            target: format!("/{volume}"),
            read_only,
        };
        let spec = ContainerSpec {
            image: Some("busybox:1".to_owned()),
            command: vec!["httpd".to_owned()],
            env: BTreeMap::from([("A".to_owned(), "b=c".to_owned())]),
            user: Some("1000:1000".to_owned()),
            workdir: Some("/work".to_owned()),
            mounts: vec![mount("host", true), mount("data", false), mount("scratch", false)],
            reserve: Resources { cpu_millis: 500, memory_bytes: 0 },
            limit: Limits { cpu_millis: 1_500, memory_bytes: 64 << 20, pids: 100 },
            stop: StopPolicy { signal: "SIGINT".to_owned(), grace: Duration::from_secs(7) },
            ..ContainerSpec::default()
        };
        let volumes = [
            ("host", Volume::Bind { source: "/srv".to_owned() }),
            ("data", Volume::Named { source: "shop-data".to_owned(), options: Default::default() }),
            ("scratch", Volume::Tmpfs { size_bytes: 1 << 20 }),
        ];
        let ports = [
            ("http", Port { container: 80, host: Some(8080), udp: false, options: Default::default() }),
            ("alt", Port { container: 80, host: Some(8081), udp: false, options: Default::default() }),
            ("dns", Port { container: 53, host: None, udp: true, options: Default::default() }),
        ];
        Work {
            unit: unit(7),
            secrets: Default::default(),
            sandbox: Default::default(),
            options: Default::default(),
            spec,
            volumes: volumes.into_iter().map(|(key, volume)| (name(key), volume)).collect(),
            ports: ports.into_iter().map(|(key, port)| (name(key), port)).collect(),
        }
    }

    #[test]
    fn a_job_without_options_sets_nothing_else_in_the_request() {
        let body = body(&work(), LogLimits { file_bytes: 1_000, files: 2 }).unwrap();
        let expected = serde_json::json!({
            "Image": "busybox:1", "Entrypoint": ["httpd"], "Env": ["A=b=c"], "User": "1000:1000",
            "WorkingDir": "/work", "StopSignal": "SIGINT", "StopTimeout": 7,
            "Labels": labels(&unit(7)), "ExposedPorts": {"80/tcp": {}, "53/udp": {}},
            "HostConfig": {
                "NanoCpus": 1_500_000_000, "Memory": 64 << 20, "PidsLimit": 100,
                "PortBindings": {"80/tcp": [{"HostPort": "8081"}, {"HostPort": "8080"}]},
                "Mounts": [
                    {"Type": "bind", "Source": "/srv", "Target": "/host", "ReadOnly": true},
                    {"Type": "volume", "Source": "shop-data", "Target": "/data", "ReadOnly": false},
                    {"Type": "volume", "Target": "/scratch", "ReadOnly": false, "VolumeOptions": tmpfs(1 << 20)},
                ],
                "LogConfig": {"Type": "json-file", "Config": {"max-size": "1000", "max-file": "2"}},
            },
        });
        assert_eq!(serde_json::to_value(body).unwrap(), expected);
    }

    #[test]
    fn a_reservation_never_lowers_the_cpu_weight() {
        let weight_in_older_runc = |shares: i64| 1 + (shares - 2) * 9_999 / 262_142;
        let millis = [1, 500, 2_000, u64::MAX];
        assert_eq!(millis.map(|millis| cpu_shares(millis, false).unwrap()), [1_025, 1_536, 3_072, 262_144]);
        let weights = millis.map(|millis| weight_in_older_runc(cpu_shares(millis, true).unwrap()));
        assert_eq!(weights, [100, 149, 298, 10_000]);
        assert_eq!(cpu_shares(0, true), None);
    }

    #[test]
    fn a_bare_container_has_no_limits() {
        let bare = Work { spec: ContainerSpec::default(), ..work() };
        let host = body(&bare, LogLimits::default()).unwrap().host_config.unwrap();
        assert_eq!((host.nano_cpus, host.memory, host.pids_limit, host.cpu_shares), (None, None, None, None));
    }

    #[test]
    fn labels_round_trip_and_incomplete_ones_are_ignored() {
        let labels = labels(&unit(7));
        assert_eq!(read_labels(&labels), Some(unit(7)));
        let mut torn = labels;
        torn.remove("quorate.job");
        assert_eq!(read_labels(&torn), None);
    }
}
