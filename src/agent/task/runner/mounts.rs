//! Provides what a container mounts: cluster volumes, the volumes of its image, and project files.

use quorate_model::task::MAX_DETAIL;
use quorate_model::{RuntimeKind, TaskEvent, TaskEventKind, TaskId, TaskState};
use quorate_runtime::{Fault, Unit, Work};

use super::Core;
use crate::files::{Files, Staged};
use crate::task::step::append_event;
use crate::volumes::{Run, Volumes};

/// A task keeps few events. The agent's log has every conflict.
const MAX_CONFLICT_EVENTS: usize = 4;

/// Must live until the engine has created or started the container.
#[derive(Default)]
pub(super) struct Mounted {
    _staged: Vec<Staged>,
    has_new_image_volume: bool,
}

impl Core {
    fn storage_for(&self, work: &Work) -> Option<(&Volumes, &Files)> {
        self.volumes.as_ref().zip(self.files.as_ref()).filter(|_| work.spec.runtime == RuntimeKind::Docker)
    }

    fn has_run(&self, task: TaskId) -> bool {
        self.ledger
            .read()
            .tasks
            .get(&task)
            .is_some_and(|entry| entry.record.status.state >= TaskState::Running)
    }

    /// Whether the managers mean a task of this node to go on running.
    fn is_wanted(&self, unit: &Unit) -> bool {
        let contents = self.ledger.read();
        contents.tasks.get(&unit.task).is_some_and(|entry| entry.assigned.desired <= TaskState::Running)
    }

    /// Marks the container's volumes as in use, for as long as the result lives.
    pub(super) fn begin_run(&self, work: &Work) -> Option<Box<Run>> {
        self.storage_for(work)?.0.begin_run(work)
    }

    /// Fetches a container's project files ahead of its creation. Cancel safe.
    pub(crate) async fn fetch_files(&self, work: &Work) -> Result<(), Fault> {
        match self.storage_for(work) {
            Some((volumes, files)) => files.fetch(volumes, work).await,
            None => Ok(()),
        }
    }

    /// Makes the container's mounts usable, and adds to `work` those that only the node can name.
    pub(super) async fn mount(&self, work: &mut Work) -> Result<Mounted, Fault> {
        let Some((volumes, files)) = self.storage_for(work) else { return Ok(Mounted::default()) };
        Box::pin(volumes.await_takeover(&work.unit)).await?;
        Box::pin(volumes.prepare_locations(work, !self.has_run(work.unit.task))).await?;
        volumes.prepare(work).await?;
        let has_new_image_volume = volumes.inherit(work).await?;
        // Before the files, whose delivery is a write too.
        Box::pin(volumes.require_sole_writer(work, &|other| self.is_wanted(other))).await?;
        let task = work.unit.task;
        let staged = files.mount(volumes, work, &|conflicts| self.report_conflicts(task, conflicts)).await?;
        Ok(Mounted { _staged: staged, has_new_image_volume })
    }

    /// Has the new image volumes of a container recorded before it writes to them.
    pub(super) async fn keep_image_volumes(&self, task: TaskId, mounted: &Mounted) -> Result<(), Fault> {
        let Some(volumes) = self.volumes.as_ref().filter(|_| mounted.has_new_image_volume) else {
            return Ok(());
        };
        if self.has_run(task) {
            // A restart must not depend on the managers.
            volumes.report_image_volumes();
            return Ok(());
        }
        volumes.record_image_volumes().await
    }

    fn report_conflicts(&self, task: TaskId, paths: &[String]) {
        for path in paths {
            tracing::warn!(%task, ?path, "conflict: the container's version of a project file stays");
        }
        for text in summarize(paths) {
            let detail = Some(text.into());
            let event = TaskEvent { kind: TaskEventKind::Conflict, at: self.clock.now(), code: None, detail };
            self.amend(task, |status| append_event(status, event));
        }
    }
}

/// The details of the events for these conflicts: as many paths as fit, and then the number of the others.
fn summarize(paths: &[String]) -> Vec<String> {
    let mut details: Vec<String> = Vec::new();
    for (index, path) in paths.iter().enumerate() {
        // The end of a path says more than its start.
        let path = &path[path.ceil_char_boundary(path.len().saturating_sub(MAX_DETAIL))..];
        let is_full = details.len() == MAX_CONFLICT_EVENTS - 1;
        match details.last_mut() {
            Some(last) if last.len() + ", ".len() + path.len() <= MAX_DETAIL => last.extend([", ", path]),
            _ if is_full => {
                details.push(format!("{} more, which the agent's log names", paths.len() - index));
                break;
            }
            _ => details.push(path.to_owned()),
        }
    }
    details
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_conflict_is_named_or_counted() {
        assert_eq!(summarize(&["./a".to_owned(), "./b".to_owned()]), ["./a, ./b"]);
        let details = summarize(&vec!["é".repeat(MAX_DETAIL); 10]);
        assert_eq!(details[0].len(), MAX_DETAIL);
        assert_eq!(details[MAX_CONFLICT_EVENTS - 1..], ["7 more, which the agent's log names"]);
    }
}
