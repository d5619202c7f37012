//! Reconciles node status with lease expiry, advances drains and collects long-dead nodes.

use std::collections::BTreeSet;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{JobStatus, Node, NodeId, NodeStatus, Task, TaskId};
use quorate_state::{
    Command, State,
    fencing::stranded,
    pb::{self, rollout_operation::Kind, volume_operation::Action},
};

use crate::{Outcome, Reconciler, Tick, bounds::MAX_TASKS, stretched_lease};

/// How often a drain that waits for DNS is checked. Changes of records cause no event.
const DNS_RECHECK: std::time::Duration = std::time::Duration::from_millis(500);

/// Marks nodes down and orphans the tasks of lost nodes. A node becomes ready again when its agent registers.
pub(crate) struct Nodes;

impl Reconciler for Nodes {
    fn name(&self) -> &'static str {
        "nodes"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        let now = tick.moment(view);
        let mut orphans = BTreeSet::new();
        let mut any_down = false;
        let overdue: BTreeSet<NodeId> = tick.overdue.iter().copied().collect();
        for node in view.nodes() {
            // The other track judges the nodes. This one still looks after the abandoned tasks of its own jobs.
            if !tick.track.owns_nodes() {
                any_down |= node.status == NodeStatus::Down;
                continue;
            }
            match node.status {
                NodeStatus::Ready if overdue.contains(&node.id) => {
                    outcome.commands.push(mark_down(view, node))
                }
                NodeStatus::Ready => {}
                NodeStatus::Down if view.is_collectable(node, now) => {
                    outcome.commands.push(Kind::CollectNode(pb::NodeCollect { node: node.id.0 }).into());
                    continue;
                }
                NodeStatus::Down => {
                    any_down = true;
                    orphans.extend(orphaned(view, node, tick, &mut outcome));
                }
            }
            advance_drain(view, node, now, &mut outcome);
        }
        if tick.track.owns_nodes() {
            release_stranded(view, now, &mut outcome);
        }
        if any_down {
            orphans.extend(abandoned(view, tick, &mut outcome));
        }
        let orphans = Vec::from_iter(orphans);
        let lists = orphans.chunks(MAX_TASKS).map(|tasks| Command::OrphanTasks { tasks: tasks.to_vec() });
        outcome.commands.extend(lists);
        outcome
    }
}

fn mark_down(view: &State, node: &Node) -> Command {
    let reason = format!("its agent was not heard for {}", format_duration(stretched_lease(view)));
    Command::SetNodeStatus { node: node.id, status: NodeStatus::Down, reason }
}

/// Unblocks the slots of the stranded tasks that their nodes have stopped since returning.
fn release_stranded(view: &State, now: Timestamp, outcome: &mut Outcome) {
    for record in view.list::<pb::StrandedTask>("") {
        match stranded::stopped_at(view, record) {
            Some(at) if at > now => outcome.wake(at),
            Some(_) => outcome.commands.push(Action::ReleaseStranded(record.slot.clone()).into()),
            None => {}
        }
    }
}

fn advance_drain(view: &State, node: &Node, now: Timestamp, outcome: &mut Outcome) {
    let Some(drain) = node.drain.as_ref().filter(|drain| drain.completed_at.is_none()) else { return };
    if view.advanced_drain(node, now).is_some() {
        outcome.commands.push(Kind::DrainProgress(pb::NodeDrainProgress { node: node.id.0 }).into());
    }
    if view.dns_wait(node, now).is_some() {
        outcome.wake(now.saturating_add(DNS_RECHECK));
    }
    let deadlines = drain.deadline.into_iter().chain(view.address_handover_deadline(node));
    for deadline in deadlines.filter(|deadline| *deadline > now) {
        outcome.wake(deadline);
    }
}

/// Returns the tasks of a node that has been down too long, or else schedules a wakeup for that time.
fn orphaned(view: &State, node: &Node, tick: &Tick<'_>, outcome: &mut Outcome) -> Vec<TaskId> {
    let now = tick.moment(view);
    let due = view.after_running(node.status_since, view.settings().orphan_after);
    let mut found = Vec::new();
    if due > now {
        if view.active_task_count(node.id) > 0 {
            outcome.wake(due);
        }
        return found;
    }
    for task in view.tasks_on(node.id).filter(|task| task.holds_resources()) {
        // Orphaning a single instance lets its successor start, so it waits for the fence.
        match tick.fenced_at(view, task).filter(|at| *at > now) {
            Some(at) => outcome.wake(at),
            None => found.push(task.id),
        }
    }
    found
}

/// The stopped tasks of down nodes that something waits for: a purge, or the successor of a single instance.
fn abandoned(view: &State, tick: &Tick<'_>, outcome: &mut Outcome) -> Vec<TaskId> {
    let mut found = Vec::new();
    for job in tick.jobs(view) {
        let cannot_report_its_end =
            |task: &Task| task.holds_resources() && !task.is_live() && view.is_lost(task);
        for task in view.tasks_of(job.id).filter(|task| cannot_report_its_end(task)) {
            match tick.fenced_at(view, task) {
                Some(fenced_at) if fenced_at > tick.moment(view) => outcome.wake_job(job.id, fenced_at),
                Some(_) => found.push(task.id),
                None if job.status == JobStatus::Purging => found.push(task.id),
                None => {}
            }
        }
    }
    found
}
