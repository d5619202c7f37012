//! The routing table: from a host and path to a route.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map},
    sync::Arc,
};

use tokio_util::sync::CancellationToken;

use crate::{Backend, Route, balancer::Balancer, metrics::Counters, path, pool::Pool, rules::Rules};

/// The value for a host: by its exact name, else by a wildcard, else the default.
pub(crate) fn by_host<'a, T>(values: &'a BTreeMap<String, T>, host: &str) -> Option<&'a T> {
    let wildcard = || values.get(&["*.", host.split_once('.')?.1].concat());
    values.get(host).or_else(wildcard).or_else(|| values.get(""))
}

/// A route with what serving it takes.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Its path is normalized, and has no trailing slash.
    pub(crate) route: Route,
    lenient_path: String,
    pub(crate) backends: Balancer,
    /// By URL.
    pub(crate) authenticators: BTreeMap<String, Balancer>,
    /// Kept while they do not change, because rate limits have counts.
    pub(crate) rules: Option<Arc<Rules>>,
    /// Kept while the same job has the host and path.
    pub(crate) counters: Arc<Counters>,
}

impl Entry {
    fn covers(&self, path: &str, prefix: &str) -> bool {
        if self.route.partial_match { path.starts_with(prefix) } else { path::has_prefix(path, prefix) }
    }

    /// Whether it may take a request that the rules of `earlier` have passed.
    pub(crate) fn succeeds(&self, earlier: &Self) -> bool {
        Arc::ptr_eq(&self.counters, &earlier.counters) || (self.rules.is_none() && earlier.rules.is_none())
    }

    fn all_backends(&self) -> impl Iterator<Item = &Backend> {
        self.route.backends.iter().chain(self.route.authenticators.values().flatten())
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
        by_host(&self.hosts, host)?.iter().find(|entry| entry.covers(path, &entry.route.path))
    }

    /// Whether the backend of `found` could read `path` as one that belongs to a more specific route.
    pub(crate) fn is_ambiguous(&self, host: &str, path: &str, found: &Entry) -> bool {
        let lenient = path::lenient(path);
        let is_better = |entry: &Arc<Entry>| {
            entry.lenient_path.len() > found.lenient_path.len() && entry.covers(&lenient, &entry.lenient_path)
        };
        lenient != path && by_host(&self.hosts, host).is_some_and(|entries| entries.iter().any(is_better))
    }

    pub(crate) fn pools(&self) -> Vec<Arc<Pool>> {
        self.pools.values().map(|(pool, _)| pool.clone()).collect()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.hosts.values().flatten().map(Arc::as_ref)
    }

    pub(crate) fn rules(&self) -> Vec<Arc<Rules>> {
        self.entries().filter_map(|entry| entry.rules.clone()).collect()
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
            let by_path = old.iter().map(|old| (old.route.path.as_str(), &**old)).collect();
            let mut entries: Vec<_> = routes.into_iter().map(|route| self.entry(route, &by_path)).collect();
            entries.sort_by_key(|entry| Reverse(entry.route.path.len()));
            if !entries.is_empty() {
                self.hosts.insert(host, entries);
            }
            replaced.extend(old);
        }
        // Last, so that a backend keeps its pool when it moves to another route.
        self.tls_routes -= replaced.iter().filter(|entry| entry.route.tls).count();
        let backends = replaced.iter().flat_map(|entry| entry.all_backends());
        let withdrawn = backends.filter_map(|backend| self.release(*backend)).collect();
        let dead = self.nodes.extract_if(.., |id, node| node.pools == 0 && !is_live(*id));
        dead.for_each(|(_, node)| node.down.cancel());
        withdrawn
    }

    /// `replaced` has the host's earlier entries by path.
    fn entry(&mut self, mut route: Route, replaced: &BTreeMap<&str, &Entry>) -> Arc<Entry> {
        route.path = path::normalize(&route.path).trim_end_matches('/').to_owned();
        self.tls_routes += usize::from(route.tls);
        let is_same_job = |old: &&Entry| old.route.namespace == route.namespace && old.route.job == route.job;
        let old = replaced.get(route.path.as_str()).copied().filter(is_same_job);
        let mut balancer = |backends: &[Backend], previous: Option<&Balancer>| {
            let pools = backends.iter().map(|backend| self.acquire(*backend)).collect();
            Balancer::new(route.namespace.clone(), pools, previous)
        };
        let backends = balancer(&route.backends, old.map(|old| &old.backends));
        let authenticators =
            route.authenticators.iter().map(|(url, tasks)| (url.clone(), balancer(tasks, None))).collect();
        let rules = match old.filter(|old| old.route.rules == route.rules) {
            Some(old) => old.rules.clone(),
            None => (!route.rules.is_empty()).then(|| Arc::new(Rules::compile(&route))),
        };
        let counters = old.map(|old| old.counters.clone()).unwrap_or_default();
        let lenient_path = path::lenient(&route.path).into_owned();
        Arc::new(Entry { route, lenient_path, backends, authenticators, rules, counters })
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
