//! The entries of a job's `waiting_for`.

use std::fmt::Display;

/// An entry that says what `job` has yet to do.
#[must_use]
pub fn awaited(job: impl Display, goal: impl Display) -> String {
    format!("{job} to {goal}")
}

/// The job that an entry names.
#[must_use]
pub fn awaited_job(entry: &str) -> &str {
    entry.split_once(' ').map_or(entry, |(job, _)| job)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entries_of_released_managers_are_understood() {
        assert_eq!(awaited("db", "be healthy"), "db to be healthy");
        assert_eq!(awaited_job("db to be healthy (it has failed)"), "db");
    }
}
