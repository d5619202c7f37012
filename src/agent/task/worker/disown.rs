//! Gives up tasks that are not this agent's, without reporting on them.

use std::sync::atomic::Ordering::Relaxed;

use quorate_base::Timestamp;
use quorate_base::sync::lock;
use quorate_model::TaskId;
use quorate_wire::agent::AssignedTask;

use super::{Changes, Worker};

impl Worker {
    /// Leaves all tasks to another agent with this identity. On the `same_machine`, the containers that this agent only
    /// adopted are the other's, and keep running.
    pub(crate) async fn disown(&self, same_machine: bool) {
        self.synced_epoch.send_replace(None);
        let since = if same_machine { self.started } else { Timestamp::EPOCH };
        let tasks: Vec<TaskId> = lock(&self.intents).keys().copied().collect();
        self.give_up(&tasks, since).await;
        // Statuses of the duplicates must never reach the managers.
        for (task, _) in self.core.reporter.take(usize::MAX) {
            self.core.reporter.acknowledge(task, u64::MAX);
        }
    }

    /// Has the next complete set compared with the tasks, whose IDs a rolled-back manager may have given out again.
    pub(crate) fn verify_next_set(&self) {
        self.verifies_next_set.store(true, Relaxed);
    }

    /// Gives up the tasks whose IDs belong to other tasks in `changes`.
    pub(super) async fn disown_reused_ids(&self, changes: &Changes) {
        if !changes.complete || !self.verifies_next_set.swap(false, Relaxed) {
            return;
        }
        let is_reused = |new: &&AssignedTask| {
            self.core.ledger.read().tasks.get(&new.id).is_some_and(|own| !is_same_task(&own.assigned, new))
        };
        let reused: Vec<TaskId> = changes.assigned.iter().filter(is_reused).map(|new| new.id).collect();
        self.give_up(&reused, Timestamp::EPOCH).await;
        for task in reused {
            tracing::warn!(%task, "stopped a task that a rolled-back manager had assigned");
            self.core.reporter.acknowledge(task, u64::MAX);
        }
    }

    /// Waits until the runners have stopped what began at or after `since`, and have forgotten their tasks.
    async fn give_up(&self, tasks: &[TaskId], since: Timestamp) {
        let runners: Vec<_> =
            tasks.iter().filter_map(|task| lock(&self.intents).get(task).cloned()).collect();
        for runner in &runners {
            runner.send_modify(|intent| intent.disowned = Some(since));
        }
        for runner in &runners {
            runner.closed().await;
        }
    }
}

fn is_same_task(own: &AssignedTask, new: &AssignedTask) -> bool {
    let is_same_replica = own.namespace == new.namespace && own.job == new.job && own.slot == new.slot;
    let workloads = own.workload.as_ref().zip(new.workload.as_ref());
    let has_same_containers = workloads.is_none_or(|(own, new)| own.spec.containers == new.spec.containers);
    is_same_replica && own.version == new.version && has_same_containers
}
