//! Tracks which changes each replica still lacks. A task that starts later has only its image, so it lacks them all.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::tree::Change;

/// The changes of one rule, numbered from 1.
#[derive(Default)]
pub(super) struct Journal {
    changes: BTreeMap<PathBuf, (u64, Change)>,
    latest: u64,
    /// The last number that each task has received.
    delivered: BTreeMap<String, u64>,
}

impl Journal {
    pub(super) fn record(&mut self, path: PathBuf, mut change: Change) {
        self.latest += 1;
        // A replica that has missed the earlier change may still have a directory in the place of a file, or the reverse.
        let is_in_the_way = |kind: &_| Some(*kind) != change.after;
        let earlier = self.changes.get(&path).and_then(|(_, earlier)| earlier.before);
        change.before = change.before.filter(is_in_the_way).or(earlier.filter(is_in_the_way));
        self.changes.insert(path, (self.latest, change));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Ordered by path. `before` is set only for what has to be removed first.
    pub(super) fn lacking(&self, task: &str) -> Vec<(PathBuf, Change)> {
        let delivered = self.delivered.get(task).copied().unwrap_or(0);
        let later = self.changes.iter().filter(|(_, (number, _))| *number > delivered);
        later.map(|(path, (_, change))| (path.clone(), *change)).collect()
    }

    pub(super) fn confirm(&mut self, task: &str) {
        self.delivered.insert(task.to_owned(), self.latest);
    }

    /// Forgets the changes that a replica has received, because a new image stands for them.
    pub(super) fn forget_delivered(&mut self) {
        let delivered = self.delivered.values().copied().max().unwrap_or(0);
        self.changes.retain(|_, (number, _)| *number > delivered);
    }
}

#[cfg(test)]
mod tests {
    use super::super::tree::Kind::{Directory, File};
    use super::*;

    #[test]
    fn a_new_task_lacks_everything_since_the_last_build() {
        let created = Change { before: None, after: Some(File) };
        let mut journal = Journal::default();
        journal.record("a".into(), Change { before: Some(Directory), after: None });
        journal.record("a".into(), created);
        journal.confirm("t1");
        journal.record("b".into(), Change { before: Some(File), ..created });

        let edit = (PathBuf::from("b"), created);
        let replacement = (PathBuf::from("a"), Change { before: Some(Directory), ..created });
        assert_eq!(journal.lacking("t2"), [replacement, edit.clone()]);
        journal.forget_delivered();
        assert_eq!(journal.lacking("t2"), journal.lacking("t1"));
        assert_eq!(journal.lacking("t2"), [edit]);
    }
}
