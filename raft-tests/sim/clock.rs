//! Simulated system clocks and clock faults.
//!
//! HTTP/2 expires reset streams by the standard library's clock, which would make runs nondeterministic. This
//! module overrides the C function to return simulated time.

#![allow(unsafe_code, reason = "the C function has no other form")]

use std::ffi::c_int;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use quorate_base::Timestamp;
use quorate_base::sync::lock;
use rustix::time::ClockId;
use tokio::runtime::{Handle, Id};

/// Nanoseconds that every clock shows; 0 = the real time.
static NOW: AtomicU64 = AtomicU64::new(0);

/// How far the wall clocks of machines are off, in seconds. Each machine has a runtime of its own.
static SKEWS: Mutex<Vec<(Id, i64)>> = Mutex::new(Vec::new());

/// How far all wall clocks are off besides, in seconds.
static COMMON_SKEW: AtomicI64 = AtomicI64::new(0);

/// Since when all wall clocks are right. A process runs one seed.
static CORRECTED_AT: OnceLock<Timestamp> = OnceLock::new();

/// Long after the start of any machine and of 1970.
const BEGIN: Duration = Duration::from_secs(1_800_000_000);

const REALTIME: c_int = 0;

/// What happens to a machine's clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Leap {
    /// Somebody sets the wall clock, off by so many seconds.
    Wall(i64),
    /// The machine stood still for so long: all its timers are late.
    Still(Duration),
}

impl Leap {
    /// Happens to the machine on which this runs.
    pub(crate) async fn happen(self) {
        match self {
            Self::Wall(seconds) => {
                let here = Handle::current().id();
                let mut skews = lock(&SKEWS);
                skews.retain(|(machine, _)| *machine != here);
                skews.push((here, seconds));
            }
            // Tokio rounds timers up to whole milliseconds. After a fraction, each tick would last one more on this machine.
            Self::Still(span) => tokio::time::advance(Duration::from_millis(span.as_millis() as u64)).await,
        }
    }
}

/// All clocks of this process show `elapsed` since the simulation began.
pub(crate) fn show(elapsed: Duration) {
    NOW.store(u64::try_from((BEGIN + elapsed).as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
}

/// What a correct wall clock shows.
pub(crate) fn true_time() -> Timestamp {
    Timestamp::from_millis(NOW.load(Ordering::Relaxed) / 1_000_000)
}

/// Sets all wall clocks off by so many seconds.
pub(crate) fn set_all(seconds: i64) {
    COMMON_SKEW.store(seconds, Ordering::Relaxed);
}

/// Corrects all wall clocks for the rest of the seed.
pub(crate) fn correct_for_good() {
    CORRECTED_AT.get_or_init(true_time);
}

pub(crate) fn corrected_at() -> Option<Timestamp> {
    CORRECTED_AT.get().copied()
}

/// How far the wall clock of this machine is off.
fn skew() -> i64 {
    if corrected_at().is_some() {
        return 0;
    }
    let Ok(here) = Handle::try_current() else { return 0 };
    let own =
        lock(&SKEWS).iter().find(|(machine, _)| *machine == here.id()).map_or(0, |(_, seconds)| *seconds);
    own + COMMON_SKEW.load(Ordering::Relaxed)
}

/// As C has it on 64-bit Linux.
#[repr(C)]
struct Timespec {
    seconds: i64,
    nanoseconds: i64,
}

/// # Safety
/// `out` is a place for a time, as the C library's callers see to.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, out: *mut Timespec) -> c_int {
    let shown = NOW.load(Ordering::Relaxed);
    let now = if shown == 0 {
        let clock = if clock == REALTIME { ClockId::Realtime } else { ClockId::Monotonic };
        let now = rustix::time::clock_gettime(clock);
        Timespec { seconds: now.tv_sec, nanoseconds: now.tv_nsec }
    } else {
        let seconds = (shown / 1_000_000_000) as i64 + if clock == REALTIME { skew() } else { 0 };
        Timespec { seconds, nanoseconds: (shown % 1_000_000_000) as i64 }
    };
    // SAFETY: see above.
    unsafe { out.write(now) };
    0
}
