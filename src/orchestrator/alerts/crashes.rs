//! Crash loops of a service's replicas.

use std::{collections::BTreeSet, time::Duration};

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{Job, Slot, Task, TaskEventKind, TaskState, update::MIN_HEALTHY};
use quorate_state::{
    State,
    notification::{last_failure, with_reason},
    rollout::SlotHeads,
};

use super::survey::Verdict;

/// The crashes that raise an alert. A service that starts before its database often has two.
pub(super) const CRASHES: u32 = 3;
/// Crashes that are further apart are separate accidents.
const MAX_PERIOD: Duration = Duration::from_secs(600);

pub(super) fn crash_loop(view: &State, job: &Job, now: Timestamp) -> Verdict {
    let has_crashed = |task: &Task| task.tracking.crashed.0 > 0 || streak(task) > 0;
    let slots: BTreeSet<Slot> =
        view.tasks_of(job.id).filter(|task| has_crashed(task)).map(|task| task.slot).collect();
    let mut is_unproven = false;
    for slot in slots {
        let tasks: Vec<&Task> = view.tasks_of_slot(job.id, slot).map(AsRef::as_ref).collect();
        let Some(head) = head_with_longest_streak(&tasks) else { continue };
        let count = streak(head);
        let text = match period(job, &tasks, now) {
            _ if count >= CRASHES => format!("replica {} has crashed {count} times in a row", slot.0),
            Some(period) => {
                format!("replica {} keeps crashing, last after {}", slot.0, format_duration(period))
            }
            None => {
                is_unproven |= count > 0;
                continue;
            }
        };
        return Verdict::failing(with_reason(&text, &last_failure(view, tasks.into_iter())));
    }
    if view.desired_count(job) == 0 {
        Verdict::Fine("the job has no replicas")
    } else if !is_unproven && has_stayed_ready(view, job, now) {
        Verdict::Fine("its replicas are stable again")
    } else {
        Verdict::Undecided
    }
}

fn streak(task: &Task) -> u32 {
    task.tracking.crash_streak().map_or(0, |streak| streak.count)
}

fn head_with_longest_streak<'a>(tasks: &[&'a Task]) -> Option<&'a Task> {
    let heads = SlotHeads::of(tasks)?;
    // A replica that has given up is still wanted, and is the worst case.
    let primary = Some(heads.primary).filter(|task| task.desired < TaskState::Remove);
    let surge = heads.surge.filter(|task| task.desired <= TaskState::Running);
    primary.into_iter().chain(surge).max_by_key(|task| streak(task))
}

/// The time between a slot's last two crashes, if it is in a loop whose runs are too long to form a streak. The loop
/// lasts until a run has been twice as long.
fn period(job: &Job, tasks: &[&Task], now: Timestamp) -> Option<Duration> {
    // Some services exit with 0 by design, and are started again.
    let crashed =
        tasks.iter().filter(|task| job.is_current(task.version) && task.status.exit_code != Some(0));
    let mut count = 0_u32;
    let mut times = Vec::new();
    for task in crashed {
        count = count.saturating_add(task.status.restarts.saturating_sub(task.restarts_asked));
        let restarts = task.status.events.iter().filter(|event| event.kind == TaskEventKind::Restarting);
        times.extend(restarts.map(|event| event.at));
        if task.status.state == TaskState::Failed {
            count = count.saturating_add(1);
            times.push(task.status.at);
        }
    }
    // A crash that an agent's wrong clock dated ahead would stay the last one.
    times.retain(|at| at.since(now) <= MAX_PERIOD);
    times.sort_unstable();
    let [.., previous, last] = times[..] else { return None };
    let period = last.since(previous);
    let is_ongoing = period <= MAX_PERIOD && now.since(last) < period * 2;
    (count >= CRASHES && is_ongoing).then(|| Duration::from_secs(period.as_secs()))
}

/// The tasks of a new version have no crashes yet, but have proved nothing either.
fn has_stayed_ready(view: &State, job: &Job, now: Timestamp) -> bool {
    let mut live = view.tasks_of(job.id).filter(|task| task.is_live()).peekable();
    live.peek().is_some()
        && live.all(|task| task.ready_since().is_some_and(|since| now.since(since) >= MIN_HEALTHY))
}
