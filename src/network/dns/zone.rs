//! Resolves names in the network map, within the networks of the task that asks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use quorate_proto::agent::{MapEndpoint, NetworkMap};

use crate::plan;

/// Which addresses of a service a name stands for.
#[derive(Clone, Copy)]
enum Selector {
    Service,
    Tasks,
    Slot(u32),
}

/// An index of the map.
#[derive(Debug, Default)]
pub(crate) struct Zone {
    map: Arc<NetworkMap>,
    /// The networks and services of each lower-case name.
    names: BTreeMap<String, Vec<(u32, u32)>>,
    by_service: BTreeMap<u32, Vec<u64>>,
    by_address: BTreeMap<Ipv4Addr, u64>,
    by_hostname: BTreeMap<String, Vec<Ipv4Addr>>,
}

impl Zone {
    pub(crate) fn new(map: &Arc<NetworkMap>) -> Self {
        let mut zone = Self { map: Arc::clone(map), ..Self::default() };
        for (id, service) in &map.services {
            for network in &service.networks {
                for name in network.aliases.iter().chain([&service.name]) {
                    let name = name.trim_end_matches('.').to_ascii_lowercase();
                    for name in [format!("{name}.{}", network.name), name] {
                        zone.names.entry(name).or_default().push((network.id, *id));
                    }
                }
            }
        }
        for (id, endpoint) in &map.endpoints {
            zone.by_service.entry(endpoint.service).or_default().push(*id);
            if endpoint.primary && !endpoint.hostname.is_empty() {
                zone.by_hostname
                    .entry(endpoint.hostname.clone())
                    .or_default()
                    .extend(endpoint.address.parse::<Ipv4Addr>());
            }
            zone.by_address.extend(endpoint.address.parse::<Ipv4Addr>().map(|address| (address, *id)));
        }
        zone
    }

    pub(crate) fn task(&self, address: Ipv4Addr) -> Option<&MapEndpoint> {
        self.map.endpoints.get(self.by_address.get(&address)?)
    }

    /// The addresses of a lower-case name, possibly none. Returns `None` if the client's networks lack the name.
    pub(crate) fn resolve(&self, client: &MapEndpoint, name: &str) -> Option<BTreeSet<Ipv4Addr>> {
        let slot = |number: &str| number.parse().ok().map(Selector::Slot);
        let readings = [
            Some((name, Selector::Service)),
            name.strip_prefix("tasks.").map(|name| (name, Selector::Tasks)),
            name.split_once('.').and_then(|(number, name)| Some((name, slot(number)?))),
            name.rsplit_once('-').and_then(|(name, number)| Some((name, slot(number)?))),
        ];
        let mut found = readings.into_iter().flatten().map(|(name, selector)| {
            let visible =
                self.names.get(name)?.iter().filter(|(network, _)| client.networks.contains(network));
            let mut visible = visible.peekable();
            visible.peek()?;
            Some(visible.flat_map(|(_, service)| self.select(client, *service, selector)).collect())
        });
        // A host name such as `db-1` outranks the slot that it looks like.
        found.next().flatten().or_else(|| self.hosts(client, name)).or_else(|| found.flatten().next())
    }

    /// The tasks in the client's networks that have this host name.
    fn hosts(&self, client: &MapEndpoint, name: &str) -> Option<BTreeSet<Ipv4Addr>> {
        let reachable =
            |address: &Ipv4Addr| self.task(*address).is_some_and(|task| share_network(client, task));
        let found: BTreeSet<Ipv4Addr> =
            self.by_hostname.get(name)?.iter().copied().filter(reachable).collect();
        (!found.is_empty()).then_some(found)
    }

    fn select(&self, client: &MapEndpoint, service: u32, selector: Selector) -> Vec<Ipv4Addr> {
        let vip = self.map.services.get(&service).and_then(|service| service.vip.parse().ok());
        if let (Selector::Service, Some(vip)) = (selector, vip) {
            return vec![vip];
        }
        let tasks =
            self.by_service.get(&service).into_iter().flatten().filter_map(|id| self.map.endpoints.get(id));
        let selected = tasks.filter(|task| match selector {
            Selector::Service | Selector::Tasks => task.ready,
            Selector::Slot(slot) => task.primary && task.slot == slot,
        });
        let reachable = selected.filter(|task| task.address.is_empty() || share_network(client, task));
        reachable.filter_map(|task| plan::address_of(&self.map, task)).collect()
    }

    /// Whether the address is in one of the cluster's ranges.
    pub(crate) fn covers(&self, address: Ipv4Addr) -> bool {
        let ranges = self.map.settings.as_ref().and_then(|settings| plan::ranges(settings).ok());
        ranges.iter().flatten().any(|range| range.contains(&address))
    }

    /// Whether the address is outside the node and the cluster, or in one of the client's networks.
    pub(crate) fn can_reach(&self, client: &MapEndpoint, address: IpAddr) -> bool {
        match address.to_canonical() {
            IpAddr::V4(address) if self.covers(address) => {
                let services =
                    self.map.services.values().filter(|service| service.vip.parse() == Ok(address));
                self.task(address).is_some_and(|task| share_network(client, task))
                    || services
                        .flat_map(|service| &service.networks)
                        .any(|it| client.networks.contains(&it.id))
            }
            other => !other.is_loopback() && !other.is_unspecified(),
        }
    }

    /// The slot name of a task that the client can reach.
    pub(crate) fn reverse(&self, client: &MapEndpoint, address: Ipv4Addr) -> Option<String> {
        let task = self.task(address).filter(|task| share_network(client, task))?;
        Some(format!("{}.{}.", task.slot, self.map.services.get(&task.service)?.name))
    }
}

fn share_network(one: &MapEndpoint, other: &MapEndpoint) -> bool {
    one.networks.iter().any(|id| other.networks.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_resolves_before_its_task_is_ready_but_only_in_its_networks() {
        let client = |network| MapEndpoint { networks: vec![network], ..MapEndpoint::default() };
        let task =
            MapEndpoint { hostname: "db1".into(), address: "10.0.0.2".into(), primary: true, ..client(1) };
        let zone =
            Zone::new(&Arc::new(NetworkMap { endpoints: [(1, task)].into(), ..NetworkMap::default() }));
        assert_eq!(zone.resolve(&client(1), "db1"), Some([Ipv4Addr::new(10, 0, 0, 2)].into()));
        assert_eq!(zone.resolve(&client(2), "db1"), None);
    }
}
