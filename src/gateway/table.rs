//! The routing table: from a host and path to a backend.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio_util::sync::CancellationToken;

use crate::{
    Backend, Route, path,
    pool::{Lease, Pool},
};

/// The value for a host: by its exact name, else by a wildcard, else the default.
pub(crate) fn by_host<'a, T>(values: &'a BTreeMap<String, T>, host: &str) -> Option<&'a T> {
    let wildcard = || values.get(&["*.", host.split_once('.')?.1].concat());
    values.get(host).or_else(wildcard).or_else(|| values.get(""))
}

/// A route with the pools of its backends.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Its path is normalized, and has no trailing slash.
    pub(crate) route: Route,
    lenient_path: String,
    pools: Vec<Arc<Pool>>,
    turn: AtomicUsize,
}

impl Entry {
    /// The next backend in turn. It avoids those that `failed` this request, their nodes, and unreachable ones.
    pub(crate) fn lease(&self, failed: &[Backend]) -> Option<Lease> {
        let penalty = |pool: &&Arc<Pool>| {
            let same_node = failed.iter().any(|other| other.node == pool.backend.node);
            (failed.contains(&pool.backend), pool.is_unreachable(), same_node)
        };
        let count = self.pools.len();
        let mut turns = (0..count).map(|_| &self.pools[self.turn.fetch_add(1, Relaxed) % count]);
        let unimpaired = turns.find(|pool| penalty(pool) == (false, false, false));
        let pool = unimpaired.or_else(|| self.pools.iter().min_by_key(penalty))?;
        Some(Lease::new(pool, self.route.namespace.clone()))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    /// Longest path first.
    hosts: BTreeMap<String, Vec<Arc<Entry>>>,
    pools: BTreeMap<Backend, Arc<Pool>>,
    /// Cancelled when the node is down. It outlives the node's pools, whose requests may still be draining.
    nodes: BTreeMap<u64, CancellationToken>,
}

impl Table {
    pub(crate) fn find(&self, host: &str, path: &str) -> Option<&Arc<Entry>> {
        by_host(&self.hosts, host)?.iter().find(|entry| path::has_prefix(path, &entry.route.path))
    }

    /// Whether the backend of `found` could read `path` as one that belongs to a more specific route.
    pub(crate) fn is_ambiguous(&self, host: &str, path: &str, found: &Entry) -> bool {
        let lenient = path::lenient(path);
        let is_better = |entry: &Arc<Entry>| {
            entry.lenient_path.len() > found.lenient_path.len()
                && path::has_prefix(&lenient, &entry.lenient_path)
        };
        lenient != path && by_host(&self.hosts, host).is_some_and(|entries| entries.iter().any(is_better))
    }

    pub(crate) fn pools(&self) -> Vec<Arc<Pool>> {
        self.pools.values().cloned().collect()
    }

    /// Replaces the routes, breaks the connections to dead nodes and returns the pools of withdrawn backends.
    pub(crate) fn replace(&mut self, routes: Vec<Route>, live_nodes: &BTreeSet<u64>) -> Vec<Arc<Pool>> {
        let (old_hosts, mut old_pools) = (std::mem::take(&mut self.hosts), std::mem::take(&mut self.pools));
        let turns: BTreeMap<_, _> = old_hosts
            .values()
            .flatten()
            .map(|old| ((old.route.host.as_str(), old.route.path.as_str()), old.turn.load(Relaxed)))
            .collect();
        for mut route in routes {
            route.path = path::normalize(&route.path).trim_end_matches('/').to_owned();
            let pool = |&backend: &Backend| {
                let new =
                    || Arc::new(Pool::new(backend, self.nodes.entry(backend.node).or_default().clone()));
                self.pools
                    .entry(backend)
                    .or_insert_with(|| old_pools.remove(&backend).unwrap_or_else(new))
                    .clone()
            };
            let pools = route.backends.iter().map(pool).collect();
            let turn = turns.get(&(route.host.as_str(), route.path.as_str())).copied().unwrap_or(0).into();
            let lenient_path = path::lenient(&route.path).into_owned();
            let entries = self.hosts.entry(route.host.clone()).or_default();
            entries.push(Arc::new(Entry { route, lenient_path, pools, turn }));
        }
        for entries in self.hosts.values_mut() {
            entries.sort_by_key(|entry| Reverse(entry.route.path.len()));
        }
        let used: BTreeSet<u64> = self.pools.keys().map(|backend| backend.node).collect();
        let dead = self.nodes.extract_if(.., |node, _| !live_nodes.contains(node) && !used.contains(node));
        dead.for_each(|(_, down)| down.cancel());
        old_pools.into_values().collect()
    }
}
