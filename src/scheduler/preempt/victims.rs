//! Chooses the victims on one node. An amount has one number for each resource that the pending task needs.

use std::{cmp::Reverse, collections::BTreeSet};

use quorate_model::TaskId;

/// A task that may be stopped.
#[derive(Debug)]
pub(super) struct Victim {
    pub(super) task: TaskId,
    pub(super) priority: u8,
    pub(super) frees: Vec<u64>,
}

/// Which victim is taken next. The fields are compared in order, and the least goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Preference<'a> {
    largest_coverage: Reverse<u128>,
    lowest_priority: u8,
    smallest: &'a [u64],
    youngest: Reverse<TaskId>,
}

impl<'a> Preference<'a> {
    fn of(victim: &'a Victim, deficit: &[u64]) -> Self {
        Self {
            largest_coverage: Reverse(coverage(deficit, &victim.frees)),
            lowest_priority: victim.priority,
            smallest: &victim.frees,
            youngest: Reverse(victim.task),
        }
    }
}

/// Victims that free `deficit`, or `None` if all of them would not.
///
/// Their highest priority is as low as possible, and none can be spared. With one scarce resource they are also as few
/// as possible. With several that problem is NP-hard, and the choice is greedy.
pub(super) fn choose<'a>(deficit: &[u64], all: &'a [Victim]) -> Option<Vec<&'a Victim>> {
    let mut candidates = of_lowest_sufficient_priority(deficit, all);
    let mut chosen = Vec::new();
    let mut left = deficit.to_vec();
    while !is_met(&left) {
        let best = (0..candidates.len()).min_by_key(|index| Preference::of(candidates[*index], &left))?;
        let victim = candidates.swap_remove(best);
        left = remainder(&left, [victim]);
        chosen.push(victim);
    }
    // Later choices can make an earlier one needless. The highest priority is spared first.
    chosen.sort_by_key(|victim| victim.priority);
    for index in (0..chosen.len()).rev() {
        let spared = chosen.remove(index);
        if !is_met(&remainder(deficit, chosen.iter().copied())) {
            chosen.insert(index, spared);
        }
    }
    Some(chosen)
}

/// The tasks up to the lowest priority at which they together free `deficit`. Empty if all of them would not.
fn of_lowest_sufficient_priority<'a>(deficit: &[u64], all: &'a [Victim]) -> Vec<&'a Victim> {
    let up_to = |ceiling: u8| all.iter().filter(move |victim| victim.priority <= ceiling);
    let priorities: BTreeSet<u8> = all.iter().map(|victim| victim.priority).collect();
    match priorities.into_iter().find(|ceiling| is_met(&remainder(deficit, up_to(*ceiling)))) {
        Some(ceiling) => up_to(ceiling).collect(),
        None => Vec::new(),
    }
}

fn is_met(deficit: &[u64]) -> bool {
    deficit.iter().all(|amount| *amount == 0)
}

fn remainder<'a>(deficit: &[u64], victims: impl IntoIterator<Item = &'a Victim>) -> Vec<u64> {
    let mut left = deficit.to_vec();
    for victim in victims {
        left.iter_mut().zip(&victim.frees).for_each(|(left, freed)| *left = left.saturating_sub(*freed));
    }
    left
}

/// The sum of the fractions of each deficit that `frees` covers, in fixed point.
fn coverage(deficit: &[u64], frees: &[u64]) -> u128 {
    let share =
        |(left, freed): (&u64, &u64)| (u128::from(*left.min(freed)) << 64).checked_div(u128::from(*left));
    deficit.iter().zip(frees).filter_map(share).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(27), ..Default::default() })]

        #[test]
        fn the_choice_agrees_with_an_exhaustive_search(
            tasks in prop::collection::vec((1..4_u8, 0..6_u64, 0..3_u64), 0..8),
            deficit in [0..12_u64, 0..3_u64],
        ) {
            let victim = |(id, (priority, a, b))| Victim { task: TaskId(id), priority, frees: vec![a, b] };
            let all: Vec<Victim> = (0..).zip(tasks).map(victim).collect();
            let enough = |set: &[&Victim]| (0..2).all(|i| set.iter().map(|v| v.frees[i]).sum::<u64>() >= deficit[i]);
            let cost = |set: &[&Victim]| (set.iter().map(|v| v.priority).max(), set.len());
            let subset = |mask: u64| all.iter().filter(|v| (mask >> v.task.0) & 1 == 1).collect::<Vec<_>>();
            let best = (0..1 << all.len()).map(subset).filter(|set| enough(set)).map(|set| cost(&set)).min();
            let chosen = choose(&deficit, &all);
            prop_assert_eq!(chosen.is_some(), best.is_some());
            if let (Some(chosen), Some(best)) = (chosen, best) {
                prop_assert!(enough(&chosen));
                prop_assert_eq!(cost(&chosen).0, best.0);
                prop_assert!(!deficit.contains(&0) || chosen.len() == best.1);
                for at in 0..chosen.len() {
                    prop_assert!(!enough(&[&chosen[..at], &chosen[at + 1..]].concat()));
                }
            }
        }
    }
}
