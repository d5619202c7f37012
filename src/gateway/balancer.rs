//! The choice of a backend.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use crate::{
    Backend, Namespace,
    pool::{Lease, Pool},
};

/// Backends that take turns.
#[derive(Debug)]
pub(crate) struct Balancer {
    namespace: Namespace,
    pools: Vec<Arc<Pool>>,
    turn: AtomicUsize,
}

impl Balancer {
    /// It continues the turns of `previous`.
    pub(crate) fn new(namespace: Namespace, pools: Vec<Arc<Pool>>, previous: Option<&Self>) -> Self {
        let turn = previous.map_or(0, |previous| previous.turn.load(Relaxed)).into();
        Self { namespace, pools, turn }
    }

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
        Some(Lease::new(pool, self.namespace.clone()))
    }

    /// Why TLS fails, if it does with every backend. Otherwise requests go to the others.
    pub(crate) fn tls_failure(&self) -> Option<String> {
        self.pools.iter().map(|pool| pool.tls_failure()).collect::<Option<Vec<_>>>()?.pop()
    }

    /// The backend that a sticky cookie names if it is reachable, or else the next in turn.
    pub(crate) fn lease_preferring(&self, cookie: Option<&str>) -> Option<Lease> {
        let named = cookie.and_then(|cookie| self.pools.iter().find(|pool| pool.cookie == cookie));
        match named.filter(|pool| !pool.is_unreachable()) {
            Some(pool) => Some(Lease::new(pool, self.namespace.clone())),
            None => self.lease(&[]),
        }
    }
}
