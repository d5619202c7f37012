//! Finds the jobs that need reconciling after a state change.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;
use quorate_model::{JobId, NodeStatus};

use crate::State;

impl State {
    /// The jobs that changed since `before`, or whose tasks did. `None` if any job may be affected: a node went down,
    /// came back or was removed, or the settings changed.
    ///
    /// The cost is proportional to the change, because structure shared by both states is skipped.
    #[must_use]
    pub fn touched_since(&self, before: &Self) -> Option<BTreeSet<JobId>> {
        let judged = before.nodes.diff(&self.nodes).any(|change| match change {
            DiffItem::Add(_, node) => node.status == NodeStatus::Down,
            DiffItem::Update { old, new } => old.1.status != new.1.status,
            DiffItem::Remove(..) => true,
        });
        if judged || before.settings() != self.settings() {
            return None;
        }
        let jobs = before.jobs.diff(&self.jobs).map(|change| match change {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => *id,
        });
        let tasks = before.tasks.diff(&self.tasks).map(|change| match change {
            DiffItem::Add(_, task) | DiffItem::Remove(_, task) | DiffItem::Update { new: (_, task), .. } => {
                task.job
            }
        });
        Some(jobs.chain(tasks).collect())
    }
}
