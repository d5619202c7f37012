//! The routing table: from a host and path to a backend.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map},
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
    /// Each with the number of times that routes list it.
    pools: BTreeMap<Backend, (Arc<Pool>, usize)>,
    nodes: BTreeMap<u64, Node>,
    tls_routes: usize,
}

/// It outlives the node's pools, whose requests may still be draining.
#[derive(Debug, Default)]
struct Node {
    down: CancellationToken,
    pools: usize,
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
        self.pools.values().map(|(pool, _)| pool.clone()).collect()
    }

    pub(crate) fn has_routes(&self) -> bool {
        !self.hosts.is_empty()
    }

    pub(crate) const fn has_tls(&self) -> bool {
        self.tls_routes > 0
    }

    /// The argument of [`Self::update`] that leaves only `routes`.
    pub(crate) fn replacement(&self, routes: Vec<Route>) -> BTreeMap<String, Vec<Route>> {
        let mut hosts: BTreeMap<_, _> = self.hosts.keys().map(|host| (host.clone(), Vec::new())).collect();
        for route in routes {
            hosts.entry(route.host.clone()).or_default().push(route);
        }
        hosts
    }

    /// Replaces the routes of `hosts`, breaks the connections to dead nodes and returns the pools of withdrawn backends.
    pub(crate) fn update(
        &mut self,
        hosts: BTreeMap<String, Vec<Route>>,
        is_live: impl Fn(u64) -> bool,
    ) -> Vec<Arc<Pool>> {
        let mut replaced = Vec::new();
        for (host, routes) in hosts {
            let old = self.hosts.remove(&host).unwrap_or_default();
            let turns = old.iter().map(|old| (old.route.path.as_str(), old.turn.load(Relaxed))).collect();
            let mut entries: Vec<_> = routes.into_iter().map(|route| self.entry(route, &turns)).collect();
            entries.sort_by_key(|entry| Reverse(entry.route.path.len()));
            if !entries.is_empty() {
                self.hosts.insert(host, entries);
            }
            replaced.extend(old);
        }
        // Last, so that a backend keeps its pool when it moves to another route.
        self.tls_routes -= replaced.iter().filter(|entry| entry.route.tls).count();
        let backends = replaced.iter().flat_map(|entry| &entry.route.backends);
        let withdrawn = backends.filter_map(|backend| self.release(*backend)).collect();
        let dead = self.nodes.extract_if(.., |id, node| node.pools == 0 && !is_live(*id));
        dead.for_each(|(_, node)| node.down.cancel());
        withdrawn
    }

    fn entry(&mut self, mut route: Route, turns: &BTreeMap<&str, usize>) -> Arc<Entry> {
        route.path = path::normalize(&route.path).trim_end_matches('/').to_owned();
        self.tls_routes += usize::from(route.tls);
        let pools = route.backends.iter().map(|backend| self.acquire(*backend)).collect();
        let turn = turns.get(route.path.as_str()).copied().unwrap_or(0).into();
        let lenient_path = path::lenient(&route.path).into_owned();
        Arc::new(Entry { route, lenient_path, pools, turn })
    }

    fn acquire(&mut self, backend: Backend) -> Arc<Pool> {
        let (pool, uses) = self.pools.entry(backend).or_insert_with(|| {
            let node = self.nodes.entry(backend.node).or_default();
            node.pools += 1;
            (Arc::new(Pool::new(backend, node.down.clone())), 0)
        });
        *uses += 1;
        pool.clone()
    }

    /// Returns the pool if no route lists it any more.
    fn release(&mut self, backend: Backend) -> Option<Arc<Pool>> {
        let btree_map::Entry::Occupied(mut entry) = self.pools.entry(backend) else { return None };
        let (_, uses) = entry.get_mut();
        *uses -= 1;
        if *uses > 0 {
            return None;
        }
        self.nodes.entry(backend.node).and_modify(|node| node.pools -= 1);
        Some(entry.remove().0)
    }
}
