//! An update of the map, split by service and node so that each node can get its part.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_state::State;

use super::{
    endpoint,
    parts::fragment,
    service,
    usage::{Shifts, Usage},
};
use crate::generated::agent::NetworkMapUpdate;

/// What changed in one service. Its removal is not among that: it reaches nodes as a shift of their scope.
#[derive(Default)]
pub(super) struct ServiceChange {
    /// The service's own entry, if it changed.
    pub(super) entry: Option<Bytes>,
    /// The changed and removed endpoints of each node.
    pub(super) endpoints: BTreeMap<u32, Bytes>,
}

impl ServiceChange {
    pub(super) fn whole(&self) -> Bytes {
        let fragments = self.entry.iter().chain(self.endpoints.values());
        fragments.map(|bytes| &bytes[..]).collect::<Vec<_>>().concat().into()
    }
}

pub(super) struct Changes {
    pub(super) peers: Option<Bytes>,
    pub(super) services: BTreeMap<u32, ServiceChange>,
    pub(super) shifts: Shifts,
}

impl Changes {
    /// Splits an `update` of the map of `before`, and brings `usage` up to date with it.
    pub(super) fn split(before: &State, update: NetworkMapUpdate, usage: &mut Usage) -> Self {
        let mut shifts = Shifts::default();
        let mut services = BTreeMap::<u32, ServiceChange>::new();
        let mut endpoints = BTreeMap::<(u32, u32), NetworkMapUpdate>::new();
        // Everything new is counted before anything old is discounted, so that a replaced task shifts no scope.
        for (id, new) in &update.services {
            usage.add_service(*id, new, &mut shifts);
        }
        for new in update.endpoints.values() {
            usage.add_endpoint(new, &mut shifts);
        }
        for id in update.services.keys().chain(&update.removed_services) {
            services.entry(*id).or_default();
            if let Some(old) = service(before, *id) {
                usage.remove_service(*id, &old, &mut shifts);
            }
        }
        for id in update.endpoints.keys().chain(&update.removed_endpoints) {
            let Some(old) = endpoint(before, *id) else { continue };
            usage.remove_endpoint(&old, &mut shifts);
            if !update.endpoints.contains_key(id) {
                endpoints.entry((old.service, old.node)).or_default().removed_endpoints.push(*id);
            }
        }
        for (id, new) in update.endpoints {
            endpoints.entry((new.service, new.node)).or_default().endpoints.insert(id, new);
        }
        for ((id, node), entries) in endpoints {
            services.entry(id).or_default().endpoints.insert(node, fragment(entries));
        }
        for (id, new) in update.services {
            let entry = NetworkMapUpdate { services: [(id, new)].into(), ..NetworkMapUpdate::default() };
            services.entry(id).or_default().entry = Some(fragment(entry));
        }
        let peers = NetworkMapUpdate {
            peers: update.peers,
            removed_peers: update.removed_peers,
            ..NetworkMapUpdate::default()
        };
        let peers = (peers != NetworkMapUpdate::default()).then(|| fragment(peers));
        Self { peers, services, shifts }
    }
}
