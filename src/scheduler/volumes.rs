//! Cluster volumes. Each placement binds volumes and so changes what fits next, so these tasks form one group per slot.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{JobSpec, Node, Slot};
use quorate_state::{
    State,
    device_paths::DeviceNeeds,
    image::platforms::PlatformNeed,
    pb::VolumeRecord,
    volume::{Demand, has_demand, locations::mounts},
};

use crate::{group::Group, ledger::Ledger};

/// The slot of a task, if its spec makes the slot matter.
pub(crate) fn slot(view: &State, spec: &JobSpec, slot: Slot) -> Option<Slot> {
    has_demand(view, spec).then_some(slot)
}

/// The positions of the nodes that cannot have the group's volumes, each with the reason.
pub(crate) fn obstacles(ledger: &Ledger<'_>, group: &Group<'_>) -> BTreeMap<u32, String> {
    let Some(slot) = group.affinity.volume_slot else { return BTreeMap::new() };
    let state = &ledger.volumes.0;
    let demand = Demand::of(state, group.spec, slot);
    let own = Sharer::new(state, group.spec);
    let mut sharers = sharers(state, group.spec, &demand);
    let objection = |sharers: &[Sharer<'_>], node: &Node| {
        let other = sharers.iter().find(|other| !other.can_run_on(node))?.spec;
        Some(format!("job {} shares a volume with this one and cannot run there", other.name))
    };
    // If the jobs can agree on no node, at least this one runs.
    let suits = |node: &Node| own.can_run_on(node) && objection(&sharers, node).is_none();
    if !ledger.nodes.iter().any(|node| suits(node)) {
        sharers.clear();
    }
    let obstacle = |node: &Node| demand.room(state, node).err().or_else(|| objection(&sharers, node));
    (0..).zip(&ledger.nodes).filter_map(|(at, node)| Some((at, obstacle(node)?))).collect()
}

/// What a job requires of the node that gets a shared volume.
struct Sharer<'a> {
    spec: &'a JobSpec,
    devices: DeviceNeeds<'a>,
    platforms: BTreeSet<PlatformNeed>,
}

impl<'a> Sharer<'a> {
    fn new(state: &'a State, spec: &'a JobSpec) -> Self {
        Self { spec, devices: DeviceNeeds::of(state, spec), platforms: state.platform_needs(spec, false) }
    }

    fn can_run_on(&self, node: &Node) -> bool {
        self.spec.placement.violated_by(node).is_none()
            && self.devices.missing_on(node).is_none()
            && self.platforms.iter().all(|need| need.admits(node))
    }
}

/// The other jobs that must follow a volume or a path which this placement binds.
fn sharers<'a>(state: &'a State, spec: &JobSpec, demand: &Demand) -> Vec<Sharer<'a>> {
    let mut paths = mounts::records(state, spec);
    paths.retain(|record| record.nodes.is_empty());
    if demand.unbound().next().is_none() && paths.is_empty() {
        return Vec::new();
    }
    let jobs = state.jobs().filter(|job| job.namespace == spec.namespace && job.name != spec.name);
    let shares = |other: &&JobSpec| {
        other
            .volume_requests()
            .any(|request| demand.unbound().any(|name| name == request.name(other, Slot(0))))
            || paths.iter().any(|record| mounts::follows(state, other, &record.spec().location))
    };
    jobs.filter(|job| job.status.wants_tasks())
        .filter_map(|job| Some(&**job.spec()?))
        .filter(shares)
        .map(|other| Sharer::new(state, other))
        .collect()
}

/// For each position, whether the node has data of the group's stack. New volumes prefer such a node, so that a service that
/// mounts several of them can be added later. `None` if there is no such preference.
pub(crate) fn near_stack(ledger: &Ledger<'_>, group: &Group<'_>) -> Option<Vec<bool>> {
    let spec = group.spec;
    let stack = &spec.job_options.stack;
    if stack.is_empty() || spec.data_neighbors().is_empty() || spec.volume_requests().next().is_none() {
        return None;
    }
    let state = &ledger.volumes.0;
    let mut others = state.jobs_by_name(Some(&spec.namespace), None).filter_map(|job| job.spec());
    if others.any(|other| are_peers(spec, other)) {
        return None;
    }
    let records = state.list::<VolumeRecord>(&format!("{}/", spec.namespace));
    let declared = records.filter(|record| record.spec().stack == *stack && record.spec().image.is_none());
    let homes: BTreeSet<&str> = declared.filter_map(VolumeRecord::home).collect();
    (!homes.is_empty()).then(|| ledger.nodes.iter().map(|node| homes.contains(node.name.as_str())).collect())
}

/// Whether two services look like members of one replicated store, which one machine must not take down together.
fn are_peers(one: &JobSpec, other: &JobSpec) -> bool {
    let image = |spec: &JobSpec| spec.main_container().and_then(|main| main.image.clone());
    let awaits = |spec: &JobSpec, name: &quorate_model::Name| {
        spec.job_options.depends_on.iter().any(|dependency| dependency.job == name.as_str())
    };
    one.name != other.name
        && one.job_options.stack == other.job_options.stack
        && other.volume_requests().next().is_some()
        && image(one) == image(other)
        && !awaits(one, &other.name)
        && !awaits(other, &one.name)
}

/// Binds the group's volumes to the node at a position, for the rest of the pass.
pub(crate) fn take(ledger: &mut Ledger<'_>, group: &Group<'_>, at: u32) {
    if let Some(slot) = group.affinity.volume_slot {
        let demand = Demand::of(&ledger.volumes.0, group.spec, slot);
        ledger.volumes.bind(demand, ledger.nodes[at as usize]);
    }
}
