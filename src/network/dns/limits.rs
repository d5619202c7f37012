//! What one task, and one namespace, may have pending at the name server.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;
use quorate_gateway::{Namespace, Share, Shares};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budget::Budget;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pending {
    Connection,
    ForwardedQuery,
}

impl Pending {
    const fn max_per_task(self) -> usize {
        match self {
            Self::Connection => 64,
            Self::ForwardedQuery => 256,
        }
    }

    /// A connection may forward a query too.
    const fn descriptors(self) -> usize {
        match self {
            Self::Connection => 2,
            Self::ForwardedQuery => 1,
        }
    }
}

pub(super) type Permit = (OwnedSemaphorePermit, Share<Namespace>);

pub(super) struct Limits {
    by_source: Mutex<BTreeMap<(IpAddr, Pending), Arc<Semaphore>>>,
    descriptors: Shares<Namespace>,
}

impl Default for Limits {
    fn default() -> Self {
        Self::new(Budget::of_process().dns)
    }
}

impl Limits {
    fn new(descriptors: usize) -> Self {
        Self { by_source: Mutex::default(), descriptors: Shares::up_to_three_quarters(descriptors) }
    }

    pub(super) fn permit(&self, source: IpAddr, namespace: &Namespace, kind: Pending) -> Option<Permit> {
        let new = || Arc::new(Semaphore::new(kind.max_per_task()));
        let own = Arc::clone(lock(&self.by_source).entry((source, kind)).or_insert_with(new));
        Some((own.try_acquire_owned().ok()?, self.descriptors.take(namespace, kind.descriptors())?))
    }

    pub(super) fn forget_idle_sources(&self) {
        lock(&self.by_source).retain(|(_, kind), own| own.available_permits() < kind.max_per_task());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_task_nor_a_namespace_takes_everything() {
        let limits = Limits::new(1024);
        let mut permits = Vec::new();
        for (task, namespace, kind, expected) in [
            (1, "a", Pending::Connection, 64),
            (1, "a", Pending::ForwardedQuery, 256),
            (2, "a", Pending::ForwardedQuery, 256),
            (3, "a", Pending::ForwardedQuery, 128),
            (4, "b", Pending::ForwardedQuery, 192),
        ] {
            let before = permits.len();
            permits.extend(std::iter::from_fn(|| {
                limits.permit([10, 0, 0, task].into(), &namespace.into(), kind)
            }));
            assert_eq!(permits.len() - before, expected, "task {task}");
        }
    }
}
