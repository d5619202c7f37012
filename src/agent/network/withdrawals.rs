//! The tasks that wait for the leader to confirm their withdrawal.

use std::collections::BTreeMap;

/// Waits are numbered, because a task that lingers begins its second one as soon as the first is confirmed. A reader that
/// compared only the tasks could miss that, and never ask the leader again.
#[derive(Debug, Clone, Default)]
pub(super) struct Withdrawals {
    /// The number of each task's wait.
    waits: BTreeMap<u64, u64>,
    latest: u64,
}

impl Withdrawals {
    /// Returns false if the task waits already.
    pub(super) fn begin(&mut self, task: u64) -> bool {
        if self.contains(task) {
            return false;
        }
        self.latest += 1;
        self.waits.insert(task, self.latest);
        true
    }

    /// Returns whether the task was waiting.
    pub(super) fn end(&mut self, task: u64) -> bool {
        self.waits.remove(&task).is_some()
    }

    pub(super) fn contains(&self, task: u64) -> bool {
        self.waits.contains_key(&task)
    }

    /// The tasks whose wait had not begun in the `earlier` copy.
    pub(super) fn begun_since(&self, earlier: &Self) -> Vec<u64> {
        self.waits.iter().filter(|(_, number)| **number > earlier.latest).map(|(task, _)| *task).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_that_follows_another_at_once_is_new() {
        let mut waits = Withdrawals::default();
        assert!(waits.begin(7) && waits.begin(8));
        assert_eq!(waits.begun_since(&Withdrawals::default()), [7, 8]);
        let asked = waits.clone();
        assert!(waits.end(7) && waits.begin(7));
        assert!(!waits.begin(8));
        assert_eq!(waits.begun_since(&asked), [7]);
    }
}
