//! Remembers which upstream servers have stopped responding, so that queries do not wait for them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

/// More than the A and AAAA queries for one slow name, because the next server may know other names than this one.
const MAX_MISSES: u32 = 3;

/// A server may work over one transport only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Upstream {
    pub(super) address: SocketAddr,
    pub(super) tcp: bool,
}

#[derive(Debug, Default)]
struct Streak {
    misses: u32,
    is_probed: bool,
}

/// The servers whose latest queries got no response.
#[derive(Debug, Default)]
pub(super) struct Silence(BTreeMap<Upstream, Streak>);

impl Silence {
    pub(super) fn record(&mut self, upstream: Upstream, is_missed: bool) {
        if is_missed {
            let streak = self.0.entry(upstream).or_default();
            streak.misses = streak.misses.saturating_add(1);
            streak.is_probed = false;
        } else {
            self.0.remove(&upstream);
        }
    }

    /// Moves the silent servers to the end. Returns those of them that no probe is waiting for, and expects one.
    pub(super) fn reorder(&mut self, upstreams: &mut [Upstream]) -> Vec<Upstream> {
        let is_silent = |streak: &Streak| streak.misses >= MAX_MISSES;
        upstreams.sort_by_key(|upstream| self.0.get(upstream).is_some_and(is_silent));
        // The first one gets the query itself.
        let skipped = upstreams.iter().skip(1).copied();
        let needs_probe = |upstream: &Upstream| {
            let streak = self.0.get_mut(upstream).filter(|streak| is_silent(streak));
            streak.is_some_and(|streak| !std::mem::replace(&mut streak.is_probed, true))
        };
        skipped.filter(needs_probe).collect()
    }

    pub(super) fn retain(&mut self, is_configured: impl Fn(SocketAddr) -> bool) {
        self.0.retain(|upstream, _| is_configured(upstream.address));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_server_goes_last_until_a_probe_gets_a_response() {
        let [first, second] =
            [1, 2].map(|host| Upstream { address: ([192, 0, 2, host], 53).into(), tcp: false });
        let mut silence = Silence::default();
        let next = |silence: &mut Silence| {
            let mut order = [first, second];
            let probes = silence.reorder(&mut order);
            (order[0], probes)
        };
        for _ in 0..MAX_MISSES {
            assert_eq!(next(&mut silence), (first, vec![]));
            silence.record(first, true);
        }
        assert_eq!(next(&mut silence), (second, vec![first]));
        assert_eq!(next(&mut silence), (second, vec![]), "one probe at a time");
        silence.record(first, true);
        assert_eq!(next(&mut silence), (second, vec![first]));
        silence.record(first, false);
        assert_eq!(next(&mut silence), (first, vec![]));
    }
}
