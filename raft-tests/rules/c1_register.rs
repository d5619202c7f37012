use std::collections::BTreeSet;

use super::Verdict;

/// A call's effect on a register, according to its response. Each value is written once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Act {
    /// It holds this now.
    Write(u32),
    /// It held this.
    Read(u32),
    /// It held the first, and holds the second now.
    Swap(u32, u32),
    /// It did not hold this, so nothing was changed.
    Differs(u32),
}

impl Act {
    /// The register after the call; `None` when it cannot have been so.
    fn on(self, held: u32) -> Option<u32> {
        match self {
            Self::Write(new) => Some(new),
            Self::Read(seen) => (seen == held).then_some(held),
            Self::Swap(seen, new) => (seen == held).then_some(new),
            Self::Differs(seen) => (seen != held).then_some(held),
        }
    }
}

/// A call from request to response. All timestamps are distinct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Call {
    /// When it was sent.
    pub begins: u64,
    /// When it had taken effect for certain.
    pub ends: u64,
    /// What it did.
    pub act: Act,
}

/// A possible state: a bit for each pending call that has taken effect, and the register's value.
type Outcome = (u64, u32);

/// C1, without indexes: checks that the calls on a register, initially 0, are linearizable.
///
/// Tracks all possible states and applies each call as late as possible. At most 64 calls may be concurrent.
///
/// # Errors
/// No linearization exists.
pub fn linearizable(calls: &[Call]) -> Verdict {
    let ends = calls.iter().map(|call| (call.ends, call, true));
    let mut moments: Vec<_> = calls.iter().map(|call| (call.begins, call, false)).chain(ends).collect();
    moments.sort_unstable_by_key(|(when, ..)| *when);
    let mut places: Vec<Option<&Call>> = vec![None; 64];
    let mut possible = BTreeSet::from([(0, 0)]);
    for (when, call, ends) in moments {
        let wanted = if ends { Some(call) } else { None };
        let Some(place) = places.iter().position(|place| *place == wanted) else {
            return Err(format!("C1: too many calls on a register are under way at {when} to judge them"));
        };
        if !ends {
            places[place] = Some(call);
            continue;
        }
        possible = with_effect_of(place, &places, possible);
        places[place] = None;
        if possible.is_empty() {
            return Err(format!("C1: {call:?} fits into no order of the calls on its register"));
        }
    }
    Ok(())
}

/// All outcomes in which the call in `place` has taken effect, with its place free again.
fn with_effect_of(place: usize, places: &[Option<&Call>], before: BTreeSet<Outcome>) -> BTreeSet<Outcome> {
    let mut known = before.clone();
    let mut next = Vec::from_iter(before);
    let mut after = BTreeSet::new();
    while let Some((done, held)) = next.pop() {
        if done & (1 << place) != 0 {
            after.insert((done & !(1 << place), held));
            continue;
        }
        for (other, call) in places.iter().enumerate().filter(|(other, _)| done & (1 << other) == 0) {
            let outcome = call.and_then(|call| call.act.on(held)).map(|held| (done | 1 << other, held));
            next.extend(outcome.filter(|outcome| known.insert(*outcome)));
        }
    }
    after
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `(begins, ends, act)`
    fn judge(calls: &[(u64, u64, Act)]) -> Verdict {
        let calls: Vec<_> = calls
            .iter()
            .map(|(begins, ends, act)| Call { begins: *begins, ends: *ends, act: *act })
            .collect();
        linearizable(&calls)
    }

    #[test]
    fn calls_that_overlap_may_take_effect_in_any_order() {
        let overlapping =
            [(1, 10, Act::Write(1)), (2, 9, Act::Write(2)), (3, 4, Act::Read(2)), (5, 6, Act::Read(1))];
        assert_eq!(judge(&overlapping), Ok(()));
        assert!(
            judge(&[overlapping[0], overlapping[1], (3, 4, Act::Read(2)), (5, 6, Act::Read(0))]).is_err()
        );
    }

    #[test]
    fn a_stale_read_and_a_lost_write_are_found() {
        assert!(judge(&[(1, 2, Act::Write(1)), (3, 4, Act::Read(0))]).is_err());
        assert!(judge(&[(1, 2, Act::Write(1)), (3, 4, Act::Write(2)), (5, 6, Act::Read(1))]).is_err());
    }

    #[test]
    fn only_one_of_two_swaps_can_succeed() {
        assert_eq!(
            judge(&[(1, 5, Act::Swap(0, 1)), (2, 6, Act::Swap(1, 2)), (3, 4, Act::Differs(2))]),
            Ok(())
        );
        assert!(judge(&[(1, 5, Act::Swap(0, 1)), (2, 6, Act::Swap(0, 2))]).is_err());
        assert!(judge(&[(1, 2, Act::Differs(0))]).is_err());
    }
}
