//! The choice of a backend.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use crate::{
    Backend, Namespace,
    evidence::Standing,
    pool::{Lease, Pool},
};

/// The backends that a request has been sent to in vain.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    pub(crate) failed: Vec<Backend>,
    /// The one that was slow to accept a connection. It may only have lost a packet, so it stays a candidate.
    pub(crate) gave_way: Option<Backend>,
}

impl Attempts {
    fn backends(&self) -> impl Iterator<Item = &Backend> {
        self.failed.iter().chain(&self.gave_way)
    }
}

/// What speaks against a backend, most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Penalty {
    has_failed_request: bool,
    is_unreachable: bool,
    standing: Standing,
    is_slow_to_connect: bool,
    shares_failed_node: bool,
}

impl Penalty {
    const NONE: Self = Self {
        has_failed_request: false,
        is_unreachable: false,
        standing: Standing::Serving,
        is_slow_to_connect: false,
        shares_failed_node: false,
    };

    fn of(pool: &Pool, earlier: &Attempts, counts_errors: bool) -> Self {
        let standing = match pool.evidence.standing() {
            Standing::Erring if !counts_errors => Standing::Serving,
            standing => standing,
        };
        Self {
            has_failed_request: earlier.failed.contains(&pool.backend),
            is_unreachable: pool.is_unreachable(),
            standing,
            is_slow_to_connect: pool.connect_time.is_slow(),
            shares_failed_node: earlier.backends().any(|other| other.node == pool.backend.node),
        }
    }
}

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

    pub(crate) fn pools(&self) -> &[Arc<Pool>] {
        &self.pools
    }

    /// The next backend in turn. It avoids those of `earlier` attempts, their nodes, and those that fail others.
    pub(crate) fn lease(&self, earlier: &Attempts) -> Option<Lease> {
        let count = self.pools.len();
        let next = || &self.pools[self.turn.fetch_add(1, Relaxed) % count];
        let first = (count > 0).then(next)?;
        let pool = if Penalty::of(first, earlier, true) == Penalty::NONE {
            first
        } else {
            // Errors can be an application's intent, so they must not leave a few backends with all requests.
            let erring =
                self.pools.iter().filter(|pool| pool.evidence.standing() == Standing::Erring).count();
            let penalty = |pool: &Pool| Penalty::of(pool, earlier, erring * 2 <= count);
            let least = self.pools.iter().map(|pool| penalty(pool)).min()?;
            // The best ones take turns, however bad they are. Other requests take turns too, so all may be missed.
            let turns = std::iter::once(first).chain(std::iter::repeat_with(next).take(count));
            turns.chain(&self.pools).find(|pool| penalty(pool) <= least).unwrap_or(first)
        };
        let is_alternative = |other: &Arc<Pool>| {
            other.backend.node != pool.backend.node && Penalty::of(other, earlier, true) == Penalty::NONE
        };
        let mut lease = Lease::new(pool, self.namespace.clone());
        // A second attempt has all the time: the delay may be this machine's.
        let is_first_attempt = earlier.backends().next().is_none();
        lease.has_alternative = is_first_attempt && self.pools.iter().any(is_alternative);
        Some(lease)
    }

    /// Why TLS fails, if it does with every backend. Otherwise requests go to the others.
    pub(crate) fn tls_failure(&self) -> Option<String> {
        self.pools.iter().map(|pool| pool.tls_failure()).collect::<Option<Vec<_>>>()?.pop()
    }

    /// The backend that a sticky cookie names unless it is unreachable or hangs alone, or else the next in turn.
    pub(crate) fn lease_preferring(&self, cookie: Option<&str>) -> Option<Lease> {
        let named = cookie.and_then(|cookie| self.pools.iter().find(|pool| pool.cookie == cookie));
        let is_silent = |pool: &Arc<Pool>| pool.evidence.standing() == Standing::Silent;
        match named
            .filter(|pool| !pool.is_unreachable() && (!is_silent(pool) || self.pools.iter().all(is_silent)))
        {
            Some(pool) => Some(Lease::new(pool, self.namespace.clone())),
            None => self.lease(&Attempts::default()),
        }
    }
}
