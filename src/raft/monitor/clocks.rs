//! Clock skew between managers.
//!
//! Consensus does not depend on wall clocks, but replicated time is stamped by the leader. One stamp that is an hour
//! ahead ends delays and starts periodic jobs early. So a manager checks its clock against the others' before it uses it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use quorate_base::Timestamp;
use quorate_base::time::{Mono, format_duration};

/// Maximum tolerated skew. It is well above the measurement error of a second or two, and small enough to
/// have little effect on task delays.
const FAR: Duration = quorate_state::clock::TOLERANCE;
/// How long a reading is current. An unreachable peer's clock may have been corrected.
const CURRENT: Duration = Duration::from_secs(60);
/// A slower call, as across a pause of the process, says too little about when the peer read its clock.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(5);

/// How far one clock is ahead of another, in milliseconds; negative if behind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// Estimates the offset of a peer that reported `theirs` in a call that started at `asked` and lasted
    /// `took`.
    pub(crate) fn found(asked: Timestamp, took: Duration, theirs: Timestamp) -> Self {
        Self::between(theirs, asked.saturating_add(took / 2))
    }

    /// How far `one` is ahead of `other`.
    fn between(one: Timestamp, other: Timestamp) -> Self {
        let millis = |at: Timestamp| i64::try_from(at.as_millis()).unwrap_or(i64::MAX);
        Self(millis(one) - millis(other))
    }

    /// This offset relative to a clock that is itself `base` ahead.
    pub(crate) fn from(self, base: Self) -> Self {
        Self(self.0.saturating_sub(base.0))
    }

    /// Whether the offset exceeds the tolerated skew.
    pub(crate) fn is_far(self) -> bool {
        self.0.unsigned_abs() > FAR.as_millis() as u64
    }

    /// In seconds, for metrics.
    #[must_use]
    pub fn seconds(self) -> f64 {
        self.0 as f64 / 1_000.0
    }
}

/// Like `2h ahead of` or `5m behind`.
impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.unsigned_abs() / 1_000;
        let side = if self.0 < 0 { "behind" } else { "ahead of" };
        write!(f, "{} {side}", format_duration(Duration::from_secs(seconds)))
    }
}

/// What a clock showed, and when.
#[derive(Debug, Clone, Copy)]
struct Reading {
    shown: Timestamp,
    at: Mono,
}

impl Reading {
    /// Monotonic time carries a reading forward, so a jump of our own clock is seen at once, and not after the next call.
    fn shows(self, now: Mono) -> Timestamp {
        self.shown.saturating_add(now.since(self.at))
    }

    fn is_current(self, now: Mono) -> bool {
        now.since(self.at) < CURRENT
    }
}

/// The clocks of the other managers. In every method, `own` is what this machine's clock shows `now`.
#[derive(Debug, Default)]
pub(crate) struct PeerClocks {
    readings: BTreeMap<u64, Reading>,
    /// The peers whose clocks may overrule ours. A learner's has not been accepted for a vote.
    voters: BTreeSet<u64>,
    /// The replicated time, and when it was first seen. It stands still between writes.
    cluster_time: Option<Reading>,
}

impl PeerClocks {
    /// Records the response to a call that lasted `took`, and ended `now`.
    pub(crate) fn record_response(&mut self, peer: u64, shown: Timestamp, took: Duration, now: Mono) {
        if took <= MAX_ROUND_TRIP {
            self.readings.insert(peer, Reading { shown: shown.saturating_add(took / 2), at: now });
        }
    }

    /// Records a message whose delay is unknown, unless there is a reading already. After a start, this manager may be
    /// elected before its first call has succeeded.
    pub(crate) fn record_first(&mut self, peer: u64, shown: Timestamp, now: Mono) {
        self.readings.entry(peer).or_insert(Reading { shown, at: now });
    }

    pub(crate) fn record_role(&mut self, peer: u64, is_voter: bool) {
        if is_voter {
            self.voters.insert(peer);
        } else {
            self.voters.remove(&peer);
        }
    }

    pub(crate) fn record_cluster_time(&mut self, shown: Timestamp, now: Mono) {
        if self.cluster_time.is_none_or(|last| last.shown != shown) {
            self.cluster_time = Some(Reading { shown, at: now });
        }
    }

    pub(crate) fn retain(&mut self, is_member: impl Fn(u64) -> bool) {
        self.readings.retain(|peer, _| is_member(*peer));
        self.voters.retain(|peer| is_member(*peer));
    }

    /// The current offsets from our clock.
    pub(crate) fn offsets(&self, own: Timestamp, now: Mono) -> impl Iterator<Item = (u64, ClockOffset)> {
        let current = self.readings.iter().filter(move |(_, reading)| reading.is_current(now));
        current.map(move |(peer, reading)| (*peer, ClockOffset::between(reading.shows(now), own)))
    }

    /// The managers whose clocks show `time`. `me` is this node's id.
    pub(crate) fn showing(&self, time: Timestamp, me: u64, own: Timestamp, now: Mono) -> BTreeSet<u64> {
        let all = self.offsets(time, now).chain([(me, ClockOffset::between(own, time))]);
        all.filter(|(_, offset)| !offset.is_far()).map(|(id, _)| id).collect()
    }

    /// The offset of the median clock from ours.
    pub(crate) fn median(&self, own: Timestamp, now: Mono) -> ClockOffset {
        median(self.offsets(own, now).map(|(_, offset)| offset))
    }

    /// Offsets from the median clock that exceed the tolerated skew. `me` is this node's id.
    pub(crate) fn skewed(&self, me: u64, own: Timestamp, now: Mono) -> BTreeMap<u64, ClockOffset> {
        let base = self.median(own, now);
        let all = self.offsets(own, now).chain([(me, ClockOffset::default())]);
        all.map(|(id, offset)| (id, offset.from(base))).filter(|(_, offset)| offset.is_far()).collect()
    }

    /// How far our clock is ahead of the [trusted](Self::trusted) time, if that is another one.
    pub(crate) fn overruled(&self, own: Timestamp, now: Mono) -> Option<ClockOffset> {
        Some(ClockOffset::between(own, self.trusted(own, now))).filter(|offset| offset.is_far())
    }

    /// The time to act on: `own`, unless the median clock is far from it and nearer to the cluster's time.
    ///
    /// The cluster's time decides between two managers, and keeps a correct leader from following a majority that has jumped.
    /// A time that is behind can be made up for, so it wins where that leaves a doubt.
    pub(crate) fn trusted(&self, own: Timestamp, now: Mono) -> Timestamp {
        let of_voters = self.voters.iter().filter_map(|peer| self.readings.get(peer));
        // A manager that was cut off may lead again before it has new readings.
        let is_cut_off = !of_voters.clone().any(|reading| reading.is_current(now));
        let witnesses = of_voters.filter(|reading| is_cut_off || reading.is_current(now));
        let medians = middle(own, witnesses.map(|reading| reading.shows(now)));
        let cluster_time = self.cluster_time.map_or(Timestamp::EPOCH, |reading| reading.shows(now));
        let distance = |time: &Timestamp| time.as_millis().abs_diff(cluster_time.as_millis());
        // The cluster's time may itself be ahead, and must not draw a correct clock beyond it.
        let latest = own.max(cluster_time).saturating_add(FAR);
        let candidates = [own].into_iter().chain(medians).filter(|time| *time <= latest);
        let nearest = candidates.min_by_key(distance).unwrap_or(own);
        if ClockOffset::between(nearest, own).is_far() { nearest } else { own }
    }
}

/// The lower and the upper median of `own` and `others`. They are equal for an odd count.
fn middle<T: Ord + Copy>(own: T, others: impl Iterator<Item = T>) -> [T; 2] {
    let mut all: Vec<T> = others.chain([own]).collect();
    all.sort_unstable();
    [all[(all.len() - 1) / 2], all[all.len() / 2]]
}

/// The median of our clock and the offsets in `others`. A tie goes to the one nearer to ours.
fn median(others: impl Iterator<Item = ClockOffset>) -> ClockOffset {
    let [low, high] = middle(ClockOffset::default(), others);
    if low.0.unsigned_abs() <= high.0.unsigned_abs() { low } else { high }
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;

    use super::*;

    /// A moment this many seconds from the right time.
    fn off_by(seconds: i64) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000_u64.saturating_add_signed(seconds * 1_000))
    }

    fn peers(offsets: &[i64], cluster_time: i64, now: Mono) -> PeerClocks {
        let mut clocks = PeerClocks::default();
        clocks.record_cluster_time(off_by(cluster_time), now);
        for (peer, offset) in (2..).zip(offsets) {
            clocks.record_role(peer, true);
            clocks.record_response(peer, off_by(*offset), Duration::ZERO, now);
        }
        clocks
    }

    #[test]
    fn a_clock_is_overruled_only_by_the_median_and_the_clusters_time_together() {
        const DAY: i64 = 86_400;
        let now = Clock::system().monotonic();
        for (case, own, others, cluster_time, expected) in [
            ("tolerated skew", 9, &[0, 0][..], -60, 9),
            ("ahead", 365 * DAY, &[0, 0], -60, 0),
            ("behind", -DAY, &[0, 0], -1, 0),
            ("behind after an outage", -DAY, &[0, 0], -3_600, -DAY),
            ("the majority is beyond a cluster time that is ahead", 0, &[13_000, 13_000], 7_200, 0),
            ("ahead, with a peer down", DAY, &[0], -60, 0),
            ("ahead, with one of four peers", DAY, &[DAY, 0, 0, 0], -60, 0),
            ("ahead of a cluster time that is ahead", 365 * DAY, &[0, 0], DAY, 0),
            ("ahead in a new cluster", DAY, &[0, 0], i64::MIN / 1_000, 0),
            ("alone", DAY, &[], -60, DAY),
            ("the only peer is ahead", 0, &[DAY], -60, 0),
            ("the only peer is behind", 0, &[-DAY], -60, 0),
            ("the majority is ahead", 0, &[DAY, DAY], -60, 0),
            ("the majority is behind", 0, &[-DAY, -DAY], -60, 0),
            ("a peer's clock stood still during an outage", 0, &[-DAY, 0], -DAY, 0),
            ("all were corrected", 0, &[0, 0], DAY, 0),
        ] {
            let trusted = peers(others, cluster_time, now).trusted(off_by(own), now);
            assert_eq!(trusted, off_by(expected), "{case}");
        }
    }

    #[test]
    fn a_time_without_writes_does_not_favor_a_peer_that_is_behind() {
        let last_write = Clock::system().monotonic();
        let now = last_write.saturating_add(Duration::from_secs(500));
        let mut clocks = peers(&[-800], -500, last_write);
        clocks.record_cluster_time(off_by(-500), now);
        clocks.record_response(2, off_by(-300), Duration::ZERO, now);
        assert_eq!(clocks.trusted(off_by(0), now), off_by(0));
    }

    #[test]
    fn only_current_readings_confirm_a_time() {
        let now = Clock::system().monotonic();
        let clocks = peers(&[5, 3_600], 3_600, now);
        assert_eq!(clocks.showing(off_by(0), 1, off_by(0), now), BTreeSet::from([1, 2]));
        assert_eq!(clocks.showing(off_by(0), 1, off_by(3_600), now), BTreeSet::from([2]));
        assert_eq!(
            clocks.showing(off_by(60), 1, off_by(60), now.saturating_add(CURRENT)),
            BTreeSet::from([1])
        );
    }

    #[test]
    fn a_learner_overrules_no_clock() {
        let now = Clock::system().monotonic();
        let mut clocks = peers(&[-7_200], -7_200, now);
        assert_eq!(clocks.overruled(off_by(0), now), Some(ClockOffset(7_200_000)));
        clocks.record_role(2, false);
        assert_eq!(clocks.overruled(off_by(0), now), None);
    }

    #[test]
    fn old_readings_count_only_while_there_is_no_current_one() {
        let then = Clock::system().monotonic();
        let now = then.saturating_add(Duration::from_secs(100));
        let mut clocks = peers(&[0, 0, 0], 0, then);
        assert_eq!(clocks.trusted(off_by(3_600), now), off_by(100));
        assert_eq!(clocks.offsets(off_by(3_600), now).count(), 0);
        clocks.record_response(2, off_by(3_600), Duration::ZERO, now);
        assert_eq!(clocks.trusted(off_by(3_600), now), off_by(3_600));
    }

    #[test]
    fn a_reading_of_uncertain_age_replaces_no_other() {
        let now = Clock::system().monotonic();
        let mut clocks = peers(&[0], 0, now);
        clocks.record_response(2, off_by(0), Duration::from_secs(600), now);
        clocks.record_first(2, off_by(-600), now);
        clocks.record_first(3, off_by(1), now);
        let offsets: Vec<_> = clocks.offsets(off_by(0), now).collect();
        assert_eq!(offsets, [(2, ClockOffset(0)), (3, ClockOffset(1_000))]);
    }

    #[test]
    fn an_offset_is_taken_from_the_middle_of_the_call_and_says_its_side() {
        let asked = Timestamp::from_millis(1_000_000);
        for (theirs, took, expected, far, message) in [
            (1_000_100, 200, 0, false, "0s ahead of"),
            (1_010_000, 0, 10_000, false, "10s ahead of"),
            (1_010_001, 0, 10_001, true, "10s ahead of"),
            (8_383_000, 0, 7_383_000, true, "2h3m3s ahead of"),
            (700_500, 1_000, -300_000, true, "5m behind"),
            (0, 0, -1_000_000, true, "16m40s behind"),
        ] {
            let took = Duration::from_millis(took);
            let found = ClockOffset::found(asked, took, Timestamp::from_millis(theirs));
            assert_eq!(
                (found, found.is_far(), found.to_string().as_str()),
                (ClockOffset(expected), far, message)
            );
        }
        assert!(ClockOffset::found(Timestamp::EPOCH, Duration::ZERO, Timestamp::MAX).is_far(), "nonsense");
    }

    #[test]
    fn the_median_clock_wins_and_ties_favor_ours() {
        const HOUR: i64 = 3_600_000;
        for (others, expected) in [
            (&[][..], 0),
            (&[HOUR], 0),
            (&[HOUR, 3], 3),
            (&[HOUR, HOUR + 2], HOUR),
            (&[-HOUR, 5], 0),
            (&[HOUR, HOUR, 7], 7),
            (&[HOUR, HOUR, HOUR], HOUR),
        ] {
            let found = median(others.iter().copied().map(ClockOffset));
            assert_eq!(found, ClockOffset(expected), "{others:?}");
        }
    }
}
