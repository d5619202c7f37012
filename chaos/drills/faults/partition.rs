//! Symmetric and one-way partitions between managers. Agents and clients still reach every manager.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use quorate_base::Rng;

use super::ActiveFault;
use crate::harness::faults::net::Net;

/// How long a partition lasts, in milliseconds.
const SPAN: (u64, u64) = (1_500, 4_000);

/// A partition of five managers, of which the first is the leader.
struct Shape {
    summary: &'static str,
    /// The senders and receivers whose packets are dropped.
    lost: fn(usize, usize) -> bool,
    /// The managers that cannot make progress.
    victims: &'static [usize],
}

const SHAPES: [Shape; 9] = [
    Shape { summary: "the leader is isolated", lost: |from, to| from == 0 || to == 0, victims: &[0] },
    Shape { summary: "a follower is isolated", lost: |from, to| from == 1 || to == 1, victims: &[1] },
    Shape {
        summary: "the leader is in a minority of two",
        lost: |from, to| (from < 2) != (to < 2),
        victims: &[0, 1],
    },
    Shape { summary: "packets to the leader are dropped", lost: |_, to| to == 0, victims: &[0] },
    Shape { summary: "packets from the leader are dropped", lost: |from, _| from == 0, victims: &[0] },
    Shape { summary: "packets to a follower are dropped", lost: |_, to| to == 1, victims: &[1] },
    Shape { summary: "packets from a follower are dropped", lost: |from, _| from == 1, victims: &[1] },
    // Each sees its two neighbours: a majority with itself, and no two see the same one.
    Shape {
        summary: "a ring of majorities",
        lost: |from, to| !matches!((5 + from - to) % 5, 0 | 1 | 4),
        victims: &[2, 3],
    },
    // This follower still hears the leader, and its vote is needed to elect another.
    Shape {
        summary: "the leader reaches one follower, which the others need for a majority",
        lost: |from, to| from == 4 || to == 4 || from.min(to) == 0 && from.max(to) > 1,
        victims: &[0, 4],
    },
];

pub(super) fn inject(net: Net, leader: usize, number: usize, rng: &mut Rng) -> Result<ActiveFault> {
    let shape = &SHAPES[number % SHAPES.len()];
    let real = |place: usize| (leader + place) % 5;
    for (from, to) in pairs(shape) {
        net.lose(real(from), real(to))?;
    }
    let victims: BTreeSet<usize> = shape.victims.iter().copied().map(real).collect();
    let span = Duration::from_millis(rng.between(SPAN.0, SPAN.1));
    Ok(ActiveFault { summary: format!("{} (m{} led)", shape.summary, leader + 1), victims, span })
}

fn pairs(shape: &Shape) -> Vec<(usize, usize)> {
    let all = (0..5).flat_map(|from| (0..5).map(move |to| (from, to)));
    all.filter(|&(from, to)| from != to && (shape.lost)(from, to)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_no_victim_hears_a_majority_that_hears_it() {
        for shape in &SHAPES {
            let lost = pairs(shape);
            let both_ways = |a: usize, b: usize| !lost.contains(&(a, b)) && !lost.contains(&(b, a));
            for well in (0..5).filter(|place| !shape.victims.contains(place)) {
                let sees = (0..5).filter(|&other| both_ways(well, other)).count();
                assert!(sees >= 3, "{}: {well} sees {sees}", shape.summary);
            }
            assert!(!lost.is_empty());
        }
    }

    #[test]
    fn in_the_ring_no_two_see_the_same_majority() {
        let lost = pairs(&SHAPES[7]);
        let sees = |a: usize| (0..5).filter(|&b| a == b || !lost.contains(&(a, b))).collect::<BTreeSet<_>>();
        let all: BTreeSet<_> = (0..5).map(sees).collect();
        assert!(all.len() == 5 && all.iter().all(|seen| seen.len() == 3), "{all:?}");
    }
}
