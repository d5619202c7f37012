//! Clock corrections: all wall clocks are wrong together, and replicated time must be right again afterwards.

use std::time::Duration;

use quorate_base::Rng;
use quorate_state::State;
use quorate_state::clock::TOLERANCE;

use crate::clock;
use crate::world::World;

const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;
/// How far the clocks are off, in seconds.
const ERRORS: [i64; 4] = [HOUR, -HOUR, 3 * YEAR, -3 * YEAR];
/// How long after the faults replicated time may be ahead. It includes the time to elect a leader.
const CORRECTED: Duration = Duration::from_secs(20);

/// Sets all clocks wrong, also those of machines that start later.
pub(crate) fn begin(world: &World, rng: &mut Rng) {
    // Until leaps are recorded, one on top of another empties the request cache.
    if world.records_leaps.get() {
        world.count("clock corrections");
        clock::set_all(*rng.pick(&ERRORS).unwrap());
    }
}

/// T1: once the faults are over, neither replicated time nor a job's stays in the future. Returns whether the seed has
/// to wait for that.
pub(crate) fn is_pending(world: &World, member: usize, view: &State) -> bool {
    if view.clock_history().is_some() {
        world.records_leaps.set(true);
    }
    let Some(corrected_at) = clock::corrected_at() else { return false };
    let now = clock::true_time();
    let latest = view.jobs().map(|job| job.changed_at).fold(view.now(), Ord::max);
    let ahead = latest.since(now);
    if ahead > TOLERANCE && now.since(corrected_at) > CORRECTED {
        world.judge(Err(format!("T1: all clocks are right, and member {member} has a time {ahead:?} ahead")));
    }
    ahead > TOLERANCE
}
