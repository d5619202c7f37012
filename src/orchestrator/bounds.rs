//! Bounded commands: no log entry grows with the cluster.

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{JobId, JobVersion, Slot, TaskId, TaskState};
use quorate_state::{Command, NewTasks, State};

use crate::{Outcome, Tick};

/// Maximum tasks per command. Applying one takes a few milliseconds.
pub const MAX_TASKS: usize = 2_500;
/// Maximum tasks that one pass places, or creates per job. The next pass continues.
pub const MAX_PASS: usize = 50_000;

/// A task to create.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NewTask {
    pub(crate) slot: Slot,
    pub(crate) attempt: u32,
    pub(crate) not_before: Timestamp,
}

impl NewTask {
    /// A first attempt, without backoff.
    pub(crate) fn first(slot: Slot) -> Self {
        Self { slot, attempt: 0, not_before: Timestamp::EPOCH }
    }
}

/// Builds `CreateTasks` commands, grouping consecutive slots with equal settings.
pub(crate) fn create(
    job: JobId,
    version: JobVersion,
    mut new_tasks: Vec<NewTask>,
) -> impl Iterator<Item = Command> {
    new_tasks.sort_unstable();
    new_tasks.truncate(MAX_PASS);
    let chunks: Vec<Vec<NewTasks>> = new_tasks.chunks(MAX_TASKS).map(groups).collect();
    chunks.into_iter().map(move |groups| Command::CreateTasks { job, version, groups })
}

fn groups(new_tasks: &[NewTask]) -> Vec<NewTasks> {
    let neighbours = |a: &NewTask, b: &NewTask| {
        (a.attempt, a.not_before) == (b.attempt, b.not_before) && a.slot.0.checked_add(1) == Some(b.slot.0)
    };
    new_tasks
        .chunk_by(neighbours)
        .filter_map(|run| {
            let first = run.first()?;
            Some(NewTasks {
                first: first.slot,
                count: u32::try_from(run.len()).ok()?,
                attempt: first.attempt,
                not_before: first.not_before,
            })
        })
        .collect()
}

/// `SetDesired` commands over tasks.
pub(crate) fn desire(desired: TaskState, tasks: &[TaskId]) -> impl Iterator<Item = Command> + '_ {
    tasks.chunks(MAX_TASKS).map(move |tasks| Command::SetDesired { desired, tasks: tasks.to_vec() })
}

/// Cuts `tasks` to the limit of a pass, and asks for another pass over the jobs of the rest.
pub(crate) fn postpone_excess(view: &State, tick: &Tick<'_>, tasks: &mut Vec<TaskId>, outcome: &mut Outcome) {
    let excess = tasks.split_off(tasks.len().min(tick.track.limit()));
    let jobs: BTreeSet<JobId> = excess.into_iter().filter_map(|id| Some(view.task(id)?.job)).collect();
    for job in jobs {
        outcome.wake_job(job, tick.moment(view));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_neighbours_share_a_group() {
        let new_task = |slot, attempt| NewTask { slot: Slot(slot), attempt, not_before: Timestamp::EPOCH };
        let new_tasks = vec![new_task(5, 0), new_task(0, 0), new_task(1, 0), new_task(2, 1), new_task(3, 1)];
        let commands: Vec<_> = create(JobId(1), JobVersion(1), new_tasks).collect();
        let [Command::CreateTasks { groups, .. }] = &commands[..] else { panic!("{commands:?}") };
        let runs: Vec<_> = groups.iter().map(|g| (g.first.0, g.count, g.attempt)).collect();
        assert_eq!(runs, [(0, 2, 0), (2, 2, 1), (5, 1, 0)]);
    }

    #[test]
    fn commands_and_passes_are_bounded() {
        let new_tasks = (0..200_000)
            .map(|slot| NewTask { slot: Slot(slot), attempt: 0, not_before: Timestamp::EPOCH })
            .collect();
        let commands: Vec<_> = create(JobId(1), JobVersion(1), new_tasks).collect();
        assert_eq!(commands.len(), MAX_PASS / MAX_TASKS);
        for command in commands {
            let Command::CreateTasks { groups, .. } = command else { panic!("another command") };
            assert_eq!(groups.iter().map(|g| g.count as usize).sum::<usize>(), MAX_TASKS);
        }
        let tasks: Vec<_> = (0..25_000).map(TaskId).collect();
        assert_eq!(desire(TaskState::Shutdown, &tasks).count(), 25_000 / MAX_TASKS);
    }
}
