//! Decides whether volumes fit a node, and binds them to it. The scheduler and `apply` share this code.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_model::recorded::placement as recorded;
use quorate_model::{
    JobSpec, Node, NodeId, Slot, Task, VolumeOptions, explain::abbreviate, quantity::memory,
    stack::STACK_LABEL, volume::DEFAULT_CLASS,
};
use quorate_proto::agent::NodeVolume;

use super::{
    data_groups, disks, image_volumes,
    locations::{self, claims, history, mounts},
    members, replicated, storage_of, transfers,
};
use crate::{
    Resource as _, State,
    apply::{Edit, Transaction},
    feature::{AgentFeatures as _, Feature},
    pb::{NodeStorage, ReplicaRebuild, VolumeRecord},
};

/// Volumes that must be available on one node.
#[derive(Debug, Default)]
pub struct Demand {
    /// By name: the record as it should become, and the bytes that it has yet to reserve.
    volumes: BTreeMap<String, (VolumeRecord, u64)>,
    /// The locations that are written, each with its node.
    paths: Vec<(String, String)>,
    /// The node on which the slot has such locations of its own, whatever the records say.
    own_node: Option<NodeId>,
    /// Whether the application replicates any of the volumes.
    is_replicated: bool,
    /// For a replica without data, the nodes that have the data of the others.
    peer_nodes: Vec<String>,
    /// Whether the other replicas can do without this one while its node is drained.
    is_dispensable: bool,
    /// For a job without data, the node that has the rest of its data group.
    data_group_node: Option<String>,
    /// Whether new volumes are to be synchronous.
    needs_disk: bool,
    /// Why no node can do.
    conflict: Option<String>,
}

impl Demand {
    /// The volumes of the task in `slot`.
    #[must_use]
    pub fn of(state: &State, spec: &JobSpec, slot: Slot) -> Self {
        let mut demand = Self::default();
        for request in spec.volume_requests() {
            let name = request.name(spec, slot);
            demand.add(state, (spec.namespace.as_str(), &name), request.options, &spec.job_options.stack);
        }
        let of_image = image_volumes::of_slot(state, spec, slot);
        let paths = mounts::records(state, spec);
        // Elsewhere, the task would start on an empty directory.
        let undeclared = || of_image.iter().chain(&paths).copied().chain(locations::of_spec(state, spec));
        let orphaned = undeclared().find_map(|record| {
            let home = record.home().filter(|home| super::node(state, home).is_none())?;
            let removed = recorded::home_removed(format_args!("volume {}", record.spec().name), home);
            Some(format!("{removed}: let that machine join again under its name"))
        });
        let held = undeclared().find_map(|record| crate::stack::awaited_restore(state, record));
        let requested = demand.volumes.values().map(|(record, _)| record);
        let frozen = requested.chain(of_image.iter().chain(&paths).copied()).find(|record| record.frozen);
        let moving = frozen.map(|record| recorded::moving(format_args!("volume {}", record.spec().name)));
        demand.conflict = held.or(demand.conflict).or(orphaned).or(moving);
        demand.add_paths(state, spec, slot);
        if spec.replicates_data() {
            demand.add_peers(state, spec, slot);
        }
        let has_only_new_volumes =
            !demand.volumes.is_empty() && demand.unbound().count() == demand.volumes.len();
        demand.needs_disk = spec.asks_for_sync() && has_only_new_volumes;
        demand.peer_nodes.extend(members::nodes_to_avoid(state, spec));
        demand.data_group_node =
            data_groups::node_for_new_data(state, spec, slot).map(|node| node.name.to_string());
        demand
    }

    fn add_peers(&mut self, state: &State, spec: &JobSpec, slot: Slot) {
        self.is_replicated = true;
        self.is_dispensable = replicated::is_dispensable(state, spec, slot);
        // A replica that has data runs where that is, even beside another.
        let has_data = self.volumes.iter().any(|(name, (record, _))| {
            record.home().is_some() && replicated::options_of(spec, name).is_some()
        });
        if !has_data {
            self.peer_nodes =
                replicated::peer_nodes(state, spec, slot).into_iter().map(str::to_owned).collect();
        }
    }

    fn add_paths(&mut self, state: &State, spec: &JobSpec, slot: Slot) {
        let namespace = spec.namespace.as_str();
        for mounted in mounts::written(state, spec) {
            let name = locations::name_of(&mounted.location);
            let has_no_data = state.volume(namespace, &name).is_none_or(|record| record.nodes.is_empty());
            if has_no_data && transfers::active(state, namespace, &name).is_some() {
                self.conflict.get_or_insert_with(|| recorded::restoring(&mounted.location));
            }
        }
        let placed =
            |record: &VolumeRecord| Some((record.spec().location.clone(), record.home()?.to_owned()));
        self.paths = mounts::written_records(state, spec).into_iter().filter_map(placed).collect();
        if !self.paths.is_empty() {
            self.own_node = history::node_of_slot(state, spec, slot);
        }
    }

    /// Volumes that are about to be created.
    pub(super) fn of_new(records: impl IntoIterator<Item = VolumeRecord>) -> Self {
        let entry = |record: VolumeRecord| {
            let size = record.spec().size_bytes;
            (record.spec().name.clone(), (record, size))
        };
        Self { volumes: records.into_iter().map(entry).collect(), ..Self::default() }
    }

    pub(super) fn add(&mut self, state: &State, id: (&str, &str), options: &VolumeOptions, stack: &str) {
        let old = state.volume(id.0, id.1);
        self.conflict = self.conflict.take().or_else(|| conflict(id.1, old.map(VolumeRecord::spec), options));
        // A task would start on an empty volume in its place.
        if old.is_none_or(|old| old.nodes.is_empty()) && transfers::active(state, id.0, id.1).is_some() {
            self.conflict = Some(recorded::restoring(format_args!("volume {}", id.1)));
        }
        self.conflict =
            old.and_then(|old| crate::stack::awaited_restore(state, old)).or(self.conflict.take());
        let mut record = old.cloned().unwrap_or_else(|| new_record(state, id, options, stack));
        let reserved = if record.home().is_some() { record.spec().size_bytes } else { 0 };
        let volume = record.volume.get_or_insert_default();
        volume.size_bytes = volume.size_bytes.max(options.size);
        let missing = if volume.shared { 0 } else { volume.size_bytes - reserved };
        self.volumes.insert(id.1.to_owned(), (record, missing));
    }

    /// The names of the local volumes that have no node yet.
    pub fn unbound(&self) -> impl Iterator<Item = &str> {
        let unbound =
            self.volumes.iter().filter(|(_, (record, _))| !record.spec().shared && record.nodes.is_empty());
        unbound.map(|(name, _)| name.as_str())
    }

    /// The bytes that would remain free in the tightest of the node's classes.
    ///
    /// # Errors
    /// Why the volumes cannot be on this node.
    pub fn room(&self, state: &State, node: &Node) -> Result<u64, String> {
        let room = self.room_after_drain(state, node)?;
        // An open drain admits other tasks that can run nowhere else, but would stop this one again.
        if self.is_dispensable && node.drain.as_ref().is_some_and(|drain| !drain.move_volumes) {
            return Err("is being drained, and the other replicas serve meanwhile".to_owned());
        }
        Ok(room)
    }

    fn room_after_drain(&self, state: &State, node: &Node) -> Result<u64, String> {
        self.conflict.clone().map_or(Ok(()), Err)?;
        if self.peer_nodes.iter().any(|peer| peer == node.name.as_str()) {
            return Err("has another replica of the data, and each needs a node of its own".to_owned());
        }
        if let Some(home) = self.data_group_node.as_ref().filter(|home| *home != node.name.as_str()) {
            return Err(format!("the rest of its data group is on {home} (placement.dataGroup)"));
        }
        if let Some(why) = self.needs_disk.then(|| disks::obstacle(state, node)).flatten() {
            return Err(why);
        }
        let elsewhere = self.paths.iter().find(|(_, home)| home != node.name.as_str());
        if let Some((location, home)) = elsewhere.filter(|_| self.own_node != Some(node.id)) {
            return Err(recorded::elsewhere(location, home));
        }
        let storage = state.get::<NodeStorage>(node.name.as_str());
        let mut needed = BTreeMap::<&str, u64>::new();
        let mut room = u64::MAX;
        for (name, (record, missing)) in &self.volumes {
            if let Some(home) = record.home().filter(|home| *home != node.name.as_str()) {
                let data = format!("volume {name}");
                return Err(match super::node(state, home) {
                    Some(_) => recorded::elsewhere(data, home),
                    None if self.is_replicated => recorded::not_rebuildable(data, home),
                    None => recorded::home_removed(data, home),
                });
            }
            let NodeVolume { class, shared, .. } = record.spec();
            let settled = record.home().is_some() || (class == DEFAULT_CLASS && !shared);
            if class.is_empty() || (settled && *missing == 0) {
                continue;
            }
            let offer = storage.and_then(|storage| storage.classes.get(class));
            let Some(offer) = offer.filter(|offer| offer.shared == *shared) else {
                return Err(format!("has no {}storage class {class}", if *shared { "shared " } else { "" }));
            };
            let reserved = storage.and_then(|storage| storage.reserved_bytes.get(class)).unwrap_or(&0);
            let free = offer.capacity_bytes.saturating_sub(*reserved);
            let total = needed.entry(class).or_default();
            *total += missing;
            let short =
                || format!("needs {} in storage class {class}, has {} free", memory(*total), memory(free));
            room = room.min(free.checked_sub(*total).ok_or_else(short)?);
        }
        Ok(room)
    }

    /// The candidate with the most room, or each candidate's obstacle.
    pub(super) fn best<'a>(&self, state: &State, nodes: &[&'a Node]) -> Result<&'a Node, String> {
        let mut fitting = Vec::new();
        let mut obstacles = BTreeMap::<String, Vec<String>>::new();
        for node in nodes {
            let supported = node.facts.has(Feature::Volumes);
            match if supported {
                self.room_after_drain(state, node)
            } else {
                Err("needs a newer agent".to_owned())
            } {
                Ok(room) => fitting.push((Reverse(room), *node)),
                Err(why) => obstacles.entry(why).or_default().push(node.name.to_string()),
            }
        }
        fitting.into_iter().min_by_key(|(room, _)| *room).map(|(_, node)| node).ok_or_else(|| {
            let each = obstacles.iter().take(3).map(|(why, nodes)| format!("{}: {why}", abbreviate(nodes)));
            each.reduce(|all, one| format!("{all}; {one}")).unwrap_or_else(|| "no node is ready".to_owned())
        })
    }

    /// Stores the volumes, and reserves their capacity if they get a node.
    pub(super) fn commit(self, tx: &mut Transaction<'_>, node: Option<&str>) {
        for (mut record, missing) in self.volumes.into_values() {
            if let Some(node) = node {
                record.nodes.entry(node.to_owned()).or_default();
                if missing > 0 {
                    let mut storage = storage_of(tx.state, node);
                    *storage.reserved_bytes.entry(record.spec().class.clone()).or_default() += missing;
                    tx.put(storage);
                }
            }
            if tx.state.get(&record.key()) != Some(&record) {
                tx.put(record);
            }
        }
    }
}

/// Why the stored volume, or its absence, does not satisfy a request.
pub(super) fn conflict(name: &str, stored: Option<&NodeVolume>, wanted: &VolumeOptions) -> Option<String> {
    let Some(stored) = stored else {
        return wanted
            .external
            .then(|| format!("volume {name} does not exist: create it with quorate volume create"));
    };
    if !stored.location.is_empty() {
        return Some(format!("volume {name} only records where {} is: mount that instead", stored.location));
    }
    if let Some(copy) = stored.copy.as_ref().filter(|_| !stored.is_writable()) {
        return Some(format!(
            "volume {name} is a copy of volume {}, which may overwrite it: mount that one",
            copy.volume
        ));
    }
    let difference = if !wanted.class.is_empty() && wanted.class != stored.class {
        "another storage class"
    } else if wanted.has_driver()
        && (driver(wanted) != stored.driver || wanted.driver_options != stored.driver_options)
    {
        "another driver or other driver options"
    } else if wanted.is_local() == stored.shared {
        if stored.shared { "shared storage" } else { "storage that is not shared" }
    } else if wanted.size > stored.size_bytes && (stored.size_bytes == 0 || stored.shared) {
        if stored.size_bytes == 0 { "no size" } else { "a smaller size, and shared volumes cannot grow" }
    } else {
        return None;
    };
    Some(format!(
        "volume {name} exists with {difference}: use another name, or delete it with quorate volume rm"
    ))
}

fn driver(options: &VolumeOptions) -> &str {
    match options.driver.as_str() {
        _ if !options.has_driver() => "",
        "" => "local",
        driver => driver,
    }
}

/// The part of a volume's ID that names the cluster and the epoch in which it was created.
pub(super) fn epoch_tag(state: &State) -> String {
    let cluster = state.cluster().map(|id| id.to_string()).unwrap_or_default();
    let cluster = cluster.get(cluster.len().saturating_sub(8)..).unwrap_or_default();
    format!("{cluster}-{}", state.epoch().0)
}

/// Never repeated, even after a restore, so that an old deletion cannot hit new data.
pub(crate) fn new_id(state: &State, name: &str) -> String {
    format!("{name}.{}-{}", epoch_tag(state), state.applied().index.0)
}

pub(crate) fn new_record(
    state: &State,
    (namespace, name): (&str, &str),
    options: &VolumeOptions,
    stack: &str,
) -> VolumeRecord {
    let mut labels = options.labels.clone();
    if !stack.is_empty() {
        labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
    }
    let default_class = options.class.is_empty() && !options.has_driver();
    let volume = NodeVolume {
        id: new_id(state, name),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        size_bytes: options.size,
        class: if default_class { DEFAULT_CLASS.to_owned() } else { options.class.clone() },
        driver: driver(options).to_owned(),
        driver_options: options.driver_options.clone(),
        shared: !options.is_local(),
        stack: labels.get(STACK_LABEL).cloned().unwrap_or_default(),
        labels,
        ..NodeVolume::default()
    };
    VolumeRecord { volume: Some(volume), created_ms: state.now().as_millis(), ..VolumeRecord::default() }
}

/// A copy of the state in which volumes are bound tentatively.
#[derive(Debug)]
pub struct Trial(pub State);

impl Trial {
    /// Binds volumes that fit the node.
    pub fn bind(&mut self, demand: Demand, node: &Node) {
        change(&mut self.0, &mut Vec::new(), |tx| demand.commit(tx, Some(node.name.as_str())));
    }

    /// Gives a replica empty volumes, if it may be rebuilt.
    pub fn rebuild(&mut self, rebuild: &ReplicaRebuild) {
        change(&mut self.0, &mut Vec::new(), |tx| {
            let _unchanged_if_refused = replicated::rebuild(tx, rebuild);
        });
    }

    /// Lets tasks start on these volumes, as the end of their restore would.
    pub fn end_holds<'a>(&mut self, namespace: &str, names: impl Iterator<Item = &'a str>) {
        change(&mut self.0, &mut Vec::new(), |tx| {
            for name in names {
                let Some(record) = tx.state.volume(namespace, name).cloned() else { continue };
                tx.put(VolumeRecord { restore_hold: 0, ..record });
            }
        });
    }

    /// Puts volumes on another node, as a move would.
    pub fn relocate(&mut self, volumes: &[&VolumeRecord], node: &Node) {
        change(&mut self.0, &mut Vec::new(), |tx| {
            for record in volumes {
                let nodes = [(node.name.to_string(), Default::default())].into();
                let mut moved = VolumeRecord { nodes, frozen: false, ..(*record).clone() };
                // As after a swap, the record counts for more than where the tasks have run.
                moved
                    .volume
                    .iter_mut()
                    .for_each(|volume| volume.role_changed_ms = volume.role_changed_ms.max(1));
                tx.put(moved.clone());
                claims::gather(tx, &moved, record.home());
            }
        });
    }
}

/// Changes the state outside a user's command. Volumes record no author.
fn change(state: &mut State, events: &mut Vec<crate::Event>, work: impl FnOnce(&mut Transaction<'_>)) {
    let edit = &Edit::of_trial(state.applied().index);
    work(&mut Transaction { state, edit, events });
}

/// Whether volumes or locations have a say in where the spec's tasks may run.
#[must_use]
pub fn has_demand(state: &State, spec: &JobSpec) -> bool {
    spec.volume_requests().next().is_some()
        || !spec.data_neighbors().is_empty()
        || !image_volumes::of_job(state, spec).is_empty()
        || !mounts::written(state, spec).is_empty()
}

/// Whether the task's volumes can be on the node.
pub(crate) fn fits(state: &State, node: &Node, task: &Task, spec: &JobSpec) -> bool {
    !has_demand(state, spec) || Demand::of(state, spec, task.slot).room(state, node).is_ok()
}

/// Creates, binds or grows the volumes of a task that is being assigned to `node`.
pub(crate) fn bind(state: &mut State, task: &Task, node: NodeId, events: &mut Vec<crate::Event>) {
    let matters = |spec: &JobSpec| has_demand(state, spec) || !spec.volumes.is_empty();
    let Some(spec) = state.spec_of(task).filter(|spec| matters(spec)).cloned() else { return };
    let Some(node) = state.node(node).cloned() else { return };
    let demand = Demand::of(state, &spec, task.slot);
    let new: Vec<String> = demand.unbound().map(str::to_owned).collect();
    let job = state.job(task.job).cloned();
    change(state, events, |tx| {
        demand.commit(tx, Some(node.name.as_str()));
        claims::bind(tx, &spec, node.name.as_str());
        if let Some(job) = &job {
            disks::take_new(tx, job, &new, &node);
        }
        disks::settle(tx);
    });
}

/// The node that holds the task's data, or else the data that it follows.
pub(crate) fn home(state: &State, task: &Task) -> Option<NodeId> {
    slot_home(state, state.spec_of(task)?, state.job(task.job)?.spec()?, task.slot)
}

/// The same for a task of `spec` that need not exist. The job's `newest` spec decides whether it keeps image volumes.
pub(crate) fn slot_home(state: &State, spec: &JobSpec, newest: &JobSpec, slot: Slot) -> Option<NodeId> {
    let namespace = spec.namespace.as_str();
    let requested =
        spec.volume_requests().filter_map(|request| state.volume(namespace, &request.name(spec, slot)));
    // Image volumes come first, because `Demand` refuses another node only for the requested ones.
    let mut own = image_volumes::of_slot(state, newest, slot).into_iter().chain(requested);
    let own = own.find_map(|record| super::node(state, record.home()?));
    Some(own.or_else(|| locations::neighbor_node(state, spec))?.id)
}

impl State {
    /// Whether a task is tied to a node by data that its spec does not declare as a volume.
    #[must_use]
    pub fn has_undeclared_data(&self, task: &Task) -> bool {
        image_volumes::of_task(self, task).next().is_some()
            || self.spec_of(task).is_some_and(|spec| locations::neighbor_node(self, spec).is_some())
    }
}
