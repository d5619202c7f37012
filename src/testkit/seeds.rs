//! Runs sets of seeds.

use crate::{
    counters::Counters,
    world::{self, Failure},
};

/// Totals over a set of seeds.
#[derive(Debug, Default)]
pub struct Batch {
    /// How many ran.
    pub seeds: u64,
    /// Total log entries.
    pub entries: u64,
    /// Total events.
    pub events: u64,
    /// The situations reached.
    pub counters: Counters,
}

/// Runs `count` seeds from `first` on.
///
/// # Errors
/// The first failing seed, with the command that repeats it.
pub fn run(first: u64, count: u64) -> Result<Batch, Failure> {
    let mut batch = Batch::default();
    for seed in first..first + count {
        let summary = world::run(seed)?;
        batch.seeds += 1;
        batch.entries += summary.entries;
        batch.events += summary.events;
        batch.counters.merge(&summary.counters);
    }
    Ok(batch)
}
