//! Finds out what a failed run has done to the stack's tasks.

use std::collections::BTreeSet;

use quorate_wire::api::verdict::reason;
use quorate_wire::api::{GetStackRequest, ServiceVerdict, Task, TaskEventKind, TaskState};

use super::Worker;
use super::deploy::{Attempt, Written};
use crate::cli::failure::Failure;

#[derive(Default)]
pub(super) struct Findings {
    /// The changed jobs that have failed by themselves.
    pub(super) unhealthy: BTreeSet<String>,
    /// Whether another attempt would stop a task, or run a failed version again.
    pub(super) is_harmful: bool,
}

impl Worker<'_> {
    /// What cannot be found out counts as harm.
    pub(super) async fn examine(&self, attempt: &Attempt) -> Findings {
        let Some(written) = &attempt.written else { return Findings::default() };
        let unknown = |_| Findings { is_harmful: true, ..Findings::default() };
        self.try_examine(attempt, written).await.unwrap_or_else(unknown)
    }

    async fn try_examine(&self, attempt: &Attempt, written: &Written) -> Result<Findings, Failure> {
        let stack = self.stack();
        let request = GetStackRequest {
            namespace: stack.namespace.clone(),
            name: stack.name.clone(),
            since_revision: written.revision,
            ..GetStackRequest::default()
        };
        let services = self.context.client.get_stack(request).await?.stack.unwrap_or_default().services;
        let failed = services.into_iter().filter(|service| {
            let is_well = matches!(service.verdict(), ServiceVerdict::Healthy | ServiceVerdict::Completed);
            attempt.changing.contains(&service.job) && !is_well && service.reason != reason::DEPENDENCY
        });
        let unhealthy: BTreeSet<String> = failed.map(|service| service.job).collect();
        // Without a rollback the healthy jobs stay as they are, and another attempt leaves them alone.
        let rolls_back = self.deployment.fallback_revision != 0;
        let removes = attempt.selection.iter().any(|selection| !selection.removed.is_empty());
        let mut is_harmful = unhealthy.is_empty() || (rolls_back && removes);
        for job in attempt.changing.iter().filter(|job| rolls_back || unhealthy.contains(*job)) {
            let version = written.versions.get(job).copied().unwrap_or_default();
            let tasks = stack.tasks(&self.context, job, true).await?;
            is_harmful |= tasks.iter().any(|task| shows_replacement(task, version, written.revision));
        }
        Ok(Findings { unhealthy, is_harmful })
    }
}

/// Whether the task has run `version`, or was stopped for it after the write at `revision`.
fn shows_replacement(task: &Task, version: u32, revision: u64) -> bool {
    if task.job_version == version {
        let has_start_event = task.events.iter().any(|event| event.kind() == TaskEventKind::Started);
        has_start_event || task.running_since.is_some() || task.exit_code.is_some()
    } else {
        task.revision > revision && task.desired_state() > TaskState::Running
    }
}
