//! The records of nodes that get ready for the next task of a slot.

use quorate_model::{JobId, JobVersion, NodeId, Slot, Task, TaskId};

use crate::{
    Resource, State,
    apply::Transaction,
    pb::{Preparation, PreparationState},
};

/// A preparation has failed for good after this many attempts.
pub const MAX_ATTEMPTS: usize = 3;

impl Resource for Preparation {
    const KIND: u32 = 110;

    fn key(&self) -> String {
        key(JobId(self.job), Slot(self.slot), JobVersion(self.version))
    }
}

fn key(job: JobId, slot: Slot, version: JobVersion) -> String {
    format!("{:010}/{:010}/{:010}", job.0, slot.0, version.0)
}

/// What the preparation for a pending task means for the choice of its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Steering {
    /// The node that is ready or getting ready, or else the one to try next.
    pub preferred: Option<NodeId>,
    /// The nodes that have failed.
    pub avoided: [Option<NodeId>; MAX_ATTEMPTS],
}

impl State {
    /// The preparation for a task of `version` in the slot of `task`.
    #[must_use]
    pub fn preparation(&self, task: &Task, version: JobVersion) -> Option<&Preparation> {
        self.preparation_of(task.job, task.slot, version)
    }

    /// The same for any slot.
    #[must_use]
    pub fn preparation_of(&self, job: JobId, slot: Slot, version: JobVersion) -> Option<&Preparation> {
        // Nearly every state has none, and the key costs an allocation.
        let has_any = self.count::<Preparation>() > 0;
        has_any.then(|| self.get(&key(job, slot, version))).flatten()
    }

    /// Where the preparation for a pending task points.
    #[must_use]
    pub fn steering(&self, task: &Task) -> Steering {
        let Some(record) = self.preparation(task, task.version) else { return Steering::default() };
        let avoided: [Option<NodeId>; MAX_ATTEMPTS] =
            std::array::from_fn(|index| record.failures.get(index).map(|failure| NodeId(failure.node)));
        let preferred = if record.state() == PreparationState::Failed {
            // The node of the old task is the likeliest to have what the job needs.
            let own = self.task(TaskId(record.task)).and_then(|waiting| waiting.node);
            own.filter(|node| !avoided.contains(&Some(*node)))
        } else {
            Some(NodeId(record.node))
        };
        Steering { preferred, avoided }
    }
}

pub(super) fn begin(tx: &mut Transaction<'_>, wanted: &Preparation) {
    // A plan names the attempt that it follows, so that a repeated one has no second effect.
    let previous = tx.state.get::<Preparation>(&wanted.key()).map_or(0, |old| old.attempt);
    let is_awaited = tx.state.task(TaskId(wanted.task)).is_some_and(|task| task.is_live());
    if is_awaited && previous == wanted.attempt {
        let updated_ms = tx.state.now().as_millis();
        tx.put(Preparation { attempt: tx.edit.at.0, updated_ms, ..wanted.clone() });
    }
}

pub(super) fn report(tx: &mut Transaction<'_>, reported: &Preparation) {
    let is_running = |old: &Preparation| old.state() == PreparationState::Running;
    if same_attempt(tx.state, reported).is_some_and(is_running) {
        tx.put(Preparation { updated_ms: tx.state.now().as_millis(), ..reported.clone() });
    }
}

pub(super) fn forget(tx: &mut Transaction<'_>, obsolete: &Preparation) {
    if same_attempt(tx.state, obsolete).is_some() {
        tx.delete::<Preparation>(&obsolete.key());
    }
}

fn same_attempt<'a>(state: &'a State, record: &Preparation) -> Option<&'a Preparation> {
    state.get::<Preparation>(&record.key()).filter(|old| old.attempt == record.attempt)
}
