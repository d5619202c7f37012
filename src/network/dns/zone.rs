//! Resolves names in the network map, within the networks of the task that asks.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use imbl::OrdMap;
use quorate_proto::agent::{MapEndpoint, MapService};

use crate::map::differences;
use crate::{Map, plan};

/// Which addresses of a service a name stands for.
#[derive(Clone, Copy)]
enum Selector {
    Service,
    Tasks,
    Slot(u32),
    /// The slot of a named replica.
    Replica(u32),
}

/// What each lower-case name stands for, in ascending order.
type Index<T> = OrdMap<String, Vec<T>>;

/// Moves the entries of `index` from the `old` to the `new` ones.
fn reindex<T: Copy + Ord>(index: &mut Index<T>, old: Vec<(String, T)>, new: Vec<(String, T)>) {
    if old == new {
        return;
    }
    for (name, value) in old {
        let Some(values) = index.get_mut(&name) else { continue };
        values.retain(|other| *other != value);
        if values.is_empty() {
            index.remove(&name);
        }
    }
    for (name, value) in new {
        let values = index.entry(name).or_default();
        if let Err(position) = values.binary_search(&value) {
            values.insert(position, value);
        }
    }
}

fn names(id: u32, service: Option<&MapService>) -> Vec<(String, (u32, u32))> {
    let Some(service) = service else { return Vec::new() };
    let mut names = Vec::new();
    for network in &service.networks {
        for name in network.aliases.iter().chain([&service.name]) {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            names.extend([format!("{name}.{}", network.name), name].map(|name| (name, (network.id, id))));
        }
    }
    names
}

fn stems(id: u32, service: Option<&MapService>) -> Vec<(String, (u32, u32))> {
    let Some(service) = service.filter(|service| !service.replica_name.is_empty()) else { return Vec::new() };
    service
        .networks
        .iter()
        .map(|network| (service.replica_name.to_ascii_lowercase(), (network.id, id)))
        .collect()
}

fn hostname(id: u64, task: Option<&MapEndpoint>) -> Vec<(String, u64)> {
    let named = task.filter(|task| task.primary && !task.hostname.is_empty());
    named.map(|task| (task.hostname.clone(), id)).into_iter().collect()
}

/// The names of a map. A copy is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Zone {
    pub(super) map: Map,
    /// The networks and services of each name.
    names: Index<(u32, u32)>,
    /// The same for the stems of the names of replicas.
    stems: Index<(u32, u32)>,
    by_hostname: Index<u64>,
}

impl Zone {
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn new(map: &Map) -> Self {
        let mut zone = Self::default();
        zone.update(map);
        zone
    }

    /// Indexes what has changed.
    pub(crate) fn update(&mut self, map: &Map) {
        let before = std::mem::replace(&mut self.map, map.clone());
        for (&id, ..) in differences(&before.services, &map.services) {
            reindex(&mut self.names, names(id, before.service(id)), names(id, map.service(id)));
            reindex(&mut self.stems, stems(id, before.service(id)), stems(id, map.service(id)));
        }
        for (&id, ..) in differences(&before.endpoints, &map.endpoints) {
            reindex(&mut self.by_hostname, hostname(id, before.endpoint(id)), hostname(id, map.endpoint(id)));
        }
    }

    pub(crate) fn task(&self, address: Ipv4Addr) -> Option<&MapEndpoint> {
        self.map.task_at(address)
    }

    /// The addresses of a lower-case name, possibly none. Returns `None` if the client's networks lack the name.
    pub(crate) fn resolve(&self, client: &MapEndpoint, name: &str) -> Option<BTreeSet<Ipv4Addr>> {
        let by_name = |name: &str, selector| self.lookup(client, self.names.get(name)?, selector);
        let by_slot = |name: &str, number: &str| by_name(name, Selector::Slot(number.parse().ok()?));
        let by_replica_name = || {
            // Compose also knows a container as NAME.NETWORK.
            let qualified = name.rsplit_once('.').filter(|(_, network)| self.is_network_of(client, network));
            let (stem, number) = qualified.map_or(name, |(own, _)| own).rsplit_once('-')?;
            let slot = number.parse::<u32>().ok()?.checked_sub(1)?;
            self.lookup(client, self.stems.get(stem)?, Selector::Replica(slot))
        };
        let by_slot_suffix = || {
            let (stem, number) = name.rsplit_once('-')?;
            let mut found = by_slot(stem, number)?;
            // Where host names count from 1, `db-2` is in slot 1, and must not answer for an absent `db-1`.
            let slot = number.parse::<u64>().ok().filter(|slot| *slot > 0);
            if let Some(next) = slot.and_then(|slot| self.hosts(client, &format!("{stem}-{}", slot + 1))) {
                found.retain(|address| !next.contains(address));
            }
            Some(found)
        };
        // A host name or the name of a replica, such as `db-1`, outranks the slot that it looks like.
        by_name(name, Selector::Service)
            .or_else(|| self.hosts(client, name))
            .or_else(by_replica_name)
            .or_else(|| by_name(name.strip_prefix("tasks.")?, Selector::Tasks))
            .or_else(|| name.split_once('.').and_then(|(number, name)| by_slot(name, number)))
            .or_else(by_slot_suffix)
    }

    /// Whether `name`, in Compose's spelling or the cluster's, is one of the client's networks.
    fn is_network_of(&self, client: &MapEndpoint, name: &str) -> bool {
        let networks = self.map.services.get(&client.service).map(|service| service.networks.as_slice());
        networks.unwrap_or_default().iter().any(|network| network.name == name.replace('_', "-"))
    }

    /// The addresses of those `candidates` that the client can see. `None` if it sees none.
    fn lookup(
        &self,
        client: &MapEndpoint,
        candidates: &[(u32, u32)],
        selector: Selector,
    ) -> Option<BTreeSet<Ipv4Addr>> {
        let visible = candidates.iter().filter(|(network, _)| client.networks.contains(network));
        let services =
            self.prefer_own_stack(client, visible.map(|(_, service)| *service).collect(), |id| *id);
        let addresses = services.iter().flat_map(|service| self.select(client, *service, selector));
        (!services.is_empty()).then(|| addresses.collect())
    }

    /// Two stacks in one network may use the same name. Each then means its own.
    fn prefer_own_stack<T>(
        &self,
        client: &MapEndpoint,
        mut all: Vec<T>,
        service: impl Fn(&T) -> u32,
    ) -> Vec<T> {
        let stack =
            |id: u32| self.map.services.get(&id).map(|one| &one.stack).filter(|stack| !stack.is_empty());
        let own = stack(client.service);
        let is_own = |one: &T| own.is_some() && stack(service(one)) == own;
        if all.iter().any(is_own) {
            all.retain(is_own);
        }
        all
    }

    /// The tasks in the client's networks that have this host name.
    fn hosts(&self, client: &MapEndpoint, name: &str) -> Option<BTreeSet<Ipv4Addr>> {
        let tasks = self.by_hostname.get(name)?.iter().filter_map(|id| self.map.endpoint(*id));
        let reachable = tasks.filter(|task| !task.address.is_empty() && share_network(client, task));
        let tasks = self.prefer_own_stack(client, reachable.collect(), |task| task.service);
        (!tasks.is_empty()).then(|| tasks.iter().filter_map(|task| self.known_address(task)).collect())
    }

    /// The address by which other tasks know a task.
    fn known_address(&self, task: &MapEndpoint) -> Option<Ipv4Addr> {
        task.replica_address.parse().ok().or_else(|| plan::address_of(&self.map, task))
    }

    fn select(&self, client: &MapEndpoint, id: u32, selector: Selector) -> Vec<Ipv4Addr> {
        let Some(service) = self.map.services.get(&id) else { return Vec::new() };
        let addresses = |wanted: &dyn Fn(&MapEndpoint) -> bool| -> Vec<Ipv4Addr> {
            let tasks = self.map.tasks_of(id);
            let reachable = tasks.filter(|task| task.address.is_empty() || share_network(client, task));
            reachable.filter(|task| wanted(task)).filter_map(|task| self.known_address(task)).collect()
        };
        match selector {
            Selector::Service if !service.replica_name.is_empty() => {
                let started = || addresses(&|task| task.ready || plan::is_started(&self.map, task));
                // Members must meet before they are healthy, and a proxy that resolves once must learn every replica.
                let has_stand_ins = service.updating && !service.replicas_have_data;
                let wants_all = client.service == id || service.starting || has_stand_ins;
                let preferred = if wants_all { started() } else { addresses(&|task| task.ready) };
                or_else(or_else(preferred, started), || first_address(service))
            }
            Selector::Service if let Ok(vip) = service.vip.parse() => vec![vip],
            Selector::Service | Selector::Tasks => addresses(&|task| task.ready),
            Selector::Slot(slot) => addresses(&|task| task.primary && task.slot == slot),
            Selector::Replica(slot) => or_else(addresses(&|task| task.primary && task.slot == slot), || {
                // Between two tasks of an update, the replica still exists.
                let stable = service.replica_addresses.get(&slot).filter(|_| service.updating);
                stable.and_then(|address| address.parse().ok()).into_iter().collect()
            }),
        }
    }

    /// Whether the address is in one of the cluster's ranges.
    pub(crate) fn covers(&self, address: Ipv4Addr) -> bool {
        let ranges = plan::ranges(self.map.settings()).ok();
        ranges.iter().flatten().any(|range| range.contains(&address))
    }

    /// Whether the address is outside the node and the cluster, or in one of the client's networks.
    pub(crate) fn can_reach(&self, client: &MapEndpoint, address: IpAddr) -> bool {
        match address.to_canonical() {
            IpAddr::V4(address) if self.covers(address) => {
                let service = self.map.service_at(address).and_then(|id| self.map.service(id));
                let services = service.into_iter().filter(|service| service.vip.parse() == Ok(address));
                self.task(address).is_some_and(|task| share_network(client, task))
                    || services
                        .flat_map(|service| &service.networks)
                        .any(|it| client.networks.contains(&it.id))
            }
            other => !other.is_loopback() && !other.is_unspecified(),
        }
    }

    /// The name of a replica that the client can reach.
    pub(crate) fn reverse(&self, client: &MapEndpoint, address: Ipv4Addr) -> Option<String> {
        let task = self.task(address).filter(|task| share_network(client, task))?;
        let service = self.map.services.get(&task.service)?;
        if service.replica_name.is_empty() {
            return Some(format!("{}.{}.", task.slot, service.name));
        }
        Some(format!("{}-{}.", service.replica_name, u64::from(task.slot) + 1))
    }
}

fn or_else(first: Vec<Ipv4Addr>, other: impl FnOnce() -> Vec<Ipv4Addr>) -> Vec<Ipv4Addr> {
    if first.is_empty() { other() } else { first }
}

/// An address that will lead to a service which has no task at the moment. A client that resolves once needs it.
fn first_address(service: &MapService) -> Vec<Ipv4Addr> {
    let address = service.replica_addresses.values().next().unwrap_or(&service.vip);
    address.parse().into_iter().collect()
}

fn share_network(one: &MapEndpoint, other: &MapEndpoint) -> bool {
    one.networks.iter().any(|id| other.networks.contains(id))
}

#[cfg(test)]
mod tests {
    use quorate_proto::agent::NetworkMap;

    use super::*;

    #[test]
    fn a_host_name_resolves_before_its_task_is_ready_but_only_in_its_networks() {
        let client = |network| MapEndpoint { networks: vec![network], ..MapEndpoint::default() };
        let task =
            MapEndpoint { hostname: "db1".into(), address: "10.0.0.2".into(), primary: true, ..client(1) };
        let zone = Zone::new(&NetworkMap { endpoints: [(1, task)].into(), ..NetworkMap::default() }.into());
        assert_eq!(zone.resolve(&client(1), "db1"), Some([Ipv4Addr::new(10, 0, 0, 2)].into()));
        assert_eq!(zone.resolve(&client(2), "db1"), None);
    }
}
