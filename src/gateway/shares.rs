//! Divides a limited resource among users that are not known in advance.
//!
//! A user gets more only while its holding is below a multiple of what is still free. One user can therefore take a fixed
//! part of an idle resource, and every user leaves something for the next.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;

/// A resource, by user. Clones share it.
#[derive(Debug, Clone)]
pub struct Shares<K> {
    total: usize,
    /// A user may hold this many times what is free.
    weight: usize,
    ledger: Arc<Mutex<Ledger<K>>>,
}

#[derive(Debug)]
struct Ledger<K> {
    free: usize,
    by_user: BTreeMap<K, usize>,
}

impl<K: Ord + Clone> Shares<K> {
    /// One user can take half of `total`.
    #[must_use]
    pub fn up_to_half(total: usize) -> Self {
        Self::new(total, 1)
    }

    /// One user can take three quarters of `total`.
    #[must_use]
    pub fn up_to_three_quarters(total: usize) -> Self {
        Self::new(total, 3)
    }

    fn new(total: usize, weight: usize) -> Self {
        Self { total, weight, ledger: Arc::new(Mutex::new(Ledger { free: total, by_user: BTreeMap::new() })) }
    }

    /// Returns `None` if the user has its share.
    pub fn take(&self, user: &K, amount: usize) -> Option<Share<K>> {
        let mut ledger = lock(&self.ledger);
        let holding = ledger.by_user.get(user).copied().unwrap_or(0);
        if amount > ledger.free || holding >= ledger.free.saturating_mul(self.weight) {
            return None;
        }
        ledger.free -= amount;
        ledger.by_user.insert(user.clone(), holding + amount);
        Some(Share { ledger: self.ledger.clone(), user: user.clone(), amount })
    }

    /// The size of the resource.
    #[must_use]
    pub const fn total(&self) -> usize {
        self.total
    }

    /// Whether more than half is taken.
    pub(crate) fn is_scarce(&self) -> bool {
        lock(&self.ledger).free < self.total / 2
    }
}

/// A part of a resource. Dropping it returns the part.
#[derive(Debug)]
pub struct Share<K: Ord> {
    ledger: Arc<Mutex<Ledger<K>>>,
    user: K,
    amount: usize,
}

impl<K: Ord> Drop for Share<K> {
    fn drop(&mut self) {
        let mut ledger = lock(&self.ledger);
        ledger.free += self.amount;
        let Some(holding) = ledger.by_user.get_mut(&self.user) else { return };
        *holding -= self.amount;
        if *holding == 0 {
            ledger.by_user.remove(&self.user);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_leaves_a_part_for_the_next() {
        for (shares, expected) in
            [(Shares::up_to_half(64), [32, 16, 8]), (Shares::up_to_three_quarters(64), [48, 12, 3])]
        {
            let taken =
                ["a", "b", "c"].map(|user| Vec::from_iter(std::iter::from_fn(|| shares.take(&user, 1))));
            assert_eq!(taken.each_ref().map(Vec::len), expected);
            drop(taken);
            let ledger = lock(&shares.ledger);
            assert_eq!((ledger.free, ledger.by_user.len()), (64, 0));
        }
    }
}
