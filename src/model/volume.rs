//! Cluster volumes as job specs request them.

mod paths;

use std::collections::BTreeMap;

pub use self::paths::{Exemption, bind_device, contains, is_interface, is_system_path, normalize};
use crate::{Invalid, InvalidList, JobSpec, Name, Slot, Volume, VolumeOptions, node::check_labels, quantity};

/// The class of a volume that names neither a class nor a driver. Every node has it.
pub const DEFAULT_CLASS: &str = "local";
/// The smallest size that leaves room for data beside an ext4 journal.
pub const MIN_SIZE: u64 = 8 << 20;
/// The largest size.
pub const MAX_SIZE: u64 = 16 << 40;
/// The maximum length of a name that a user chooses.
pub const MAX_NAME: usize = 128;
/// The maximum length of an ID, which becomes a file name together with its namespace.
pub const MAX_ID: usize = 190;
/// The maximum total length of a driver and its options.
const MAX_DRIVER_BYTES: usize = 4096;

/// One cluster volume of a job spec.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// Its key in the spec's `volumes`.
    pub key: &'a Name,
    /// The volume's name, or the stem of one name per slot.
    pub source: &'a str,
    /// What it asks for.
    pub options: &'a VolumeOptions,
}

impl Request<'_> {
    /// The name of the volume that the task in `slot` of `spec` mounts.
    #[must_use]
    pub fn name(&self, spec: &JobSpec, slot: Slot) -> String {
        if self.options.per_slot {
            format!("{}.{}.{}", spec.name, self.source, slot.0)
        } else if spec.kind.is_global() && self.options.is_local() && !self.options.external {
            format!("{}.{}", self.source, slot.0)
        } else {
            self.source.to_owned()
        }
    }
}

impl JobSpec {
    /// Its cluster volumes.
    pub fn volume_requests(&self) -> impl Iterator<Item = Request<'_>> {
        self.volumes.iter().filter_map(|(key, volume)| match volume {
            Volume::Named { source, options } if options.is_managed() => {
                Some(Request { key, source, options })
            }
            Volume::Named { .. } | Volume::Bind { .. } | Volume::Tmpfs { .. } => None,
        })
    }

    /// Those that its application replicates among the job's replicas.
    pub fn replicated_volumes(&self) -> impl Iterator<Item = Request<'_>> {
        self.volume_requests().filter(|request| request.options.is_replicated() && request.options.per_slot)
    }

    /// Those that an application replicates among several jobs, each of which is one member.
    pub fn member_volumes(&self) -> impl Iterator<Item = Request<'_>> {
        self.volume_requests().filter(|request| request.options.is_replicated() && !request.options.per_slot)
    }

    /// Whether it has volumes of either kind.
    #[must_use]
    pub fn declares_replication(&self) -> bool {
        self.volume_requests().any(|request| request.options.is_replicated())
    }

    /// The name in `placement.dataGroup`.
    #[must_use]
    pub fn data_group(&self) -> Option<&str> {
        Some(self.job_options.placement.as_ref()?.data_group.as_str()).filter(|name| !name.is_empty())
    }

    /// Whether its replicas replicate any volume among themselves.
    #[must_use]
    pub fn replicates_data(&self) -> bool {
        self.replicated_volumes().next().is_some()
    }

    /// Whether it has a local volume that only the engine knows, so that the slot's history must locate the data.
    #[must_use]
    pub fn has_engine_volume(&self) -> bool {
        self.mount_options().any(|options| options.holds_data) || self.volumes.values().any(
            |volume| matches!(volume, Volume::Named { options, .. } if options.is_local() && !options.is_managed()),
        )
    }

    /// Whether the `VOLUME`s of its images become cluster volumes. Stacks of release 0.2.0 could not ask for that, so it is
    /// the default for every service from a Compose file.
    #[must_use]
    pub fn keeps_image_volumes(&self) -> bool {
        let is_from_compose =
            || !self.job_options.stack.is_empty() && self.labels.contains_key(crate::job::SERVICE_LABEL);
        match self.job_options.image_volumes.as_str() {
            "" => !self.kind.is_batch() && (is_from_compose() || self.promises_data()),
            choice => choice == "keep",
        }
    }

    /// The volumes and paths whose node its tasks follow.
    #[must_use]
    pub fn data_neighbors(&self) -> &[String] {
        self.job_options.placement.as_ref().map_or(&[], |placement| &placement.with_data)
    }

    /// Whether a bind mount of this path holds its data.
    #[must_use]
    pub fn keeps_data_in(&self, path: &str) -> bool {
        self.containers.values().any(|container| {
            let holding = || container.options.mount_options.iter().filter(|options| options.holds_data);
            container.mounts.iter().any(|mount| {
                matches!(self.volumes.get(&mount.volume), Some(Volume::Bind { source }) if source == path)
                    && holding().any(|options| options.target == mount.target)
            })
        })
    }

    /// Whether tasks of one slot on two nodes could write to the same per-slot volume.
    pub(crate) fn has_roaming_volume(&self) -> bool {
        self.volume_requests().any(|request| request.options.per_slot && !request.options.is_local())
    }
}

/// A readable part of a volume name that differs for each text. Changing it would orphan stored volumes.
#[must_use]
pub fn name_part(text: &str) -> String {
    const READABLE_BYTES: usize = 30;
    let plain = text.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let ending = &plain[plain.len().saturating_sub(READABLE_BYTES)..];
    let name = format!("{}-{:08x}", ending.trim_matches('-'), crc32fast::hash(text.as_bytes()));
    name.trim_start_matches('-').to_owned()
}

/// Whether two locations share data: they are equal, or one is a directory above the other.
#[must_use]
pub fn overlaps(one: &str, other: &str) -> bool {
    contains(one, other) || contains(other, one)
}

/// Checks a volume name of up to `max` characters.
///
/// # Errors
/// The engine would not accept it.
pub fn check_name(path: &str, name: &str, max: usize) -> Result<(), Invalid> {
    if name.len() > max {
        return Err(Invalid::new(
            path,
            format!("the volume name is too long: {} bytes, at most {max}", name.len()),
        ));
    }
    let legal = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(legal) {
        return Ok(());
    }
    let rule = "use letters, digits, '_', '.' and '-', and start with a letter or digit";
    Err(Invalid::new(path, format!("invalid volume name {name:?}: {rule}")))
}

/// Checks the options of a cluster volume. `prefix` precedes the paths of errors.
pub fn check_options(prefix: &str, options: &VolumeOptions, out: &mut InvalidList) {
    if options.size != 0 && !(MIN_SIZE..=MAX_SIZE).contains(&options.size) {
        let size = quantity::memory(options.size);
        out.push(format!("{prefix}size"), format!("{size} is out of range: use 8MiB to 16TiB, with a unit"));
    }
    if options.has_driver() && (options.size > 0 || !options.class.is_empty()) {
        let reason =
            "a driver excludes size and class: pass the size as a driver option, or declare a storage class";
        out.push(format!("{prefix}driver"), reason);
    }
    if options.per_slot && options.driver_options.contains_key("device") {
        let reason =
            "every slot would mount the same device: declare a storage class whose options contain {name}";
        out.push(format!("{prefix}perSlot"), reason);
    }
    let bytes = options.driver_options.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    if options.driver.len() + bytes > MAX_DRIVER_BYTES {
        out.push(format!("{prefix}driverOptions"), format!("too long: at most {MAX_DRIVER_BYTES} bytes"));
    }
    check_labels(&format!("{prefix}labels"), &options.labels, out);
}

fn check_replication(spec: &JobSpec, out: &mut InvalidList) {
    for (key, volume) in &spec.volumes {
        let Volume::Named { options, .. } = volume else { continue };
        // A batch, such as a dump, may mount the volume of a member.
        let has_replicas = spec.kind.is_global() || (!spec.kind.is_batch() && spec.kind.width() > 1);
        let reason = if !options.is_replicated() {
            continue;
        } else if !options.per_slot && (has_replicas || !options.is_managed()) {
            "each replica needs a volume of its own: add perSlot: true"
        } else if !options.is_local() {
            "shared storage is not lost with a node: remove replication"
        } else if options.per_slot && (spec.kind.is_global() || spec.kind.is_batch()) {
            "a global job or a batch has no fixed replicas: use a service with replicas"
        } else {
            continue;
        };
        out.push(format!("volumes.{key}.replication"), reason);
    }
}

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    check_replication(spec, out);
    if spec.data_group().is_some() && spec.job_options.stack.is_empty() {
        out.push("placement.dataGroup", "a data group belongs to a stack: set `stack` too");
    }
    let mut seen = BTreeMap::new();
    for request in spec.volume_requests() {
        let Request { key, source, options } = request;
        let path = format!("volumes.{key}.source");
        let longest = request.name(spec, Slot(u32::MAX));
        out.0.extend(check_name(&path, source, MAX_NAME - (longest.len() - source.len())).err());
        if let Some(other) = seen.insert(longest, request).filter(|other| other.options != options) {
            out.push(
                path,
                format!("volumes.{} requests the same volume differently: mount that one", other.key),
            );
        }
        check_options(&format!("volumes.{key}."), options, out);
        if let Some(field) = spec.update_policy().overlap_field().filter(|_| options.per_slot) {
            out.push(
                field,
                format!(
                    "two tasks would write to the per-slot volume {key}: use stop-first without canaries"
                ),
            );
        }
        if spec.allows_fresh_volume() && options.is_local() {
            out.push(
                "placement.allowFreshVolume",
                format!(
                    "a task never leaves the cluster volume {key}: to start afresh, use quorate volume rm"
                ),
            );
        }
    }
}
