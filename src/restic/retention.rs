//! Decides which snapshots retention removes. Pure logic.
//!
//! The rules are restic's, in UTC. Its `forget` cannot apply them here, because it counts every snapshot that it selects.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::{civil::DateTime, tz::Offset};
use quorate_base::Timestamp;
use quorate_model::options::RetentionOptions;

use crate::{Snapshot, tags};

/// Damage is often noticed only after the next backup has saved it.
const ALWAYS_KEPT: Duration = Duration::from_secs(24 * 3600);

/// Gives the times of one hour, day, week, month or year the same value.
type Period = fn(DateTime) -> (i16, i16, i8);

/// Splits off the unverified snapshots that another one confirms. They are duplicates.
pub(crate) fn split_confirmed(all: Vec<Snapshot>) -> (Vec<Snapshot>, Vec<Snapshot>) {
    let confirmed: Vec<String> =
        all.iter().filter_map(|one| tags::confirmed_id(&one.tags)).map(str::to_owned).collect();
    all.into_iter().partition(|one| {
        tags::is_unverified(&one.tags) && confirmed.iter().any(|id| one.id.starts_with(id.as_str()))
    })
}

/// The snapshots of one series, which is sorted by time, that are to be removed. Without a rule, there are none.
///
/// A snapshot is pushed out only by those that are verified, and that have files in all directories in which it has.
pub(crate) fn expired(series: &[Snapshot], keep: RetentionOptions, now: Timestamp) -> Vec<&Snapshot> {
    if keep == RetentionOptions::default() {
        return Vec::new();
    }
    // Those that a wrong clock has dated ahead would push out the new ones.
    let counts = |one: &&Snapshot| one.time <= now && !tags::is_unverified(&one.tags);
    let kinds: BTreeSet<_> = series.iter().map(|one| tags::empty_directories(&one.tags)).collect();
    let mut expired = Vec::new();
    for empty in kinds {
        let is_as_full = |one: &&Snapshot| tags::empty_directories(&one.tags).is_subset(&empty);
        let rivals: Vec<&Snapshot> = series.iter().rev().filter(counts).filter(is_as_full).collect();
        let kept = selected(&rivals, keep);
        expired.extend(series.iter().filter(|one| {
            let is_old = now.since(one.time) >= ALWAYS_KEPT;
            let has_successor = rivals.first().is_some_and(|newest| newest.time > one.time);
            let is_of_kind = tags::empty_directories(&one.tags) == empty;
            is_of_kind && is_old && has_successor && !kept.contains(one.id.as_str())
        }));
    }
    expired
}

/// The IDs of the snapshots that any rule selects.
fn selected<'a>(newest_first: &[&'a Snapshot], keep: RetentionOptions) -> BTreeSet<&'a str> {
    let RetentionOptions { last, hourly, daily, weekly, monthly, yearly } = keep;
    let rules: [(u32, Period); 5] = [
        (hourly, |time| (time.year(), time.day_of_year(), time.hour())),
        (daily, |time| (time.year(), time.day_of_year(), 0)),
        (weekly, |time| {
            let date = time.date().iso_week_date();
            (date.year(), 0, date.week())
        }),
        (monthly, |time| (time.year(), 0, time.month())),
        (yearly, |time| (time.year(), 0, 0)),
    ];
    let mut kept: Vec<&Snapshot> = newest_first.iter().copied().take(last as usize).collect();
    for (count, period) in rules {
        let mut newest_of_each = newest_first.to_vec();
        newest_of_each.dedup_by_key(|one| period(in_utc(one.time)));
        kept.extend(newest_of_each.into_iter().take(count as usize));
    }
    kept.into_iter().map(|one| one.id.as_str()).collect()
}

pub(crate) fn in_utc(time: Timestamp) -> DateTime {
    let millis = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
    Offset::UTC.to_datetime(jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(count: u64) -> Timestamp {
        Timestamp::from_millis(count * 3_600_000)
    }

    /// The hours of those that are removed at hour 240.
    fn removed(series: &[(u64, &str)], keep: RetentionOptions) -> Vec<u64> {
        let snapshot = |(at, tags): &(u64, &str)| Snapshot {
            id: at.to_string(),
            time: hour(*at),
            tags: tags.split(',').map(str::to_owned).collect(),
        };
        let series: Vec<_> = series.iter().map(snapshot).collect();
        let expired = expired(&series, keep, hour(240));
        Vec::from_iter(BTreeSet::from_iter(expired.iter().map(|one| one.id.parse::<u64>().unwrap())))
    }

    fn last(count: u32) -> RetentionOptions {
        RetentionOptions { last: count, ..RetentionOptions::default() }
    }

    #[test]
    fn the_rules_keep_the_newest_of_each_period_and_all_of_the_last_day() {
        let series = [1, 2, 30, 31, 100, 200, 217, 218, 239].map(|at| (at, ""));
        assert_eq!(removed(&series, RetentionOptions::default()), [0; 0]);
        assert_eq!(removed(&series, last(1)), [1, 2, 30, 31, 100, 200]);
        assert_eq!(removed(&series, RetentionOptions { daily: 4, ..Default::default() }), [1, 2, 30]);
        // The second week of 1970 begins at hour 96.
        let weekly = RetentionOptions { weekly: 2, ..Default::default() };
        assert_eq!(removed(&series, weekly), [1, 2, 30, 100, 200]);
    }

    #[test]
    fn unverified_snapshots_and_those_dated_ahead_do_not_count() {
        let series = [(1, "unverified"), (2, ""), (3, ""), (4, "unverified"), (999, "")];
        assert_eq!(removed(&series, last(1)), [1, 2]);
    }

    #[test]
    fn an_empty_volume_never_pushes_out_its_data() {
        let series = [(1, "empty=db"), (2, ""), (3, "empty=db"), (4, "empty=db"), (5, "empty=db,empty=log")];
        assert_eq!(removed(&series, last(1)), [1, 3]);
        assert_eq!(removed(&[(1, "empty=db"), (2, "")], last(1)), [1]);
    }

    #[test]
    fn a_confirmed_snapshot_is_a_duplicate() {
        let all = [("aa11", "unverified"), ("bb22", "confirms=aa"), ("cc33", "unverified")]
            .map(|(id, tag)| Snapshot { id: id.to_owned(), time: hour(1), tags: vec![tag.to_owned()] });
        let (duplicates, rest) = split_confirmed(all.to_vec());
        assert_eq!((&duplicates[..], &rest[..]), (&all[..1], &all[1..]));
    }
}
