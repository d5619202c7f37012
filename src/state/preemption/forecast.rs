//! A copy of the state in which planned preemptions have already finished.

use quorate_model::{NodeId, Task, TaskId, TaskState, TaskStatus};

use crate::{State, apply::task::assign};

/// Tries assignments with the state machine's own checks, so that no task is stopped for one that would be refused.
#[derive(Debug)]
pub struct Forecast(State);

impl Forecast {
    /// The state after the placements of the current pass.
    #[must_use]
    pub fn new(view: &State, placed: &[(TaskId, NodeId)]) -> Self {
        let mut state = view.clone();
        assign(&mut state, view.applied().index, placed, &mut Vec::new());
        Self(state)
    }

    /// The predicted state.
    #[must_use]
    pub fn state(&self) -> &State {
        &self.0
    }

    /// Ends the tasks `gone` and assigns `task`. Returns false, with nothing changed, if it still does not fit.
    pub fn admit(&mut self, task: TaskId, node: NodeId, gone: impl Iterator<Item = TaskId>) -> bool {
        let mut state = self.0.clone();
        for old in gone.filter_map(|id| self.0.task(id)) {
            let status = TaskStatus::by_manager(TaskState::Shutdown, state.now());
            state.put_task(Task { status, ..Task::clone(old) });
        }
        let fits = assign(&mut state, self.0.applied().index, &[(task, node)], &mut Vec::new()).is_whole();
        if fits {
            self.0 = state;
        }
        fits
    }
}
