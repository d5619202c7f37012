//! Rate limits by key, with the generic cell rate algorithm.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use quorate_base::{sync::lock, time::Mono};

/// Beyond this many keys, a new one replaces an arbitrary other.
const MAX_KEYS: usize = 8192;

/// One event per `interval` on average, and at most `burst` at once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rate {
    pub(crate) interval: Duration,
    pub(crate) burst: u32,
}

/// Limits the rate of each key separately.
pub(crate) struct Limiter<K>(Mutex<BTreeMap<K, Bucket>>);

struct Bucket {
    /// When the full burst is available again.
    refilled: Mono,
    refused: u64,
}

impl<K: Ord> Limiter<K> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Admits one event, and returns how many were refused since the previous one.
    ///
    /// # Errors
    /// The time until the next event is admitted.
    pub(crate) fn admit(&self, key: K, rate: Rate, now: Mono) -> Result<u64, Duration> {
        let mut buckets = lock(&self.0);
        if buckets.len() >= MAX_KEYS && !buckets.contains_key(&key) {
            buckets.pop_first();
        }
        let bucket = buckets.entry(key).or_insert(Bucket { refilled: now, refused: 0 });
        let debt = bucket.refilled.since(now) + rate.interval;
        let wait = debt.saturating_sub(rate.interval * rate.burst);
        if !wait.is_zero() {
            bucket.refused += 1;
            return Err(wait);
        }
        bucket.refilled = now.saturating_add(debt);
        Ok(std::mem::take(&mut bucket.refused))
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::time::Clock;

    use super::*;

    #[test]
    fn each_key_has_its_own_burst_and_rate_in_bounded_memory() {
        let limiter = Limiter::new();
        let now = Clock::system().monotonic();
        let second = Duration::from_secs(1);
        let admit = |key, at| {
            limiter.admit(key, Rate { interval: second, burst: 2 }, now.saturating_add(second * at))
        };
        assert_eq!([0, 0, 0, 0].map(|at| admit(1, at)), [Ok(0), Ok(0), Err(second), Err(second)]);
        assert_eq!(admit(2, 0), Ok(0));
        assert_eq!(
            [1, 1, 60, 60, 60].map(|at| admit(1, at)),
            [Ok(2), Err(second), Ok(1), Ok(0), Err(second)]
        );
        assert!((3..2 * MAX_KEYS).all(|key| admit(key, 60).is_ok()));
        assert_eq!(lock(&limiter.0).len(), MAX_KEYS);
    }
}
