//! The routing table: from a host and path to a route.

use std::{
    collections::{BTreeMap, btree_map},
    sync::Arc,
};

use quorate_proto::route::Selector;
use tokio_util::sync::CancellationToken;

use crate::{
    Backend, Namespace, Route, Transport, balancer::Balancer, matcher::Matcher, metrics::Counters, path,
    pool::Pool, rules::Rules,
};

/// A backend, and how it is spoken to. Each has its own connections.
type Target = (Backend, Transport);

/// The key of the routes without a host. It is not empty, because comparing with an unallocated string is slow with AVX-512.
const ANY_HOST: &str = "*";

/// The key of a route's host. That of a wildcard is `.DOMAIN`, which is a part of the hosts that it matches.
fn host_key(host: &str) -> &str {
    let key = host.trim_start_matches('*');
    if key.is_empty() { ANY_HOST } else { key }
}

fn job_targets(route: &Route) -> impl Iterator<Item = Target> {
    let transport =
        move |backend: &Backend| route.other_transports.get(backend).unwrap_or(&route.transport).clone();
    route.backends.iter().map(move |backend| (*backend, transport(backend)))
}

fn plain_targets(backends: &[Backend]) -> impl Iterator<Item = Target> {
    backends.iter().map(|backend| (*backend, Transport::default()))
}

/// A route with what serving it takes.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Its path is normalized, and has no trailing slash.
    pub(crate) route: Route,
    pub(crate) matcher: Matcher,
    pub(crate) backends: Balancer,
    /// By URL.
    pub(crate) authenticators: BTreeMap<String, Balancer>,
    /// Kept while they do not change, because rate limits have counts.
    pub(crate) rules: Option<Arc<Rules>>,
    /// Kept while the same job has the host and path.
    pub(crate) counters: Arc<Counters>,
}

impl Entry {
    /// Whether it may take a request that the rules of `earlier` have passed.
    pub(crate) fn succeeds(&self, earlier: &Self) -> bool {
        Arc::ptr_eq(&self.counters, &earlier.counters) || (self.rules.is_none() && earlier.rules.is_none())
    }

    fn targets(&self) -> impl Iterator<Item = Target> {
        job_targets(&self.route)
            .chain(self.route.authenticators.values().flat_map(|tasks| plain_targets(tasks)))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Table {
    /// By [`host_key`], the most specific first.
    hosts: BTreeMap<String, Vec<Arc<Entry>>>,
    /// Each with the number of times that routes list it.
    pools: BTreeMap<Target, (Arc<Pool>, usize)>,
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
        self.first(host, |entry| entry.matcher.accepts_path(path))
    }

    /// The most specific route for a host that is `wanted`.
    ///
    /// A request stays with the most specific host that has routes for it, except that patterns take the paths that it
    /// leaves. No pattern applies to a host that another namespace names, by itself or by a wildcard.
    fn first(&self, host: &str, wanted: impl Fn(&Entry) -> bool) -> Option<&Arc<Entry>> {
        let domains = host.bytes().enumerate().filter(|(_, byte)| *byte == b'.').map(|(at, _)| &host[at..]);
        let mut owner: Option<&Namespace> = None;
        let mut is_routed = false;
        for (removed_labels, key) in std::iter::once(host).chain(domains).chain([ANY_HOST]).enumerate() {
            let Some(entries) = self.hosts.get(key) else { continue };
            let names_host = removed_labels <= 1 || key == ANY_HOST;
            let only_patterns = is_routed || !names_host;
            for entry in entries {
                let applies = if entry.matcher.has_host_pattern() {
                    owner.is_none_or(|owner| *owner == entry.route.namespace)
                        && entry.matcher.accepts_host(host)
                } else {
                    !only_patterns
                };
                if applies && wanted(entry) {
                    return Some(entry);
                }
                is_routed |= applies;
            }
            if owner.is_none() && (names_host || is_routed) {
                owner = entries.first().map(|entry| &entry.route.namespace);
            }
        }
        None
    }

    /// Whether the backend of `found` could read `path` as one that belongs to a more specific route.
    pub(crate) fn is_ambiguous(&self, host: &str, path: &str, found: &Entry) -> bool {
        let lenient = path::lenient(path);
        let is_found = |entry: &Entry| std::ptr::eq(entry, found);
        let takes_it = |entry: &Entry| {
            is_found(entry)
                || (entry.matcher.accepts_lenient_path(&lenient) && !entry.matcher.respells(&found.matcher))
        };
        lenient != path && self.first(host, takes_it).is_some_and(|first| !is_found(first))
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
        let mut hosts: BTreeMap<_, _> =
            self.entries().map(|entry| (entry.route.host.clone(), Vec::new())).collect();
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
            let old = self.hosts.remove(host_key(&host)).unwrap_or_default();
            let earlier = old.iter().map(|old| (old.route.selector(), &**old)).collect();
            let mut entries: Vec<_> = routes.into_iter().map(|route| self.entry(route, &earlier)).collect();
            entries.sort_by_key(|entry| entry.matcher.rank());
            if !entries.is_empty() {
                self.hosts.insert(host_key(&host).to_owned(), entries);
            }
            replaced.extend(old);
        }
        // Last, so that a backend keeps its pool when it moves to another route.
        self.tls_routes -= replaced.iter().filter(|entry| entry.route.tls).count();
        let targets = replaced.iter().flat_map(|entry| entry.targets());
        let withdrawn = targets.filter_map(|target| self.release(target)).collect();
        let dead = self.nodes.extract_if(.., |id, node| node.pools == 0 && !is_live(*id));
        dead.for_each(|(_, node)| node.down.cancel());
        withdrawn
    }

    /// `replaced` has the host's earlier entries.
    fn entry(&mut self, mut route: Route, replaced: &BTreeMap<Selector<'_>, &Entry>) -> Arc<Entry> {
        route.path = path::normalize(&route.path).trim_end_matches('/').to_owned();
        self.tls_routes += usize::from(route.tls);
        let is_same_job = |old: &&Entry| old.route.namespace == route.namespace && old.route.job == route.job;
        let old = replaced.get(&route.selector()).copied().filter(is_same_job);
        let mut balancer = |targets: Vec<Target>, previous: Option<&Balancer>| {
            let pools = targets.into_iter().map(|target| self.acquire(target)).collect();
            Balancer::new(route.namespace.clone(), pools, previous)
        };
        let backends = balancer(job_targets(&route).collect(), old.map(|old| &old.backends));
        let authenticators = route
            .authenticators
            .iter()
            .map(|(url, tasks)| (url.clone(), balancer(plain_targets(tasks).collect(), None)))
            .collect();
        let rules = match old.filter(|old| old.route.rules == route.rules) {
            Some(old) => old.rules.clone(),
            None => (!route.rules.is_empty()).then(|| Arc::new(Rules::compile(&route))),
        };
        let counters = old.map(|old| old.counters.clone()).unwrap_or_default();
        let matcher = Matcher::new(&route);
        Arc::new(Entry { route, matcher, backends, authenticators, rules, counters })
    }

    fn acquire(&mut self, target: Target) -> Arc<Pool> {
        let (pool, uses) = self.pools.entry(target).or_insert_with_key(|(backend, transport)| {
            let node = self.nodes.entry(backend.node).or_default();
            node.pools += 1;
            (Arc::new(Pool::new(*backend, transport.clone(), node.down.clone())), 0)
        });
        *uses += 1;
        pool.clone()
    }

    /// Returns the pool if no route lists it any more.
    fn release(&mut self, target: Target) -> Option<Arc<Pool>> {
        let backend = target.0;
        let btree_map::Entry::Occupied(mut entry) = self.pools.entry(target) else { return None };
        let (_, uses) = entry.get_mut();
        *uses -= 1;
        if *uses > 0 {
            return None;
        }
        self.nodes.entry(backend.node).and_modify(|node| node.pools -= 1);
        Some(entry.remove().0)
    }
}
