//! Per-node arrays of the resources left after the placements made so far.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use quorate_model::{JobId, JobSpec, Node, NodeId, Resources, SlotRole};
use quorate_state::State;

use crate::{
    devices::Devices,
    group::{Class, Need},
    rules::Occupants,
    topology::Topology,
};

/// Tasks of one job on one node.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Copies {
    /// Tasks that should run; used for spreading.
    pub(crate) wanted: u32,
    /// Tasks that hold resources, including stopping ones; used for `maxPerNode`.
    pub(crate) holding: u32,
    /// Tasks placed in this pass.
    placed: usize,
}

/// Each node's remaining capacity. All arrays are indexed like `nodes`, which is sorted by id.
pub(crate) struct Ledger<'a> {
    pub(crate) view: &'a State,
    /// The ids of `nodes`, which are faster to search.
    ids: Vec<NodeId>,
    pub(crate) topology: Topology,
    pub(crate) occupants: Occupants,
    pub(crate) nodes: Vec<&'a Node>,
    /// The nodes that take no task because they are silent.
    pub(crate) suspected: BTreeSet<NodeId>,
    /// The nodes whose overlay tasks most other nodes cannot reach.
    pub(crate) cut_off: BTreeSet<NodeId>,
    pub(crate) free: Vec<Resources>,
    capacity: Vec<Resources>,
    /// The higher of CPU and memory utilisation, as a fraction of [`FULL`].
    pub(crate) load: Vec<u32>,
    /// Active tasks of any job.
    pub(crate) tasks: Vec<u32>,
    /// How many more tasks the agent accepts.
    pub(crate) free_slots: Vec<u32>,
    pub(crate) devices: Devices<'a>,
    classes: BTreeMap<Class, Rc<[u32]>>,
    /// Where a host port is taken; filled when the first group asks for one.
    ports: Option<BTreeMap<(u16, bool), BTreeSet<u32>>>,
    copies: BTreeMap<JobId, BTreeMap<u32, Copies>>,
    pub(crate) volumes: quorate_state::volume::Trial,
}

/// Capacity that is set aside on one node.
pub(crate) struct Hold {
    at: u32,
    resources: Resources,
    slot: u32,
    devices: quorate_model::device::DeviceCounts,
    ports: Vec<(u16, bool)>,
}

/// The load of a fully reserved node.
pub(crate) const FULL: u64 = 1 << 20;

impl<'a> Ledger<'a> {
    pub(crate) fn new(view: &'a State) -> Self {
        let nodes: Vec<&Node> = view.nodes().map(AsRef::as_ref).collect();
        let capacity: Vec<_> = nodes.iter().map(|n| n.facts.allocatable()).collect();
        let free: Vec<_> = nodes.iter().zip(&capacity).map(|(n, c)| c.minus(view.usage(n.id))).collect();
        let load = capacity.iter().zip(&free).map(|(c, f)| load(*c, *f)).collect();
        let tasks: Vec<u32> = nodes.iter().map(|n| view.active_task_count(n.id)).collect();
        let free_slots = nodes.iter().zip(&tasks).map(|(n, tasks)| match n.facts.max_tasks {
            0 => u32::MAX,
            limit => limit.saturating_sub(*tasks),
        });
        let free_slots = free_slots.collect();
        let classes = BTreeMap::new();
        let copies = BTreeMap::new();
        let volumes = quorate_state::volume::Trial(view.clone());
        let ids = nodes.iter().map(|node| node.id).collect();
        let topology = Topology::default();
        let occupants = Occupants::default();
        Self {
            view,
            ids,
            topology,
            occupants,
            volumes,
            nodes,
            suspected: BTreeSet::new(),
            cut_off: view.failing_tunnels().cut_off_nodes(),
            free,
            capacity,
            load,
            tasks,
            free_slots,
            classes,
            devices: Devices::new(view),
            ports: None,
            copies,
        }
    }

    pub(crate) fn position(&self, node: NodeId) -> Option<u32> {
        let at = self.ids.binary_search(&node).ok()?;
        u32::try_from(at).ok()
    }

    /// Positions of the nodes that pass the filters on the node alone.
    pub(crate) fn candidates(&mut self, class: &Class) -> Rc<[u32]> {
        if let Some(known) = self.classes.get(class) {
            return known.clone();
        }
        let passes = |node: &Node| {
            class.scope.admits(node)
                && !self.suspected.contains(&node.id)
                && class.runtimes.iter().all(|kind| node.facts.runtimes.contains_key(kind))
                && class.constraints.iter().all(|c| c.holds(node))
                && class.platforms.iter().all(|need| need.admits(node))
                && node.facts.supports(class.version)
                && self.network_obstacle(class, node).is_none()
        };
        let found: Rc<[u32]> =
            (0..).zip(&self.nodes).filter(|(_, node)| passes(node)).map(|(at, _)| at).collect();
        self.classes.insert(class.clone(), found.clone());
        found
    }

    /// Why a node has no address, tunnel or dynamic port for a class. Placements of this pass are not counted: the state machine
    /// refuses the excess, and the next pass places it elsewhere.
    pub(crate) fn network_obstacle(&self, class: &Class, node: &Node) -> Option<String> {
        if class.avoids_cut_off && self.cut_off.contains(&node.id) {
            return Some("its tunnels to most nodes fail (see quorate network status)".to_owned());
        }
        self.view.network_obstacle(class.network, node.id)
    }

    /// Tasks of a job by position; nodes without any are absent.
    pub(crate) fn copies(&mut self, job: JobId) -> &BTreeMap<u32, Copies> {
        if !self.copies.contains_key(&job) {
            let mut found: BTreeMap<u32, Copies> = BTreeMap::new();
            let surges =
                self.view.tasks_of(job).filter(|t| t.tracking.role == SlotRole::Surge && t.is_live());
            let replaced: BTreeSet<_> = surges.map(|task| task.slot).collect();
            for task in self.view.tasks_of(job).filter(|t| t.holds_resources()) {
                let Some(at) = task.node.and_then(|node| self.position(node)) else { continue };
                let copies = found.entry(at).or_default();
                copies.holding += 1;
                let leaving = task.tracking.role == SlotRole::Displaced
                    || (task.tracking.role == SlotRole::Primary && replaced.contains(&task.slot));
                copies.wanted += u32::from(task.is_live() && !leaving);
            }
            self.copies.insert(job, found);
        }
        self.copies.entry(job).or_default()
    }

    /// The position of each task of a job that this pass has placed.
    pub(crate) fn placements_of(&self, job: JobId) -> impl Iterator<Item = u32> {
        let nodes = self.copies.get(&job).into_iter().flatten();
        nodes.flat_map(|(at, copies)| std::iter::repeat_n(*at, copies.placed))
    }

    /// The first of `wanted` that is taken at a position.
    pub(crate) fn taken_port(&mut self, at: u32, wanted: &BTreeSet<(u16, bool)>) -> Option<(u16, bool)> {
        if wanted.is_empty() {
            return None;
        }
        let taken = self.ports();
        wanted.iter().copied().find(|port| taken.get(port).is_some_and(|nodes| nodes.contains(&at)))
    }

    /// Positions at which any of `wanted` is taken.
    pub(crate) fn taken_ports(&mut self, wanted: &BTreeSet<(u16, bool)>) -> BTreeSet<u32> {
        if wanted.is_empty() {
            return BTreeSet::new();
        }
        let taken = self.ports();
        wanted.iter().filter_map(|port| taken.get(port)).flatten().copied().collect()
    }

    fn ports(&mut self) -> &mut BTreeMap<(u16, bool), BTreeSet<u32>> {
        if self.ports.is_none() {
            self.ports = Some(self.find_ports());
        }
        self.ports.get_or_insert_default()
    }

    fn find_ports(&self) -> BTreeMap<(u16, bool), BTreeSet<u32>> {
        let mut found: BTreeMap<_, BTreeSet<u32>> = BTreeMap::new();
        for (at, node) in (0..).zip(&self.nodes) {
            for port in self.view.host_ports_on(node.id) {
                found.entry(port).or_default().insert(at);
            }
        }
        found
    }

    /// Sets aside as much of what `spec` needs as a node has free.
    pub(crate) fn hold(&mut self, node: NodeId, spec: &JobSpec) -> Option<Hold> {
        let at = self.position(node)?;
        let free = &mut self.free[at as usize];
        let slots = &mut self.free_slots[at as usize];
        let resources = free.minus(free.minus(spec.reserve()));
        let slot = u32::from(*slots > 0);
        *free = free.minus(resources);
        *slots -= slot;
        let ports =
            spec.host_ports().filter(|port| self.ports().entry(*port).or_default().insert(at)).collect();
        let devices = self.devices.take(at, self.nodes[at as usize], &spec.devices());
        Some(Hold { at, resources, slot, devices, ports })
    }

    /// Undoes [`Self::hold`].
    pub(crate) fn release(&mut self, hold: Hold) {
        let index = hold.at as usize;
        self.free[index] = self.free[index].plus(hold.resources);
        self.free_slots[index] += hold.slot;
        self.devices.release(hold.at, hold.devices);
        for port in hold.ports {
            self.ports().entry(port).or_default().remove(&hold.at);
        }
    }

    /// Reserves one task's `need` on the node at a position.
    pub(crate) fn take(&mut self, job: JobId, need: &Need, at: u32) {
        let index = at as usize;
        self.free[index] = self.free[index].minus(need.reserve());
        self.load[index] = load(self.capacity[index], self.free[index]);
        self.tasks[index] += 1;
        self.free_slots[index] = self.free_slots[index].saturating_sub(1);
        self.devices.take(at, self.nodes[index], &need.devices);
        for port in &need.ports {
            self.ports().entry(*port).or_default().insert(at);
        }
        let copies = self.copies.entry(job).or_default().entry(at).or_default();
        copies.wanted += 1;
        copies.placed += 1;
        copies.holding += 1;
    }
}

pub(crate) fn load(capacity: Resources, free: Resources) -> u32 {
    let part = |capacity: u64, free: u64| {
        ((capacity - free.min(capacity)) * FULL).checked_div(capacity).unwrap_or(FULL)
    };
    // Memory in KiB: 64 TiB times FULL still fits into 64 bits.
    let fuller = part(capacity.cpu_millis, free.cpu_millis)
        .max(part(capacity.memory_bytes >> 10, free.memory_bytes >> 10));
    u32::try_from(fuller).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_that_of_the_fuller_dimension() {
        let of = |cpu_millis, memory_bytes| Resources { cpu_millis, memory_bytes };
        assert_eq!(load(of(1000, 1 << 30), of(1000, 1 << 30)), 0);
        assert_eq!(load(of(1000, 1 << 30), of(750, 1 << 29)), 1 << 19);
        assert_eq!(load(of(0, 1 << 30), of(0, 1 << 30)), 1 << 20, "a node without capacity is full");
        assert_eq!(load(of(1_000_000, 64 << 40), of(0, 0)), 1 << 20, "the largest node does not overflow");
    }
}
