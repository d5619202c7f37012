//! Which nodes use which services. It stores counts, and nothing per task.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use quorate_model::JobId;
use quorate_state::State;

use super::{endpoint, service, service_ids};
use crate::generated::agent::{MapEndpoint, MapService};

/// Every service is in this network. A task without an address of its own uses its node's, from which it can reach any virtual
/// address, so it puts its node there too.
const EVERYWHERE: u32 = u32::MAX;

type Pairs = BTreeSet<(u32, u32)>;

/// The second IDs of the pairs that begin with `first`.
fn paired(pairs: &Pairs, first: u32) -> impl Iterator<Item = u32> {
    pairs.range((first, 0)..=(first, u32::MAX)).map(|(_, second)| *second)
}

fn flipped(pairs: &Pairs) -> Pairs {
    pairs.iter().map(|(first, second)| (*second, *first)).collect()
}

/// Adds one, and returns whether the key is new.
fn increment<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) -> bool {
    let count = counts.entry(key).or_default();
    *count += 1;
    *count == 1
}

/// Subtracts one, and returns whether the key is gone.
fn decrement<K: Ord>(counts: &mut BTreeMap<K, u32>, key: K) -> bool {
    let Entry::Occupied(mut count) = counts.entry(key) else { return false };
    *count.get_mut() -= 1;
    let is_gone = *count.get() == 0;
    if is_gone {
        count.remove();
    }
    is_gone
}

/// Pairs of IDs that can be looked up from either side. A pair exists as long as it has been added more often than removed.
#[derive(Debug, Default)]
struct Relation {
    counts: BTreeMap<(u32, u32), u32>,
    reversed: Pairs,
}

impl Relation {
    fn add(&mut self, left: u32, right: u32, shifted: &mut Pairs) {
        if increment(&mut self.counts, (left, right)) {
            self.reversed.insert((right, left));
            shifted.insert((left, right));
        }
    }

    fn remove(&mut self, left: u32, right: u32, shifted: &mut Pairs) {
        if decrement(&mut self.counts, (left, right)) {
            self.reversed.remove(&(right, left));
            shifted.insert((left, right));
        }
    }

    fn contains(&self, left: u32, right: u32) -> bool {
        self.counts.contains_key(&(left, right))
    }

    fn rights(&self, left: u32) -> impl Iterator<Item = u32> {
        self.counts.range((left, 0)..=(left, u32::MAX)).map(|((_, right), _)| *right)
    }

    fn lefts(&self, right: u32) -> impl Iterator<Item = u32> {
        paired(&self.reversed, right)
    }
}

/// What appeared in or disappeared from a [`Usage`].
#[derive(Debug, Default)]
pub(super) struct Shifts {
    published: BTreeSet<u32>,
    service_networks: Pairs,
    node_networks: Pairs,
    /// A node got its first task of a service, or lost its last.
    pub(super) node_services: Pairs,
}

#[derive(Debug, Default)]
pub(super) struct Usage {
    /// In bridge mode, the engine connects tasks and resolves their names, so networks count for nothing.
    is_overlay: bool,
    /// The services with ingress ports or routes, and those that authenticate a route.
    published: BTreeMap<u32, u32>,
    /// A service is also in the networks that only tasks of its earlier versions have.
    service_networks: Relation,
    node_networks: Relation,
    node_services: Relation,
}

/// The services that every node needs because of this one.
fn published_by(id: u32, service: &MapService) -> impl Iterator<Item = u32> {
    let is_published = !service.ingress.is_empty() || !service.routes.is_empty();
    service.authenticators.values().copied().chain(is_published.then_some(id))
}

fn networks_of_service(service: &MapService, is_overlay: bool) -> impl Iterator<Item = u32> {
    service.networks.iter().map(|network| network.id).chain([EVERYWHERE]).filter(move |_| is_overlay)
}

fn networks_of_endpoint(endpoint: &MapEndpoint, is_overlay: bool) -> impl Iterator<Item = u32> {
    let of_node = endpoint.address.is_empty().then_some(EVERYWHERE);
    endpoint.networks.iter().copied().chain(of_node).filter(move |_| is_overlay)
}

impl Usage {
    pub(super) fn of(state: &State) -> Self {
        let mut usage = Self { is_overlay: state.network_settings().is_overlay(), ..Self::default() };
        for id in service_ids(state) {
            let Some(entry) = service(state, id) else { continue };
            let mut unused = Shifts::default();
            usage.add_service(id, &entry, &mut unused);
            for entry in state.tasks_of(JobId(id)).filter_map(|task| endpoint(state, task.id.0)) {
                usage.add_endpoint(&entry, &mut unused);
            }
        }
        usage
    }

    pub(super) fn add_service(&mut self, id: u32, service: &MapService, shifts: &mut Shifts) {
        shifts.published.extend(published_by(id, service).filter(|id| increment(&mut self.published, *id)));
        for network in networks_of_service(service, self.is_overlay) {
            self.service_networks.add(id, network, &mut shifts.service_networks);
        }
    }

    pub(super) fn remove_service(&mut self, id: u32, service: &MapService, shifts: &mut Shifts) {
        shifts.published.extend(published_by(id, service).filter(|id| decrement(&mut self.published, *id)));
        for network in networks_of_service(service, self.is_overlay) {
            self.service_networks.remove(id, network, &mut shifts.service_networks);
        }
    }

    pub(super) fn add_endpoint(&mut self, endpoint: &MapEndpoint, shifts: &mut Shifts) {
        self.node_services.add(endpoint.node, endpoint.service, &mut shifts.node_services);
        for network in networks_of_endpoint(endpoint, self.is_overlay) {
            self.service_networks.add(endpoint.service, network, &mut shifts.service_networks);
            self.node_networks.add(endpoint.node, network, &mut shifts.node_networks);
        }
    }

    pub(super) fn remove_endpoint(&mut self, endpoint: &MapEndpoint, shifts: &mut Shifts) {
        self.node_services.remove(endpoint.node, endpoint.service, &mut shifts.node_services);
        for network in networks_of_endpoint(endpoint, self.is_overlay) {
            self.service_networks.remove(endpoint.service, network, &mut shifts.service_networks);
            self.node_networks.remove(endpoint.node, network, &mut shifts.node_networks);
        }
    }

    /// Whether any service has ingress ports or routes.
    pub(super) fn has_published(&self) -> bool {
        !self.published.is_empty()
    }

    /// Whether a node that forwards traffic needs all endpoints of a service.
    pub(super) fn uses(&self, node: u32, service: u32) -> bool {
        self.published.contains_key(&service)
            || self.service_networks.rights(service).any(|network| self.node_networks.contains(node, network))
    }

    /// The services that a node [uses](Self::uses).
    pub(super) fn used_by(&self, node: u32) -> BTreeSet<u32> {
        let neighbours =
            self.node_networks.rights(node).flat_map(|network| self.service_networks.lefts(network));
        self.published.keys().copied().chain(neighbours).collect()
    }

    /// The nodes among `forwarders` that [use](Self::uses) a service.
    pub(super) fn users(&self, service: u32, forwarders: &BTreeSet<u32>) -> BTreeSet<u32> {
        if forwarders.is_empty() || self.published.contains_key(&service) {
            return forwarders.clone();
        }
        let nodes =
            self.service_networks.rights(service).flat_map(|network| self.node_networks.lefts(network));
        nodes.filter(|node| forwarders.contains(node)).collect()
    }

    pub(super) fn runs(&self, node: u32, service: u32) -> bool {
        self.node_services.contains(node, service)
    }

    /// The services that have a task on a node.
    pub(super) fn run_by(&self, node: u32) -> impl Iterator<Item = u32> {
        self.node_services.rights(node)
    }

    /// The nodes that have a task of a service.
    pub(super) fn hosts(&self, service: u32) -> impl Iterator<Item = u32> {
        self.node_services.lefts(service)
    }

    /// For each of `forwarders`, the services that it may have begun or ceased to use.
    pub(super) fn shifted(
        &self,
        shifts: &Shifts,
        forwarders: &BTreeSet<u32>,
    ) -> BTreeMap<u32, BTreeSet<u32>> {
        let mut found = BTreeMap::<u32, BTreeSet<u32>>::new();
        if forwarders.is_empty() {
            return found;
        }
        for node in forwarders.iter().filter(|_| !shifts.published.is_empty()) {
            found.entry(*node).or_default().extend(&shifts.published);
        }
        for (node, network) in shifts.node_networks.iter().filter(|(node, _)| forwarders.contains(node)) {
            found.entry(*node).or_default().extend(self.service_networks.lefts(*network));
        }
        let shifted_nodes = flipped(&shifts.node_networks);
        for (service, network) in &shifts.service_networks {
            // A node may have left the network together with the service.
            let nodes = self.node_networks.lefts(*network).chain(paired(&shifted_nodes, *network));
            for node in nodes.filter(|node| forwarders.contains(node)) {
                found.entry(node).or_default().insert(*service);
            }
        }
        found
    }
}
