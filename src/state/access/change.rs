//! The rules for what a write makes a job run: its ports, its share of the node, and the volumes that it writes.
//!
//! Jobs exist that were stored before these rules, so they do not apply to a spec whose tasks stay as they are.

use std::net::IpAddr;

use quorate_model::{
    Constraint, Invalid, JobSpec, Name, Operator, Port, PortOptions, Slot, Volume, options::PublishOptions,
    volume::Request,
};
use quorate_proto::OWN_PORTS;

use super::{
    Permission, ranges,
    spec::{self, Requirement},
};
use crate::{State, volume::image_volumes};

/// The leader matches each against every node whenever it schedules the job.
const MAX_PATTERNS: usize = 16;

/// Whether the job of `spec` exists and already runs what it says, whatever was resolved when it was stored.
#[must_use]
pub fn keeps_tasks(state: &State, spec: &JobSpec) -> bool {
    let as_written = |spec: &JobSpec| {
        let mut spec = spec.clone();
        for container in spec.containers.values_mut() {
            container.options.pinned_versions.clear();
            container.stop.signal.clear();
        }
        for volume in spec.volumes.values_mut() {
            if let Volume::Named { options, .. } = volume {
                options.external = false;
                options.shared = false;
            }
        }
        spec
    };
    let stored = state.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
    stored.is_some_and(|stored| {
        let stored = as_written(stored);
        let mut wanted = as_written(spec);
        for (name, container) in wanted.containers.iter_mut().filter(|(_, one)| one.digest.is_none()) {
            container.digest = stored.containers.get(name).and_then(|old| old.digest.clone());
        }
        stored.runs_like(&wanted)
    })
}

/// Refuses what no permission allows.
///
/// # Errors
/// The first such field.
pub fn check(state: &State, spec: &JobSpec) -> Result<(), Invalid> {
    let is_pattern =
        |one: &&Constraint| matches!(one.operator, Operator::Matches(_) | Operator::NotMatches(_));
    if spec.placement.constraints.iter().filter(is_pattern).count() > MAX_PATTERNS {
        let reason =
            format!("at most {MAX_PATTERNS} may be regular expressions: join them with |, or use in");
        return Err(Invalid::new("placement.constraints", reason));
    }
    check_own_ports(state, spec)
}

/// Refuses the ports that Quorate listens on. A manager could not start again.
fn check_own_ports(state: &State, spec: &JobSpec) -> Result<(), Invalid> {
    let addresses = || state.managers().flat_map(|one| [&one.api_addr, &one.agent_addr, &one.raft_addr]);
    let configured = || addresses().filter_map(|address| address.rsplit_once(':')?.1.parse::<u16>().ok());
    for (name, port) in &spec.ports {
        let listens = spec.shares_node_network().then(|| port.container_ports());
        let ranges = || port.host_ports().chain(listens.clone().into_iter().flatten());
        if ranges().next().is_none() {
            continue;
        }
        let own: Vec<u16> = configured().chain(OWN_PORTS.iter().copied()).collect();
        if let Some(number) = ranges().find(|number| own.contains(number)) {
            let reason =
                format!("port {number} is one of Quorate's own and cannot be published: choose another port");
            return Err(Invalid::new(format!("ports.{name}"), reason));
        }
    }
    Ok(())
}

/// The first requirement of the ports and numbers of `spec` for which `allows` is false.
#[must_use]
pub fn missing<'a>(
    state: &State,
    spec: &'a JobSpec,
    allows: impl Fn(Permission, Option<&str>) -> bool,
) -> Option<Requirement<'a>> {
    let namespace = Some(spec.namespace.as_str());
    let ports = spec.ports.iter().filter_map(|(name, port)| {
        Some((Permission::UseHostPort, format!("ports.{name} ({})", restricted(state, port)?)))
    });
    let ranges = spec.containers.iter().flat_map(|(name, container)| {
        let beyond = ranges::beyond(&container.options).into_iter();
        beyond.map(move |(permission, field)| (permission, format!("containers.{name}.{field}")))
    });
    let (permission, field) = ports.chain(ranges).find(|(permission, _)| !allows(*permission, namespace))?;
    Some(Requirement { permission, namespace, field })
}

/// Why publishing a port needs `host-port`.
fn restricted(state: &State, port: &Port) -> Option<String> {
    let Port { options: PortOptions { publish, count: _ }, container: _, host: _, udp: _ } = port;
    let address =
        publish.as_ref().and_then(|PublishOptions { host_ip, mode: _ }| host_ip.parse::<IpAddr>().ok());
    // Programs on the node trust what answers on these.
    if let Some(address) = address.filter(|address| address.to_canonical().is_loopback()) {
        return Some(format!("the loopback address {address}"));
    }
    let settings = state.network_settings();
    let closed = port.host_ports().find(|number| !settings.is_open_port((*number).into()))?;
    Some(format!("port {closed}, which is not among the cluster's open ports"))
}

/// A volume can hold a script, so writing to it needs the root-equivalent permissions of the other jobs that mount it.
#[must_use]
pub fn missing_for_volumes<'a>(
    state: &State,
    spec: &'a JobSpec,
    allows: impl Fn(Permission, Option<&str>) -> bool,
) -> Option<Requirement<'a>> {
    let allows_root = |permission: Permission, space: Option<&str>| {
        !permission.is_root_equivalent() || allows(permission, space)
    };
    for (key, written) in named_volumes(spec).filter(|(key, _)| is_written(spec, key)) {
        // The engine's volumes have no namespace.
        let scope = written.is_cluster_volume(state, spec).then_some(&spec.namespace);
        let others = state
            .jobs_by_name(scope, None)
            .filter(|job| (&job.namespace, &job.name) != (&spec.namespace, &spec.name));
        let mounts = |other: &JobSpec| named_volumes(other).any(|(_, theirs)| theirs.overlaps(&written));
        for job in others.filter(|job| job.specs.values().any(|other| mounts(other))) {
            let mut sharing = state.runnable_specs(job).filter(|(_, other)| mounts(other));
            if let Some(needed) = sharing.find_map(|(_, other)| spec::missing(state, other, allows_root)) {
                let is_neighbor = job.namespace == spec.namespace;
                let user =
                    if is_neighbor { format!("job {}", job.name) } else { "another namespace".to_owned() };
                let field = format!("volumes.{key} (writable, and mounted by {user} with that permission)");
                let namespace = is_neighbor.then_some(spec.namespace.as_str());
                return Some(Requirement { permission: needed.permission, namespace, field });
            }
        }
    }
    None
}

/// The same rule for a caller who copies files into a cluster volume: the first missing permission, and the job that has it.
#[must_use]
pub fn missing_for_upload<'a>(
    state: &'a State,
    namespace: &'a Name,
    volume: &str,
    allows: impl Fn(Permission, Option<&str>) -> bool,
) -> Option<(Permission, &'a Name)> {
    let allows_root = |permission: Permission, space: Option<&str>| {
        !permission.is_root_equivalent() || allows(permission, space)
    };
    let written = VolumeName { text: volume.to_owned(), is_stem: false, is_managed: true };
    state.jobs_by_name(Some(namespace), None).find_map(|job| {
        let mut of_image = job.spec().into_iter().flat_map(|spec| image_volumes::of_job(state, spec));
        let is_image_volume = of_image.any(|record| record.spec().name == volume);
        let mounts =
            |spec: &JobSpec| is_image_volume || named_volumes(spec).any(|(_, name)| name.overlaps(&written));
        let mut mounting = state.runnable_specs(job).filter(|(_, spec)| mounts(spec));
        let needed = mounting.find_map(|(_, spec)| spec::missing(state, spec, allows_root))?;
        Some((needed.permission, &job.name))
    })
}

/// The name of a volume, or the start of the names of one volume per slot.
pub(super) struct VolumeName {
    text: String,
    is_stem: bool,
    is_managed: bool,
}

impl VolumeName {
    fn is_cluster_volume(&self, state: &State, spec: &JobSpec) -> bool {
        self.is_managed || state.volume(spec.namespace.as_str(), &self.text).is_some()
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let covers = |stem: &Self, name: &Self| stem.is_stem && name.text.starts_with(&stem.text);
        self.text == other.text || covers(self, other) || covers(other, self)
    }
}

/// Whether a cluster volume of this name exists in the namespace of `spec`.
pub(super) fn is_stored(state: &State, spec: &JobSpec, name: &VolumeName) -> bool {
    let mut alike = state.list::<crate::pb::VolumeRecord>(&format!("{}/{}", spec.namespace, name.text));
    alike.any(|record| name.is_stem || record.spec().name == name.text)
}

pub(super) fn named_volumes(spec: &JobSpec) -> impl Iterator<Item = (&Name, VolumeName)> {
    spec.volumes.iter().filter_map(move |(key, volume)| {
        let Volume::Named { source, options } = volume else { return None };
        let is_managed = options.is_managed();
        let first =
            if is_managed { Request { key, source, options }.name(spec, Slot(0)) } else { source.clone() };
        let stem = first.strip_suffix('0').filter(|_| first != *source);
        let has_suffix = spec.mount_options().any(|options| !options.name_suffix.is_empty());
        let is_stem = stem.is_some() || has_suffix;
        Some((key, VolumeName { text: stem.unwrap_or(&first).to_owned(), is_stem, is_managed }))
    })
}

/// Project files are written to a volume even if the container mounts it read-only.
fn is_written(spec: &JobSpec, key: &Name) -> bool {
    spec.containers.values().any(|container| {
        let mut mounts = container.mounts.iter().filter(|mount| mount.volume == *key);
        mounts.any(|mount| {
            let mut options =
                container.options.mount_options.iter().filter(|options| options.target == mount.target);
            !mount.read_only || options.any(|options| options.files.is_some())
        })
    })
}
