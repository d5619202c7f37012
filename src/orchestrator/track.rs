//! Divides the jobs between two controllers, so that the cost of a very large job delays no other.

use quorate_model::JobId;
use quorate_state::State;

use crate::{MAX_PASS, MAX_TASKS};

/// A job with this many tasks, ended ones included, is bulk work. A pass reads every task of its jobs.
pub const BULK_TASKS: usize = 10_000;

/// The jobs that a series of passes looks after.
///
/// A job changes tracks only by a change of its tasks, which both tracks notice. If both plan for it at that moment, the
/// state machine refuses what has become stale, as it does after a change of leader. It also refuses the later of two
/// placements that need the same room.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Track {
    /// Everything.
    #[default]
    All,
    /// The nodes, and the jobs with fewer than [`BULK_TASKS`] tasks.
    Prompt,
    /// The other jobs.
    Bulk,
}

impl Track {
    /// The job's number of tasks, counted up to [`BULK_TASKS`]. `None` if it is on the other track.
    pub(crate) fn size_of(self, view: &State, job: JobId) -> Option<usize> {
        let size = view.tasks_of(job).take(BULK_TASKS).count();
        let is_own = match self {
            Self::All => true,
            Self::Prompt => size < BULK_TASKS,
            Self::Bulk => size == BULK_TASKS,
        };
        is_own.then_some(size)
    }

    pub(crate) fn owns(self, view: &State, job: JobId) -> bool {
        self == Self::All || self.size_of(view, job).is_some()
    }

    pub(crate) fn owns_nodes(self) -> bool {
        self != Self::Bulk
    }

    /// The most tasks that one pass places, stops or deletes, or creates per job. The next pass continues.
    pub(crate) fn limit(self) -> usize {
        match self {
            Self::Prompt => MAX_TASKS,
            Self::All | Self::Bulk => MAX_PASS,
        }
    }
}
