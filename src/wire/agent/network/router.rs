//! Decides which part of the map, and of each change, a node gets.
//!
//! A change costs time in proportion to its size and to the nodes that it concerns. When a service enters or leaves a
//! node's scope, the node gets an order to clear it, and whatever it now needs of it in the same message.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use quorate_state::State;

use super::{
    catalog::{Catalog, Encoded},
    changes::Changes,
    checksums::MapChecksums,
    head, needs_complete_map, network_map,
    parts::{MapMessage, fragment},
    update_between,
    usage::Usage,
};
use crate::generated::agent::{MapScope, NetworkMapUpdate, sync_network_response::Body};

/// Follows the state, and produces the messages of the nodes that have subscribed.
#[derive(Debug)]
pub struct MapRouter {
    view: State,
    usage: Usage,
    catalog: Catalog,
    /// The complete map of `view`, if a node has needed it.
    complete: Option<Arc<Body>>,
    scopes: BTreeMap<u32, MapScope>,
    /// The nodes with [`MapScope::Used`].
    forwarders: BTreeSet<u32>,
}

impl MapRouter {
    /// Takes time in proportion to the number of tasks.
    #[must_use]
    pub fn new(view: State) -> Self {
        Self {
            usage: Usage::of(&view),
            view,
            catalog: Catalog::default(),
            complete: None,
            scopes: BTreeMap::new(),
            forwarders: BTreeSet::new(),
        }
    }

    /// The state that the latest messages lead to.
    #[must_use]
    pub const fn view(&self) -> &State {
        &self.view
    }

    /// Returns the first message for a node whose map has these `checksums`. Replaces an earlier subscription.
    pub fn subscribe(&mut self, node: u32, scope: MapScope, checksums: &[u64]) -> MapMessage {
        self.unsubscribe(node);
        self.scopes.insert(node, scope);
        let mut entries = Vec::new();
        let mut services: BTreeSet<u32> = self.usage.run_by(node).collect();
        match scope {
            MapScope::Unspecified => {
                let complete = || Arc::new(Body::Complete(network_map(&self.view)));
                return MapMessage::Whole(Arc::clone(self.complete.get_or_insert_with(complete)));
            }
            MapScope::Used => {
                self.forwarders.insert(node);
                entries.extend_from_slice(self.catalog.peers(&self.view));
                services.extend(self.usage.used_by(node));
            }
            MapScope::Own => {}
        }
        entries.extend(self.entries(node, &services));
        let mut sums = MapChecksums::default();
        for entry in &entries {
            sums.add(entry.bucket, entry.checksum);
        }
        let cleared_buckets = sums.differing(checksums);
        entries.retain(|entry| cleared_buckets.binary_search(&entry.bucket).is_ok());
        let first = self.with_revision(NetworkMapUpdate {
            head: Some(head(&self.view)),
            cleared_buckets,
            ..NetworkMapUpdate::default()
        });
        MapMessage::Fragments(
            [first].into_iter().chain(entries.into_iter().map(|entry| entry.bytes)).collect(),
        )
    }

    /// Ends a node's subscription.
    pub fn unsubscribe(&mut self, node: u32) {
        self.scopes.remove(&node);
        self.forwarders.remove(&node);
    }

    /// Moves on to a later state. Returns the messages by node, or `None` if the map has not changed.
    pub fn advance(&mut self, view: State) -> Option<BTreeMap<u32, MapMessage>> {
        if needs_complete_map(&self.view, &view) {
            let scopes = std::mem::replace(self, Self::new(view)).scopes.into_iter();
            return Some(scopes.map(|(node, scope)| (node, self.subscribe(node, scope, &[]))).collect());
        }
        self.complete = None;
        let before = std::mem::replace(&mut self.view, view);
        let update = update_between(&before, &self.view, self.usage.has_published())?;
        let mut messages = BTreeMap::new();
        let mut whole = None;
        for (node, _) in self.scopes.iter().filter(|(_, scope)| **scope == MapScope::Unspecified) {
            let body = whole.get_or_insert_with(|| Arc::new(Body::Update(update.clone())));
            messages.insert(*node, MapMessage::Whole(Arc::clone(body)));
        }
        let changes = Changes::split(&before, update, &mut self.usage);
        if changes.peers.is_some() {
            self.catalog.forget_peers();
        }
        for id in changes.services.keys() {
            self.catalog.forget_service(*id);
        }
        let cleared = self.cleared(&changes);
        let mut fragments = self.route(&changes, &cleared);
        for (node, services) in cleared {
            let entries = self.entries(node, &services);
            let clearing =
                NetworkMapUpdate { cleared_services: Vec::from_iter(services), ..Default::default() };
            let own = fragments.entry(node).or_default();
            own.push(fragment(clearing));
            own.extend(entries.into_iter().map(|entry| entry.bytes));
        }
        let revision = self.with_revision(NetworkMapUpdate::default());
        for (node, mut own) in fragments {
            own.push(revision.clone());
            messages.insert(node, MapMessage::Fragments(own));
        }
        Some(messages)
    }

    /// The fragment that gives a message its revision.
    fn with_revision(&self, update: NetworkMapUpdate) -> Bytes {
        fragment(NetworkMapUpdate { revision: self.view.applied().index.0, ..update })
    }

    fn has_scope(&self, node: u32) -> bool {
        self.scopes.get(&node).is_some_and(|scope| *scope != MapScope::Unspecified)
    }

    fn needs_all_endpoints(&self, node: u32, service: u32) -> bool {
        self.forwarders.contains(&node) && self.usage.uses(node, service)
    }

    /// What a node needs of `services`.
    fn entries(&mut self, node: u32, services: &BTreeSet<u32>) -> Vec<Encoded> {
        let mut entries = Vec::new();
        let mut own = BTreeSet::new();
        for &id in services {
            if self.needs_all_endpoints(node, id) {
                entries.extend(self.catalog.whole(&self.view, id));
            } else if self.usage.runs(node, id) {
                own.insert(id);
            }
        }
        entries.extend(self.catalog.own(&self.view, node, &own));
        entries
    }

    /// For each node, the services of which it may now need another part.
    fn cleared(&self, changes: &Changes) -> BTreeMap<u32, BTreeSet<u32>> {
        let mut cleared = self.usage.shifted(&changes.shifts, &self.forwarders);
        for &(node, service) in &changes.shifts.node_services {
            if self.has_scope(node) && !self.needs_all_endpoints(node, service) {
                cleared.entry(node).or_default().insert(service);
            }
        }
        cleared.retain(|_, services| !services.is_empty());
        cleared
    }

    /// For each node, the changes within its scope, except those of the services that it clears.
    fn route(&self, changes: &Changes, cleared: &BTreeMap<u32, BTreeSet<u32>>) -> BTreeMap<u32, Vec<Bytes>> {
        let mut fragments = BTreeMap::<u32, Vec<Bytes>>::new();
        if let Some(peers) = &changes.peers {
            fragments.extend(self.forwarders.iter().map(|node| (*node, vec![peers.clone()])));
        }
        for (&id, change) in &changes.services {
            let mut send = |node: u32, bytes: &Bytes| {
                if cleared.get(&node).is_none_or(|services| !services.contains(&id)) {
                    fragments.entry(node).or_default().push(bytes.clone());
                }
            };
            let users = self.usage.users(id, &self.forwarders);
            let mut whole = None;
            for node in &users {
                send(*node, whole.get_or_insert_with(|| change.whole()));
            }
            let takes_own_only = |node: &u32| self.has_scope(*node) && !users.contains(node);
            if let Some(entry) = &change.entry {
                self.usage.hosts(id).filter(takes_own_only).for_each(|node| send(node, entry));
            }
            for (node, endpoints) in change.endpoints.iter().filter(|(node, _)| takes_own_only(node)) {
                send(*node, endpoints);
            }
        }
        fragments
    }
}
