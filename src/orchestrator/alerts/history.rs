//! How long each subject has been bad, or good. Bad time adds up, so a subject that keeps failing and recovering cannot hide.

use std::{collections::BTreeMap, time::Duration};

use quorate_base::Mono;
use quorate_model::{NodeId, NodeStatus};
use quorate_state::State;

use super::{Observations, machines, sites, stacks};

/// Good time takes back one part in this many of its length. So a subject that is bad for more than a fifth of the time fires.
const FORGIVENESS: u32 = 4;

#[derive(Debug, Clone, Copy)]
struct Streak {
    seen_at: Mono,
    is_bad: bool,
    /// The bad time that has not been taken back.
    bad: Duration,
    /// The time since it was last bad.
    good: Duration,
}

impl Streak {
    /// The time since the last look counts as what was seen then.
    fn continued(self, is_bad: bool, now: Mono, patience: Duration) -> Self {
        let step = now.since(self.seen_at);
        let (bad, good) = if self.is_bad {
            (self.bad.saturating_add(step).min(patience), Duration::ZERO)
        } else {
            (self.bad.saturating_sub(step / FORGIVENESS), self.good.saturating_add(step))
        };
        Self { seen_at: now, is_bad, bad, good }
    }
}

/// The streaks of one pass, continued from those of the last. A subject that is not seen again is forgotten.
struct Pass<'a, K> {
    before: BTreeMap<K, Streak>,
    streaks: &'a mut BTreeMap<K, Streak>,
    now: Mono,
    patience: Duration,
}

impl<'a, K: Ord> Pass<'a, K> {
    fn begin(streaks: &'a mut BTreeMap<K, Streak>, now: Mono, patience: Duration) -> Self {
        Self { before: std::mem::take(streaks), streaks, now, patience }
    }

    /// How long the subject's present state counts as having lasted.
    fn see(&mut self, key: K, is_bad: bool) -> Duration {
        let first = Streak { seen_at: self.now, is_bad, bad: Duration::ZERO, good: Duration::ZERO };
        let streak =
            self.before.get(&key).map_or(first, |old| old.continued(is_bad, self.now, self.patience));
        self.streaks.insert(key, streak);
        if is_bad { streak.bad } else { streak.good }
    }
}

/// What a leader remembers between passes. It only delays transitions, so a new leader needs none of it.
#[derive(Debug, Default)]
pub struct History {
    /// By namespace and name.
    stacks: BTreeMap<(String, String), Streak>,
    /// By namespace and subject.
    sites: BTreeMap<(String, String), Streak>,
    runtimes: BTreeMap<NodeId, Streak>,
}

impl History {
    /// Records what a pass has seen, and fills in how long each state has lasted.
    pub fn weigh(&mut self, view: &State, seen: &mut Observations, now: Mono) {
        let mut pass = Pass::begin(&mut self.stacks, now, stacks::PATIENCE);
        for stack in &mut seen.stacks {
            stack.lasted = pass.see((stack.namespace.clone(), stack.name.clone()), stack.problem.is_some());
        }
        let mut pass = Pass::begin(&mut self.sites, now, sites::PATIENCE);
        for site in &mut seen.sites {
            site.lasted = pass.see((site.namespace.clone(), site.subject.clone()), site.problem.is_some());
        }
        let mut pass = Pass::begin(&mut self.runtimes, now, machines::RUNTIME_PATIENCE);
        for node in view.nodes().filter(|node| node.status == NodeStatus::Ready) {
            seen.runtimes.insert(node.id, pass.see(node.id, machines::runtime_fault(node).is_some()));
        }
    }

    /// Whether anything was bad in the last pass, so that time alone can make an alert fire.
    #[must_use]
    pub fn has_problems(&self) -> bool {
        self.stacks
            .values()
            .chain(self.sites.values())
            .chain(self.runtimes.values())
            .any(|streak| streak.is_bad)
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::*;

    /// The first second at which a subject that is bad for `bad` seconds of every `period` has used up 30 s of patience.
    fn fires_at(bad: u64, period: u64) -> Option<u64> {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let patience = Duration::from_secs(30);
        let mut streaks = BTreeMap::new();
        (0..3600).find(|second| {
            let is_bad = second % period < bad;
            let now = start.saturating_add(Duration::from_secs(*second));
            Pass::begin(&mut streaks, now, patience).see((), is_bad) >= patience && is_bad
        })
    }

    #[test]
    fn a_large_share_of_bad_time_fires_however_it_is_spread() {
        assert_eq!(fires_at(100, 100), Some(30));
        assert_eq!(fires_at(20, 26), Some(38));
        assert!(fires_at(3, 10).is_some());
        assert_eq!(fires_at(20, 120), None);
    }
}
