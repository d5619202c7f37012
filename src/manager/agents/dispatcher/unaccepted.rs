//! Tells admission how long placed tasks wait for their first committed status.
//!
//! That wait covers the turn to send, the agent and the write of its report. It ends when the agent has accepted the task,
//! so image pulls and slow starts are no part of it. Large jobs are expected to wait, and are left out.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use quorate_base::time::Mono;
use quorate_model::{NodeId, Task, TaskId, TaskState};
use quorate_raft::Update;
use quorate_state::{Change, Event, Object, State};
use tokio::sync::broadcast::{self, error::RecvError};

use super::Dispatcher;

/// How often the backlog is measured.
const INTERVAL: Duration = Duration::from_millis(250);
/// Fewer late tasks than this are no backlog.
const MIN_TASKS: usize = 500;
/// Nor are the late tasks of fewer nodes than this.
const MIN_NODES: usize = 2;

/// Measures the backlog until the updates end.
pub(super) async fn follow(
    dispatcher: &Dispatcher,
    mut updates: broadcast::Receiver<Update>,
) -> Result<(), Infallible> {
    let core = &dispatcher.core;
    let gauge = core.proposer.assignment_gauge();
    let mut unaccepted = Unaccepted::default();
    let mut has_missed_updates = false;
    let mut due = core.clock.monotonic().saturating_add(INTERVAL);
    loop {
        tokio::select! {
            biased;
            () = core.clock.sleep_until(due) => {
                if std::mem::take(&mut has_missed_updates) {
                    unaccepted.prune(&core.node.view());
                }
                gauge.set(unaccepted.waiting_since(&dispatcher.connected()));
                due = core.clock.monotonic().saturating_add(INTERVAL);
            }
            update = updates.recv() => match update {
                Ok(Update::Changed { events, state, .. }) => {
                    unaccepted.record(&state, &events, core.clock.monotonic());
                }
                Ok(Update::Replaced { .. }) | Err(RecvError::Lagged(_)) => has_missed_updates = true,
                Err(RecvError::Closed) => return Ok(()),
            },
        }
    }
}

/// The tasks that are `assigned`, each with its node and the time of its placement.
#[derive(Debug, Default)]
struct Unaccepted(BTreeMap<TaskId, (NodeId, Mono)>);

impl Unaccepted {
    fn record(&mut self, view: &State, events: &[Event], now: Mono) {
        for event in events {
            let Object::Task(task) = &event.object else { continue };
            let is_waiting = event.change != Change::Deleted && waits(view, task);
            if let Some(node) = task.node.filter(|_| is_waiting) {
                self.0.entry(task.id).or_insert((node, now));
            } else {
                self.0.remove(&task.id);
            }
        }
    }

    /// Drops the tasks that no longer wait.
    fn prune(&mut self, view: &State) {
        self.0.retain(|id, _| view.task(*id).is_some_and(|task| waits(view, task)));
    }

    /// Since when many tasks, and most of the `connected` nodes, have been waiting. A minority of slow or lost nodes
    /// therefore causes no refusals. `connected` is sorted.
    fn waiting_since(&self, connected: &[NodeId]) -> Option<Mono> {
        let mut tasks = Vec::new();
        let mut nodes: BTreeMap<NodeId, Mono> = BTreeMap::new();
        for &(node, since) in self.0.values().filter(|(node, _)| connected.binary_search(node).is_ok()) {
            tasks.push(since);
            nodes.entry(node).and_modify(|oldest| *oldest = since.min(*oldest)).or_insert(since);
        }
        let majority = MIN_NODES.max(connected.len() / 2 + 1);
        let many_tasks = nth_oldest(tasks, MIN_TASKS)?;
        let on_majority = nth_oldest(nodes.into_values().collect(), majority)?;
        Some(many_tasks.max(on_majority))
    }
}

fn waits(view: &State, task: &Task) -> bool {
    let is_small_job =
        || view.job(task.job).and_then(|job| job.spec()).is_some_and(|spec| !spec.kind.defers_replicas());
    task.status.state == TaskState::Assigned && task.is_live() && is_small_job()
}

/// `rank` counts from 1.
fn nth_oldest(mut times: Vec<Mono>, rank: usize) -> Option<Mono> {
    (times.len() >= rank).then(|| *times.select_nth_unstable(rank - 1).1)
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;
    use quorate_model::{JobKind, JobVersion, Resources, Slot};
    use quorate_state::{Command, NewTasks, lab};

    use super::*;

    const NODES: [NodeId; 4] = [NodeId(0), NodeId(1), NodeId(2), NodeId(3)];

    fn add(unaccepted: &mut Unaccepted, node: NodeId, count: usize, since: Mono) {
        let first = unaccepted.0.len();
        unaccepted.0.extend((first..first + count).map(|id| (TaskId(id as u64), (node, since))));
    }

    #[test]
    fn only_many_late_tasks_on_most_nodes_are_a_backlog() {
        let early = Clock::system().monotonic();
        let late = early.saturating_add(Duration::from_secs(60));
        let mut unaccepted = Unaccepted::default();
        add(&mut unaccepted, NODES[0], 10 * MIN_TASKS, early);
        assert_eq!(unaccepted.waiting_since(&NODES[..1]), None, "the only node hangs");
        add(&mut unaccepted, NODES[1], MIN_TASKS, early);
        assert_eq!(unaccepted.waiting_since(&NODES), None, "half of the nodes hang");
        add(&mut unaccepted, NODES[2], 1, late);
        assert_eq!(unaccepted.waiting_since(&NODES), Some(late), "the others keep up");
        add(&mut unaccepted, NODES[3], 1, early);
        assert_eq!(unaccepted.waiting_since(&NODES), Some(early));
        assert_eq!(unaccepted.waiting_since(&NODES[2..]), None, "few tasks are on connected nodes");
    }

    #[test]
    fn a_task_that_pulls_its_image_no_longer_waits() {
        let mut lab = lab::Lab::new();
        let node = lab.node(1, Resources { cpu_millis: 8_000, memory_bytes: 8 << 30 }).unwrap();
        let job = lab.job(lab::spec("web", JobKind::Service { replicas: 1 }).unwrap()).unwrap();
        let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: lab.now }];
        lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
        let task = lab.state.tasks().next().unwrap().id;
        let events = lab.apply(Command::AssignTasks { placements: vec![(task, node)] }).events;
        let mut unaccepted = Unaccepted::default();
        unaccepted.record(&lab.state, &events, Clock::system().monotonic());
        unaccepted.prune(&lab.state);
        assert_eq!(unaccepted.0.len(), 1);
        lab.report(task, TaskState::Preparing).unwrap();
        unaccepted.prune(&lab.state);
        assert_eq!(unaccepted.0.len(), 0);
    }
}
