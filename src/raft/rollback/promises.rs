//! What members have promised, and whether a disk keeps a promise. Pure.
//!
//! Within a term no acknowledged entry is ever removed, and a member's term never falls. The pair of term and log end
//! that a member has acknowledged is therefore a lower bound on its disk forever.

use std::collections::BTreeMap;

use quorate_wire::raft::{self as pb, Promise};

/// Former members are remembered too, since an old snapshot can bring one back.
const MAX_MEMBERS: usize = 256;

/// Orders promises by what they imply.
pub(crate) fn rank(promise: &Promise) -> (u64, u64) {
    (promise.term, promise.log_end)
}

/// Whether a process, whose disk held `at_start` and holds `now`, keeps a promise of its member.
pub(crate) fn is_kept(promise: &Promise, at_start: &Promise, now: &Promise) -> bool {
    // What this process has written since its start must not hide the loss of another's promise.
    let held = if promise.run == at_start.run { now } else { at_start };
    rank(held) >= rank(promise)
}

/// The greatest promise of each other member.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Promises(BTreeMap<u64, Promise>);

impl Promises {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn of(&self, member: u64) -> Option<Promise> {
        self.0.get(&member).copied()
    }

    /// The end of the longest log that one of `members` has promised.
    pub(crate) fn longest_log(&self, members: impl Iterator<Item = u64>) -> u64 {
        members.filter_map(|member| self.of(member)).map(|promise| promise.log_end).max().unwrap_or(0)
    }

    pub(crate) fn record(&mut self, member: u64, promise: Promise) {
        let known = self.0.entry(member).or_insert(promise);
        if rank(&promise) > rank(known) {
            *known = promise;
        }
        if self.0.len() > MAX_MEMBERS {
            let oldest = self.0.iter().min_by_key(|(_, promise)| rank(promise)).map(|(member, _)| *member);
            self.0.retain(|member, _| Some(*member) != oldest);
        }
    }
}

impl From<pb::Promises> for Promises {
    fn from(stored: pb::Promises) -> Self {
        Self(stored.received.into_iter().filter_map(|one| Some((one.member, one.promise?))).collect())
    }
}

impl From<&Promises> for pb::Promises {
    fn from(promises: &Promises) -> Self {
        let received = promises.0.iter();
        let received =
            received.map(|(&member, &promise)| pb::promises::Received { member, promise: Some(promise) });
        Self { received: received.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promise(run: u64, term: u64, log_end: u64) -> Promise {
        Promise { run, term, log_end }
    }

    #[test]
    fn a_promise_is_broken_only_by_going_back_in_time() {
        let made = promise(1, 3, 50);
        for (at_start, now, kept, what) in [
            (promise(2, 3, 50), promise(2, 3, 50), true, "a restart"),
            (promise(2, 4, 40), promise(2, 4, 40), true, "a later leader cut the log"),
            (promise(1, 0, 0), promise(1, 3, 50), true, "the process that made it"),
            (promise(2, 3, 49), promise(2, 3, 49), false, "a lost entry"),
            (promise(2, 2, 99), promise(2, 2, 99), false, "a lost vote"),
            (promise(2, 3, 10), promise(2, 4, 99), false, "a sole voter wrote on after its rollback"),
            (promise(1, 0, 0), promise(1, 3, 49), false, "a snapshot with the machine's memory"),
        ] {
            assert_eq!(is_kept(&made, &at_start, &now), kept, "{what}");
        }
    }

    #[test]
    fn the_greatest_promises_of_the_latest_members_are_stored() {
        let mut promises = Promises::default();
        for member in 0..=MAX_MEMBERS as u64 {
            promises.record(member, promise(1, member, 9));
        }
        promises.record(1, promise(2, 1, 8));
        let stored = Promises::from(pb::Promises::from(&promises));
        assert_eq!([stored.of(0), stored.of(1)], [None, Some(promise(1, 1, 9))]);
    }
}
