//! Validation of `engine` and `mountOptions`.

use std::collections::BTreeSet;

use super::{EngineOptions, FilesOptions, MountOptions};
use crate::{ContainerSpec, InvalidList, JobSpec, Volume, secret::is_valid_target, template};

/// The flags of a tmpfs that give no access to the node. `bind` and `dev` would.
const TMPFS_FLAGS: [&str; 11] = [
    "exec",
    "noexec",
    "suid",
    "nosuid",
    "nodev",
    "atime",
    "noatime",
    "nodiratime",
    "relatime",
    "strictatime",
    "sync",
];

impl JobSpec {
    /// The mount options of all containers.
    pub fn mount_options(&self) -> impl Iterator<Item = &MountOptions> {
        self.containers.values().flat_map(|container| &container.options.mount_options)
    }
}

pub(super) fn check(spec: &JobSpec, out: &mut InvalidList) {
    for (name, container) in &spec.containers {
        if let Some(engine) = &container.options.engine {
            check_engine(&format!("containers.{name}.engine"), engine, container, out);
        }
        let mut seen = BTreeSet::new();
        for (index, options) in container.options.mount_options.iter().enumerate() {
            let path = format!("containers.{name}.mountOptions[{index}]");
            let target = &options.target;
            let mount = container.mounts.iter().find(|mount| mount.target == *target);
            if mount.is_none() {
                out.push(
                    format!("{path}.target"),
                    format!("nothing is mounted at {target:?}: add it under mounts"),
                );
            } else if !seen.insert(target) {
                out.push(format!("{path}.target"), format!("{target:?} is listed twice"));
            } else if let Some(volume) = mount.and_then(|mount| spec.volumes.get(&mount.volume)) {
                check_mount(&path, options, volume, out);
                if let Some(files) = &options.files {
                    let read_only = mount.is_some_and(|mount| mount.read_only);
                    check_files(&format!("{path}.files"), files, volume, read_only, out);
                }
            }
        }
    }
}

fn check_engine(path: &str, engine: &EngineOptions, container: &ContainerSpec, out: &mut InvalidList) {
    let score = &engine.oom_score_adjust;
    let limit = container.limit.memory_bytes;
    let is_cpu_range = |range: &str| range.splitn(2, '-').all(|number| number.parse::<u16>().is_ok());
    let rules = [
        (
            "oomScoreAdjust",
            score.is_empty() || matches!(score.parse::<i16>(), Ok(-1000..=1000)),
            "must be a number from -1000 to 1000",
        ),
        (
            "cpuSet",
            engine.cpu_set.is_empty() || engine.cpu_set.split(',').all(is_cpu_range),
            "must list processors, as in 0-3,6",
        ),
        (
            "memoryAndSwap",
            engine.memory_and_swap == 0
                || ((1..=engine.memory_and_swap).contains(&limit) && !engine.unlimited_swap),
            "needs a memory limit that is no larger, and excludes unlimitedSwap",
        ),
        (
            "memorySoftLimit",
            limit == 0 || engine.memory_soft_limit <= limit,
            "must not exceed the memory limit",
        ),
        ("ioWeight", !(1..10).contains(&engine.io_weight), "must be from 10 to 1000"),
        ("cpuShares", engine.cpu_shares != 1, "must be at least 2"),
    ];
    for (field, _, reason) in rules.into_iter().filter(|(_, holds, _)| !holds) {
        out.push(format!("{path}.{field}"), reason);
    }
}

fn check_mount(path: &str, options: &MountOptions, volume: &Volume, out: &mut InvalidList) {
    let bind = matches!(volume, Volume::Bind { .. });
    let tmpfs = matches!(volume, Volume::Tmpfs { .. });
    let colon =
        options.target.contains(':') || matches!(volume, Volume::Bind { source } if source.contains(':'));
    let suffix = template::substitute(&options.name_suffix, |_| Ok(String::new())).unwrap_or_default();
    let is_flag = |flag: &String| match flag.split_once('=') {
        Some((key, value)) => {
            matches!(key, "mode" | "uid" | "gid" | "nr_inodes") && value.parse::<u32>().is_ok()
        }
        None => TMPFS_FLAGS.contains(&flag.as_str()),
    };
    let rules = [
        (
            "createSource",
            !options.create_source || (bind && !colon),
            "needs a bind mount without : in its paths",
        ),
        (
            "relabel",
            options.relabel.is_empty() || !(tmpfs || colon),
            "needs a bind mount or volume without : in its paths",
        ),
        ("propagation", options.propagation.is_empty() || bind, "applies only to a bind mount"),
        ("holdsData", !options.holds_data || bind, "applies only to a bind mount"),
        ("noCopy", !options.no_copy || !(bind || tmpfs), "applies only to a volume"),
        (
            "subpath",
            options.subpath.is_empty()
                || (is_valid_target(&options.subpath)
                    && !(bind || tmpfs || options.subpath.starts_with('/'))),
            "must be a relative path within a volume",
        ),
        (
            "nameSuffix",
            options.name_suffix.is_empty()
                || (matches!(volume, Volume::Named { .. })
                    && suffix.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))),
            "applies only to a volume of the engine, and may have letters, digits, _.- and runtime variables",
        ),
        (
            "nameSuffix",
            options.name_suffix.is_empty()
                || !matches!(volume, Volume::Named { options, .. } if options.is_managed()),
            "does not apply to a cluster volume: set perSlot on the volume to give each replica its own",
        ),
        (
            "tmpfsFlags",
            options.tmpfs_flags.iter().all(|flag| tmpfs && is_flag(flag)),
            "applies only to a tmpfs, with flags such as exec, suid, noatime, mode=750, uid=1000 and gid=1000",
        ),
    ];
    for (field, _, reason) in rules.into_iter().filter(|(_, holds, _)| !holds) {
        out.push(format!("{path}.{field}"), reason);
    }
}

fn check_files(path: &str, files: &FilesOptions, volume: &Volume, read_only: bool, out: &mut InvalidList) {
    let can_hold_files = match volume {
        Volume::Named { options, .. } => !options.has_driver(),
        Volume::Tmpfs { .. } => read_only,
        Volume::Bind { .. } => false,
    };
    if !can_hold_files {
        out.push(path, "needs a volume without a driver, or a read-only tmpfs");
    }
    if !crate::files::is_valid_path(files.path.as_bytes()) {
        out.push(format!("{path}.path"), "must be a relative path within the directory");
    }
}
