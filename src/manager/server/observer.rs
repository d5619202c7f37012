//! Metrics and scheduling spans derived from Raft and state machine events.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::{Revision, Task, TaskId, TaskState};
use quorate_raft::{Node, Update};
use quorate_state::{Change, Event, Object, State};
use quorate_telemetry::{metrics, trace::Span};
use tokio::sync::broadcast::error::RecvError;

use crate::core::scans;

/// Interval between watchdog heartbeats from the main runtime.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// After an update with this many events, other tasks get a turn.
const MANY_EVENTS: usize = 256;

/// Spawns the observers in `group`.
pub(crate) fn start(node: Node, group: &TaskGroup) {
    group.spawn(TaskKind::best_effort("leader changes"), leaders(node.clone()));
    group.spawn(TaskKind::best_effort("pulse"), heartbeat(node.clone()));
    group.spawn(TaskKind::best_effort("measures"), changes(node));
}

/// Records a snapshot operation. `bytes` is `None` if it failed.
pub(crate) fn snapshot(op: &'static str, took: Duration, bytes: Option<u64>) {
    metrics::raft_snapshot_duration(op, took);
    metrics::raft_snapshots(op, if bytes.is_some() { "ok" } else { "failed" }, 1);
    if let Some(bytes) = bytes {
        metrics::raft_snapshot_bytes(op, bytes);
    }
}

async fn leaders(node: Node) -> Result<(), Infallible> {
    let mut leadership = node.leadership();
    let mut last = None;
    loop {
        let leader = leadership.borrow_and_update().leader.as_ref().map(|leader| leader.id);
        if leader.is_some() && leader != last {
            metrics::raft_leader_changes(1);
            last = leader;
        }
        if leadership.changed().await.is_err() {
            return Ok(());
        }
    }
}

/// Sends heartbeats to the watchdog on the consensus runtime, and counts the step-downs that it triggers.
async fn heartbeat(node: Node) -> Result<(), Infallible> {
    let mut step_down = node.step_down();
    loop {
        node.beat();
        let news = tokio::time::timeout(node.until_tick(HEARTBEAT_INTERVAL), step_down.changed()).await;
        match news {
            Err(_) => {}
            Ok(Ok(())) => {
                if let Some(last) = *step_down.borrow_and_update() {
                    metrics::raft_step_downs(last.reason.as_str(), 1);
                }
            }
            Ok(Err(_)) => return Ok(()),
        }
    }
}

async fn changes(node: Node) -> Result<(), Infallible> {
    let mut updates = node.updates();
    let mut applied = node.applied();
    let mut before = node.view();
    let mut waiting = scans::SUMMARIES.run(scans::is_large(&before), || Waiting::of(&before)).await;
    let mut counted = before.applied().index;
    loop {
        tokio::select! {
            update = updates.recv() => match update {
                Ok(Update::Changed { events, state, .. }) => {
                    let leads = node.leadership().borrow().me;
                    for took in events.iter().filter_map(|event| waiting.take(event)).filter(|_| leads) {
                        metrics::scheduler_submit_to_running(took);
                    }
                    if leads {
                        placements(&before, &events).for_each(|task| placed(&state, task));
                    }
                    before = state;
                    if events.len() >= MANY_EVENTS {
                        tokio::task::yield_now().await;
                    }
                }
                Ok(Update::Replaced { .. }) | Err(RecvError::Lagged(_)) => {
                    scans::release(std::mem::replace(&mut before, node.view()));
                    waiting = scans::SUMMARIES.run(scans::is_large(&before), || Waiting::of(&before)).await;
                }
                Err(RecvError::Closed) => return Ok(()),
            },
            changed = applied.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                let Revision(reached) = *applied.borrow_and_update();
                metrics::raft_proposals_applied(reached.saturating_sub(counted.0));
                counted = counted.max(Revision(reached));
            }
        }
    }
}

/// Tasks that have not started running yet.
struct Waiting(BTreeSet<TaskId>);

impl Waiting {
    fn of(view: &State) -> Self {
        Self(view.tasks().filter(|task| not_yet(task)).map(|task| task.id).collect())
    }

    /// Returns the time from creation to running if this event is the task's first start.
    fn take(&mut self, event: &Event) -> Option<Duration> {
        let Object::Task(task) = &event.object else { return None };
        if event.change != Change::Deleted && not_yet(task) {
            self.0.insert(task.id);
            return None;
        }
        if !self.0.remove(&task.id) {
            return None;
        }
        // A task that is already waiting to restart did run.
        let runs = (task.status.state == TaskState::Running).then_some(task.status.at);
        task.status.running_since.or(runs).map(|since| since.since(task.created_at))
    }
}

/// The tasks that one entry assigned to nodes, each once. Later changes to an assigned task do not count.
fn placements<'a>(before: &'a State, events: &'a [Event]) -> impl Iterator<Item = &'a Task> {
    let mut seen = BTreeSet::new();
    events.iter().filter_map(move |event| {
        let Object::Task(task) = &event.object else { return None };
        let assigned = event.change != Change::Deleted && task.status.state == TaskState::Assigned;
        let new = assigned && before.task(task.id).is_none_or(|old| old.node.is_none());
        (new && seen.insert(task.id)).then_some(&**task)
    })
}

/// Records the placement latency and span, using timestamps from the log.
fn placed(view: &State, task: &Task) {
    let since = task.created_at.max(task.not_before);
    metrics::scheduler_placement_duration(task.status.at.since(since));
    let from = view.job(task.job).and_then(|job| job.trace_of(task));
    if let Some(span) = Span::begin("schedule", from, task.created_at) {
        span.with("quorate.task", task.id).end(task.status.at.since(task.created_at), None);
    }
}

fn not_yet(task: &Task) -> bool {
    task.status.state < TaskState::Running
}

#[cfg(test)]
mod tests {
    use quorate_base::time::Timestamp;
    use quorate_model::{JobKind, JobVersion, Resources, Slot};
    use quorate_state::{Command, NewTasks, lab};

    use super::*;

    #[test]
    fn a_placement_is_counted_once_whatever_else_its_entry_does() {
        let mut lab = lab::Lab::new();
        let node = lab.node(1, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
        let job = lab.job(lab::spec("web", JobKind::Service { replicas: 1 }).unwrap()).unwrap();
        let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: Timestamp::EPOCH }];
        lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
        let before = lab.state.clone();
        let task = before.tasks().next().unwrap().id;
        let mut events = lab.apply(Command::AssignTasks { placements: vec![(task, node)] }).events;
        let placed = lab.state.clone();
        lab.pass(Duration::from_secs(1));
        let later = lab.apply(Command::RestartTasks { tasks: vec![task] }).events;
        assert!(!later.is_empty());
        assert_eq!(placements(&placed, &later).count(), 0);
        events.extend(later);
        assert_eq!(placements(&before, &events).map(|task| task.id).collect::<Vec<_>>(), [task]);
    }
}
