//! Which share of a repository is checked on which day. Providers charge for downloads, so each day reads only one.

use std::collections::BTreeMap;

use quorate_base::time::Timestamp;
use quorate_wire::agent::RepositoryShare;

/// A prime, so that weekly backups come to every share too.
const COUNT: u64 = 31;
const DAY_MILLIS: u64 = 24 * 3600 * 1000;

/// The day of each repository's last check. Many volumes use one repository, and one check a day serves them all.
///
/// It only saves downloads: a new leader, which starts without it, reads the day's share once more.
#[derive(Debug, Default)]
pub struct Rotation(BTreeMap<String, u64>);

impl Rotation {
    /// Today's share of the repository at `location`, unless another backup has taken it.
    pub fn take(&mut self, location: &str, now: Timestamp) -> Option<RepositoryShare> {
        let today = now.as_millis() / DAY_MILLIS;
        self.0.retain(|_, day| *day == today);
        let is_first = self.0.insert(location.to_owned(), today).is_none();
        is_first.then_some(RepositoryShare { number: (today % COUNT + 1) as u32, count: COUNT as u32 })
    }

    /// Leaves the share to the next backup, after the one that took it has failed.
    pub fn give_back(&mut self, location: &str) {
        self.0.remove(location);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn day(number: u64) -> Timestamp {
        Timestamp::from_millis(number * DAY_MILLIS)
    }

    #[test]
    fn daily_and_weekly_backups_come_to_every_share() {
        for step in [1, 7] {
            let mut rotation = Rotation::default();
            let shares = (0..COUNT).map(|index| rotation.take("a", day(20_000 + index * step)).unwrap());
            let numbers: BTreeSet<u32> = shares.map(|share| share.number).collect();
            assert_eq!(numbers, (1..=31).collect());
        }
    }

    #[test]
    fn a_repository_is_checked_once_a_day() {
        let mut rotation = Rotation::default();
        let share = rotation.take("a", day(1)).unwrap();
        assert_eq!(rotation.take("a", day(1)), None);
        assert_eq!(rotation.take("b", day(1)), Some(share));
        rotation.give_back("a");
        assert_eq!(rotation.take("a", day(1)), Some(share));
    }
}
