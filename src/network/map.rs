//! The node's network map, as a persistent structure.
//!
//! A copy is cheap and shares its entries, and the difference between two copies takes time in proportion to the changes. So
//! whatever follows the map keeps the version that it last saw, and asks what has changed since.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, LazyLock};

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use quorate_proto::agent::{MapEndpoint, MapPeer, MapService, NetworkMap, NetworkMapUpdate};
use quorate_proto::common::NetworkSettings;

/// A [`NetworkMap`] with indexes. Change its entries only through its methods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Map {
    /// The revision of the state that it was computed from.
    pub revision: u64,
    /// The other fields of the map. It has no entries and no revision.
    pub head: Arc<NetworkMap>,
    /// By node ID.
    pub peers: OrdMap<u32, Arc<MapPeer>>,
    /// By job ID.
    pub services: OrdMap<u32, Arc<MapService>>,
    /// By task ID.
    pub endpoints: OrdMap<u64, Arc<MapEndpoint>>,
    /// The addresses of the tasks that this node avoids because their tunnel is dead. No message carries them.
    pub(crate) unreachable: OrdSet<Ipv4Addr>,
    /// The nodes to which this node's tunnel is dead. No message carries them.
    pub(crate) dead_tunnels: OrdSet<u32>,
    /// This node's ID and own address, if it is behind NAT and may not reach the one that it announces. No message carries them.
    local_address: Option<(u32, Arc<str>)>,
    tasks_by_service: OrdSet<(u32, u64)>,
    tasks_by_node: OrdSet<(u32, u64)>,
    /// A task's own address, and the stable one of its slot.
    tasks_by_address: OrdSet<(Ipv4Addr, u64)>,
    /// The virtual address, and the stable addresses of replicas.
    services_by_address: OrdSet<(Ipv4Addr, u32)>,
}

/// The keys whose values differ, with the old and the new value.
pub(crate) fn differences<'m, K: Ord, V: PartialEq>(
    before: &'m OrdMap<K, V>,
    now: &'m OrdMap<K, V>,
) -> impl Iterator<Item = (&'m K, Option<&'m V>, Option<&'m V>)> {
    before.diff(now).map(|change| match change {
        DiffItem::Add(key, new) => (key, None, Some(new)),
        DiffItem::Remove(key, old) => (key, Some(old), None),
        DiffItem::Update { old: (key, old), new: (_, new) } => (key, Some(old), Some(new)),
    })
}

/// The new or changed entries, and the keys of the removed ones.
fn delta<K: Ord + Copy, V: Clone + PartialEq>(
    before: &OrdMap<K, Arc<V>>,
    now: &OrdMap<K, Arc<V>>,
) -> (BTreeMap<K, V>, Vec<K>) {
    let mut changed = BTreeMap::new();
    let mut removed = Vec::new();
    for (id, _, new) in differences(before, now) {
        match new {
            Some(new) => drop(changed.insert(*id, V::clone(new))),
            None => removed.push(*id),
        }
    }
    (changed, removed)
}

/// Sets or removes an entry, and returns the old one. An equal entry stays, so that copies keep sharing it.
fn set<K: Ord + Copy, V: PartialEq>(
    entries: &mut OrdMap<K, Arc<V>>,
    id: K,
    new: Option<V>,
) -> Option<Arc<V>> {
    match (entries.get(&id), new) {
        (Some(old), Some(new)) if **old == new => Some(Arc::clone(old)),
        (_, Some(new)) => entries.insert(id, Arc::new(new)),
        (Some(_), None) => entries.remove(&id),
        (None, None) => None,
    }
}

fn reindex<K: Ord + Copy, I: Ord + Copy>(index: &mut OrdSet<(K, I)>, id: I, old: &[K], new: &[K]) {
    if old != new {
        for key in old {
            index.remove(&(*key, id));
        }
        index.extend(new.iter().map(|key| (*key, id)));
    }
}

fn tasks_in<K: Ord + Copy>(index: &OrdSet<(K, u64)>, key: K) -> impl Iterator<Item = u64> {
    index.range((key, 0)..=(key, u64::MAX)).map(|(_, id)| *id)
}

fn addresses<'t>(texts: impl IntoIterator<Item = &'t String>) -> Vec<Ipv4Addr> {
    texts.into_iter().filter_map(|text| text.parse().ok()).collect()
}

impl From<NetworkMap> for Map {
    fn from(complete: NetworkMap) -> Self {
        let mut map = Self::default();
        map.replace(complete);
        map
    }
}

impl Map {
    /// Takes over a complete map.
    pub fn replace(&mut self, mut complete: NetworkMap) {
        self.apply(NetworkMapUpdate {
            revision: complete.revision,
            peers: std::mem::take(&mut complete.peers),
            services: std::mem::take(&mut complete.services),
            endpoints: std::mem::take(&mut complete.endpoints),
            head: Some(complete),
            cleared_buckets: (0..NetworkMap::BUCKETS).collect(),
            ..NetworkMapUpdate::default()
        });
    }

    /// Applies the next update of the stream. An entry that is cleared and sent again counts as unchanged.
    pub fn apply(&mut self, mut update: NetworkMapUpdate) {
        self.list_cleared(&mut update);
        self.revision = update.revision;
        if let Some(head) = update.head {
            self.head = Arc::new(NetworkMap { revision: 0, ..head });
        }
        for id in update.removed_peers.into_iter().filter(|id| !update.peers.contains_key(id)) {
            set(&mut self.peers, id, None);
        }
        for id in update.removed_services.into_iter().filter(|id| !update.services.contains_key(id)) {
            self.set_service(id, None);
        }
        for id in update.removed_endpoints.into_iter().filter(|id| !update.endpoints.contains_key(id)) {
            self.set_endpoint(id, None);
        }
        for (id, peer) in update.peers {
            set(&mut self.peers, id, Some(peer));
        }
        for (id, service) in update.services {
            self.set_service(id, Some(service));
        }
        for (id, endpoint) in update.endpoints {
            self.set_endpoint(id, Some(endpoint));
        }
    }

    /// Adds the entries that an update clears to those that it removes.
    fn list_cleared(&self, update: &mut NetworkMapUpdate) {
        if !update.cleared_buckets.is_empty() {
            let buckets = BTreeSet::from_iter(update.cleared_buckets.iter().copied());
            let is_cleared = |id: &u32| buckets.contains(&NetworkMap::bucket(*id));
            update.removed_peers.extend(self.peers.keys().copied().filter(is_cleared));
            update.cleared_services.extend(self.service_ids().into_iter().filter(is_cleared));
        }
        for id in &update.cleared_services {
            update.removed_services.push(*id);
            update.removed_endpoints.extend(tasks_in(&self.tasks_by_service, *id));
        }
    }

    fn set_service(&mut self, id: u32, new: Option<MapService>) {
        let of = |service: &MapService| addresses(service.replica_addresses.values().chain([&service.vip]));
        let wanted = new.as_ref().map(of).unwrap_or_default();
        let old = set(&mut self.services, id, new);
        reindex(&mut self.services_by_address, id, &old.as_deref().map(of).unwrap_or_default(), &wanted);
    }

    pub(crate) fn set_endpoint(&mut self, id: u64, new: Option<MapEndpoint>) {
        let keys = |task: Option<&MapEndpoint>| {
            let own = addresses(task.into_iter().flat_map(|task| [&task.address, &task.replica_address]));
            (task.map(|task| task.service), task.map(|task| task.node), own)
        };
        let (service, node, own) = keys(new.as_ref());
        let (old_service, old_node, old_own) = keys(set(&mut self.endpoints, id, new).as_deref());
        reindex(&mut self.tasks_by_service, id, old_service.as_slice(), service.as_slice());
        reindex(&mut self.tasks_by_node, id, old_node.as_slice(), node.as_slice());
        reindex(&mut self.tasks_by_address, id, &old_own, &own);
    }

    /// The update that turns `before` into this.
    pub(crate) fn changes_since(&self, before: &Self) -> NetworkMapUpdate {
        let mut update = NetworkMapUpdate {
            revision: self.revision,
            head: (self.head != before.head).then(|| NetworkMap::clone(&self.head)),
            ..NetworkMapUpdate::default()
        };
        (update.peers, update.removed_peers) = delta(&before.peers, &self.peers);
        (update.services, update.removed_services) = delta(&before.services, &self.services);
        (update.endpoints, update.removed_endpoints) = delta(&before.endpoints, &self.endpoints);
        update
    }

    /// The map as a message.
    pub(crate) fn complete(&self) -> NetworkMap {
        let NetworkMapUpdate { peers, services, endpoints, .. } = self.changes_since(&Self::default());
        NetworkMap { revision: self.revision, peers, services, endpoints, ..NetworkMap::clone(&self.head) }
    }

    /// The services whose plan may differ from that in `before`: those whose entry, endpoints or endpoints' nodes have changed.
    /// With new settings, or if the caller's other inputs have changed for `all`, those are the services of both maps.
    pub(crate) fn changed_services(&self, before: &Self, all: bool) -> BTreeSet<u32> {
        if all || self.head.settings != before.head.settings {
            return &self.service_ids() | &before.service_ids();
        }
        let mut changed: BTreeSet<u32> =
            differences(&before.services, &self.services).map(|(id, ..)| *id).collect();
        for (_, old, new) in differences(&before.endpoints, &self.endpoints) {
            changed.extend(old.into_iter().chain(new).map(|task| task.service));
        }
        for (node, ..) in differences(&before.peers, &self.peers) {
            changed.extend(self.tasks_on(*node).map(|task| task.service));
        }
        if self.local_address != before.local_address {
            for (node, _) in self.local_address.iter().chain(&before.local_address) {
                changed.extend(self.tasks_on(*node).map(|task| task.service));
            }
        }
        for (one, other) in [(self, before), (before, self)] {
            let only_here = one.unreachable.iter().filter(|address| !other.unreachable.contains(*address));
            changed.extend(only_here.filter_map(|address| one.task_at(*address)).map(|task| task.service));
        }
        changed
    }

    /// The services that have an entry or an endpoint.
    pub(crate) fn service_ids(&self) -> BTreeSet<u32> {
        self.services
            .keys()
            .chain(self.tasks_by_service.iter().map(|(service, _)| service))
            .copied()
            .collect()
    }

    /// Maps are ordered by this: their epoch, then their revision.
    #[must_use]
    pub fn version(&self) -> (u64, u64) {
        (self.head.epoch, self.revision)
    }

    /// The cluster's settings; empty until they are known.
    #[must_use]
    pub fn settings(&self) -> &NetworkSettings {
        static UNKNOWN: LazyLock<NetworkSettings> = LazyLock::new(NetworkSettings::default);
        self.head.settings.as_ref().unwrap_or(&UNKNOWN)
    }

    pub(crate) fn service(&self, id: u32) -> Option<&MapService> {
        self.services.get(&id).map(Arc::as_ref)
    }

    pub(crate) fn endpoint(&self, id: u64) -> Option<&MapEndpoint> {
        self.endpoints.get(&id).map(Arc::as_ref)
    }

    /// The IDs of a service's tasks.
    pub(crate) fn task_ids_of(&self, service: u32) -> impl Iterator<Item = u64> {
        tasks_in(&self.tasks_by_service, service)
    }

    pub(crate) fn tasks_of(&self, service: u32) -> impl Iterator<Item = &MapEndpoint> {
        self.task_ids_of(service).filter_map(|id| self.endpoint(id))
    }

    pub(crate) fn tasks_on(&self, node: u32) -> impl Iterator<Item = &MapEndpoint> {
        tasks_in(&self.tasks_by_node, node).filter_map(|id| self.endpoint(id))
    }

    /// The task with this address. Of those that share a stable one, the newest.
    pub(crate) fn task_at(&self, address: Ipv4Addr) -> Option<&MapEndpoint> {
        self.endpoint(tasks_in(&self.tasks_by_address, address).max()?)
    }

    /// The service with this virtual address, or this stable address of a replica.
    pub(crate) fn service_at(&self, address: Ipv4Addr) -> Option<u32> {
        self.services_by_address.range((address, 0)..=(address, u32::MAX)).map(|(_, id)| *id).max()
    }

    /// Where the host ports of an endpoint are.
    pub(crate) fn node_address(&self, endpoint: &MapEndpoint) -> &str {
        if self.settings().is_bridge() {
            return "127.0.0.1";
        }
        self.address_of_node(endpoint.node)
    }

    /// The address at which this node reaches `node`; empty if it is unknown.
    pub(crate) fn address_of_node(&self, node: u32) -> &str {
        match &self.local_address {
            Some((own, address)) if *own == node => address,
            _ => self.peers.get(&node).map_or("", |peer| &peer.address),
        }
    }

    /// Takes the ingress ports and the routes from some jobs, which are given by namespace and name.
    pub(crate) fn withhold(&mut self, jobs: &[(String, String)]) {
        if jobs.is_empty() {
            return;
        }
        for (id, service) in self.services.clone() {
            if jobs.iter().any(|(namespace, name)| *namespace == service.namespace && *name == service.name) {
                let mut closed = MapService::clone(&service);
                closed.ingress.clear();
                closed.routes.clear();
                closed.routes_with_rules.clear();
                closed.latest_routes.clear();
                self.services.insert(id, Arc::new(closed));
            }
        }
    }

    /// Has this node, whose ID is `own`, reach its tasks on the host's network at `address`.
    pub(crate) fn set_local_address(&mut self, own: u32, address: IpAddr) {
        self.local_address = Some((own, address.to_string().into()));
    }
}
