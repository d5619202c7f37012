//! Simulates the loss of nodes: they go down in a copy of the state, and the reconcilers replace their tasks.

use std::{collections::BTreeSet, sync::Arc};

use quorate_base::time::Timestamp;
use quorate_model::{JobId, NodeId, NodeStatus, Slot, SlotRole, Task};
use quorate_state::{Command, Rejection, State};

use crate::{MAX_TASKS, Tick, dry_run::Simulation, reconcile};

/// More rounds than the replacement of a whole cluster's tasks needs.
const MAX_ROUNDS: usize = 1024;

/// A slot that an outage affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Displaced {
    /// Its task before the outage.
    pub task: Arc<Task>,
    /// The node of the replacement, or why there is none.
    pub outcome: Result<NodeId, String>,
}

/// The result of [`plan_outage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// The slots that lose their task, to the outage or to a preemption that follows. Global jobs only shrink, and are left out.
    pub displaced: Vec<Displaced>,
    /// Whether the state converged within the round limit.
    pub settled: bool,
}

/// Finds where the tasks of `nodes` would run once every wait for those nodes has passed.
///
/// # Errors
/// If a node does not exist.
pub fn plan_outage(view: &State, nodes: &BTreeSet<NodeId>, now: Timestamp) -> Result<Outage, Rejection> {
    let mut simulation = Simulation::new(view, now);
    for &node in nodes {
        simulation.run(Command::SetNodeStatus { node, status: NodeStatus::Down, reason: String::new() })?;
        let lost: Vec<_> =
            view.tasks_on(node).filter(|task| task.holds_resources()).map(|task| task.id).collect();
        for tasks in lost.chunks(MAX_TASKS) {
            simulation.run(Command::OrphanTasks { tasks: tasks.to_vec() })?;
        }
    }
    let settled = (0..MAX_ROUNDS).any(|_| !round(view, &mut simulation, now));
    let after = &simulation.state;
    let hit = |task: &&Arc<Task>| {
        let preempted = || after.task(task.id).is_some_and(|task| task.tracking.preempted_by().is_some());
        task.is_live()
            && task.tracking.role == SlotRole::Primary
            && task.node.is_some_and(|node| nodes.contains(&node) || preempted())
            && view.spec_of(task).is_some_and(|spec| !spec.kind.is_global())
    };
    let tasks = after.tasks_changed_since(view).filter_map(|id| view.task(id)).filter(hit);
    let mut displaced: Vec<_> = tasks
        .map(|task| Displaced { task: task.clone(), outcome: outcome(after, task.job, task.slot) })
        .collect();
    displaced.sort_by_key(|one| (one.task.job, one.task.slot));
    Ok(Outage { displaced, settled })
}

/// Reconciles the affected jobs. Tasks stop at once but never start, so that no deployment advances.
fn round(before: &State, simulation: &mut Simulation, now: Timestamp) -> bool {
    let view = simulation.state.clone();
    let jobs = view.touched_since(before).map(|touched| touched.jobs);
    let tick = Tick { jobs: jobs.as_ref(), is_simulated: true, ..Tick::full(now) };
    let stopping = tick.jobs(&view).flat_map(|job| view.tasks_of(job.id)).filter(|task| !task.is_live());
    simulation.run_pass(reconcile(&view, &tick).commands) || simulation.step_agents(stopping)
}

fn outcome(after: &State, job: JobId, slot: Slot) -> Result<NodeId, String> {
    let live = after.tasks_of_slot(job, slot).filter(|task| task.is_live());
    let Some(task) = live.max_by_key(|task| task.node.is_some()) else {
        return Err("the job's policies do not run it again".to_owned());
    };
    task.node.ok_or_else(|| match after.pinned_node(task).and_then(|node| after.node(node)) {
        Some(home) if home.status == NodeStatus::Down => format!("its volume is on {}", home.name),
        _ => crate::explain::pending_reason(after, task),
    })
}
