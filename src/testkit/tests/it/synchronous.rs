//! The mutants of synchronous volumes. The seeds without one run in `world`.

use quorate_testkit::world::{self, Mutant, Workload};

/// The rarest mutant shows in a few seeds of a hundred, and the search ends with the first.
const MAX_SEEDS: usize = 2_000;

#[test]
fn the_seeds_detect_every_mutant_of_synchronous_volumes() {
    let mut undetected = Vec::new();
    for mutant in Mutant::ALL {
        let seeds = (Workload::Synchronous.first_seed()..).take(MAX_SEEDS);
        let mut failures = seeds.filter_map(|seed| world::run_mutant(seed, mutant).err());
        let is_its_doing = |failure: &world::Failure| {
            mutant.breaks().contains(&failure.invariant) && world::run(failure.seed).is_ok()
        };
        match failures.find(is_its_doing) {
            Some(failure) => println!("{mutant:?}: seed {} breaks {:?}", failure.seed, failure.invariant),
            None => undetected.push(mutant),
        }
    }
    assert_eq!(undetected, []);
}
