//! Compares the Raft timers with measured disk and network latency.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_base::time::format_duration;

use crate::config::Timers;

/// Window size: five minutes at one sample per second.
const WINDOW: usize = 300;
/// Minimum samples for a 99th percentile.
const MIN_SAMPLES: usize = 100;
/// Recommended timers have 50 % headroom.
const RESERVE: (u32, u32) = (3, 2);
/// The longest election timeout worth recommending.
const MAX_ELECTION: Duration = Duration::from_secs(5);

/// A sliding window of samples.
#[derive(Debug, Default)]
pub(crate) struct Samples(VecDeque<Duration>);

impl Samples {
    pub(crate) fn add(&mut self, took: Duration) {
        if self.0.len() == WINDOW {
            self.0.pop_front();
        }
        self.0.push_back(took);
    }

    /// The 99th percentile; `None` with too few samples.
    pub(crate) fn p99(&self) -> Option<Duration> {
        let mut all: Vec<Duration> = self.0.iter().copied().collect();
        all.sort_unstable();
        let rank = (all.len() * 99).div_ceil(100);
        all.get(rank.checked_sub(1)?).copied().filter(|_| all.len() >= MIN_SAMPLES)
    }
}

/// 99th-percentile latencies over the last five minutes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Latency {
    /// Local log flush; zero with too few samples.
    pub flush: Duration,
    /// Round trip to the slowest peer.
    pub round_trip: Duration,
    /// That peer's name.
    pub farthest: String,
}

/// Latency as a fraction of each timer's budget. Above 1, elections take longer than the timers suggest.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TimerUsage {
    /// Round trip relative to the heartbeat interval.
    pub heartbeat: f64,
    /// Flush plus round trip (one vote) relative to half the minimum election timeout.
    pub election: f64,
}

impl Latency {
    /// The fraction of `timers` that this latency uses.
    #[must_use]
    pub fn timer_usage(&self, timers: &Timers) -> TimerUsage {
        TimerUsage {
            heartbeat: self.round_trip.as_secs_f64() / timers.heartbeat.as_secs_f64(),
            election: (self.flush + self.round_trip).as_secs_f64() * 2.0 / timers.election_min.as_secs_f64(),
        }
    }

    /// The shortest sufficient timers that are at least `timers`.
    fn fitting(&self, timers: &Timers) -> Option<Timers> {
        let reserved = |time: Duration| time * RESERVE.0 / RESERVE.1;
        let heartbeat = round(timers.heartbeat.max(reserved(self.round_trip)));
        let election = reserved(self.flush + self.round_trip) * 2;
        let election_min = round(timers.election_min.max(election).max(heartbeat * 5 / 2));
        let fitting = Timers { heartbeat, election_min, election_max: election_min * 2 };
        (election_min <= MAX_ELECTION).then_some(fitting)
    }

    /// A warning with advice, if `timers` are too short.
    pub(crate) fn warning(&self, timers: &Timers) -> Option<String> {
        let timer_usage = self.timer_usage(timers);
        let [heartbeat, least, most] =
            [timers.heartbeat, timers.election_min, timers.election_max].map(format_duration);
        let setting = match timer_usage {
            TimerUsage { heartbeat: taken, .. } if taken > 1.0 => format!("raft.heartbeat ({heartbeat})"),
            TimerUsage { election: taken, .. } if taken > 1.0 => {
                format!("raft.election_timeout ({least} to {most})")
            }
            _ => return None,
        };
        let advice = match self.fitting(timers) {
            None => "no timer setting can compensate: investigate the disk and network".to_owned(),
            Some(fits) if fits.heartbeat * 2 > Timers::WAN.heartbeat && self.fits(&Timers::WAN) => {
                "set raft.profile = \"wan\" on all managers".to_owned()
            }
            Some(Timers { heartbeat, election_min, election_max }) => {
                let [heartbeat, least, most] = [heartbeat, election_min, election_max].map(format_duration);
                format!(
                    "find out what is slow, or set raft.heartbeat = \"{heartbeat}\" and raft.election_timeout = \
                     [\"{least}\", \"{most}\"] on all managers"
                )
            }
        };
        let way = format!("round trips to {} take up to {}", self.farthest, precise(self.round_trip));
        // Zero: too few flushes were seen.
        let slow = if self.flush.is_zero() {
            way
        } else {
            format!("flushes of its log take up to {}, {way}", precise(self.flush))
        };
        Some(format!("{slow}: too slow for {setting}, which can cause unnecessary elections; {advice}"))
    }

    fn fits(&self, timers: &Timers) -> bool {
        let TimerUsage { heartbeat, election } = self.timer_usage(timers);
        heartbeat <= 1.0 && election <= 1.0
    }
}

/// Rounds up to ten milliseconds.
fn round(time: Duration) -> Duration {
    Duration::from_millis((time.as_micros() as u64).div_ceil(10_000) * 10)
}

/// Formats sub-millisecond durations in microseconds.
fn precise(time: Duration) -> String {
    if time < Duration::from_millis(1) { format!("{}µs", time.as_micros()) } else { format_duration(time) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latency(flush: u64, round_trip: u64) -> Latency {
        let [flush, round_trip] = [flush, round_trip].map(Duration::from_millis);
        Latency { flush, round_trip, farthest: "m3".to_owned() }
    }

    #[test]
    fn p99_ignores_outliers_and_needs_enough_samples() {
        let mut samples = Samples::default();
        for n in 1..MIN_SAMPLES {
            samples.add(Duration::from_millis(n as u64));
            assert_eq!(samples.p99(), None);
        }
        samples.add(Duration::from_secs(9));
        assert_eq!(samples.p99(), Some(Duration::from_millis(99)));
        (0..WINDOW).for_each(|_| samples.add(Duration::from_millis(2)));
        assert_eq!((samples.0.len(), samples.p99()), (WINDOW, Some(Duration::from_millis(2))));
    }

    #[test]
    fn the_warning_names_the_timer_and_a_better_value() {
        let wan = "set raft.profile = \"wan\" on all managers";
        for (latency, timers, setting, advice) in [
            (latency(5, 1), Timers::LAN, None, ""),
            (latency(30, 20), Timers::LAN, None, ""),
            (
                latency(50, 10),
                Timers::LAN,
                Some("raft.election_timeout (100ms to 200ms)"),
                "set raft.heartbeat = \"40ms\" and raft.election_timeout = [\"180ms\", \"360ms\"] on all managers",
            ),
            (
                latency(1, 50),
                Timers::LAN,
                Some("raft.heartbeat (40ms)"),
                "set raft.heartbeat = \"80ms\" and raft.election_timeout = [\"200ms\", \"400ms\"] on all managers",
            ),
            (latency(5, 120), Timers::LAN, Some("raft.heartbeat (40ms)"), wan),
            (latency(0, 120), Timers::LAN, Some("raft.heartbeat (40ms)"), wan),
            (latency(20, 240), Timers::WAN, None, ""),
            (
                latency(20, 300),
                Timers::WAN,
                Some("raft.heartbeat (250ms)"),
                "set raft.heartbeat = \"450ms\" and raft.election_timeout = [\"1s130ms\", \"2s260ms\"] on all managers",
            ),
            (
                latency(4_000, 1),
                Timers::LAN,
                Some("raft.election_timeout"),
                "no timer setting can compensate",
            ),
        ] {
            let reported = latency.warning(&timers);
            let Some(setting) = setting else {
                assert_eq!(reported, None, "{latency:?}");
                continue;
            };
            let reported = reported.unwrap();
            assert!(reported.contains(setting) && reported.contains(advice), "{latency:?}: {reported}");
            assert_eq!(reported.contains("flushes"), !latency.flush.is_zero(), "{reported}");
        }
    }

    #[test]
    fn timers_that_are_advised_are_legal_and_enough() {
        for flush in [0, 3, 20, 90, 400, 900] {
            for round_trip in [1, 7, 39, 80, 260, 700] {
                let latency = latency(flush, round_trip);
                for timers in [Timers::LAN, Timers::WAN] {
                    let Some(advised) = latency.fitting(&timers) else { continue };
                    assert_eq!(
                        (advised.check(), latency.warning(&advised)),
                        (Ok(()), None),
                        "{advised:?} {latency:?}"
                    );
                }
            }
        }
    }
}
