//! Keeps room for the tasks that will start on a standby copy.
//!
//! Their fence delays them, so the stateless tasks of the same lost node come first. Those can usually run elsewhere.

use std::collections::BTreeMap;

use quorate_model::{
    JobId, JobSpec, Node, NodeId, NodeStatus, Slot, Task, TaskId, TaskState, protection::promotion_limit,
};
use quorate_state::{
    State,
    volume::{self, groups, policies, standby},
};

use crate::{
    group::{Group, Need},
    ledger::{Hold, Ledger},
    place::place,
};

/// The room for one slot.
struct Reservation<'a> {
    node: NodeId,
    spec: &'a JobSpec,
    hold: Option<Hold>,
}

/// Room that is set aside on a node.
pub(crate) struct Held<'a> {
    pub(crate) job: JobId,
    pub(crate) slot: Slot,
    pub(crate) node: NodeId,
    pub(crate) spec: &'a JobSpec,
}

/// What a pass on `view` would set aside.
pub(crate) fn held(view: &State) -> Vec<Held<'_>> {
    let mut all = Promotions::of(view);
    if !all.is_empty() {
        all.hold(&mut Ledger::new(view));
    }
    let held = all.0.into_iter().filter(|(_, one)| one.hold.is_some());
    held.map(|((job, slot), Reservation { node, spec, .. })| Held { job, slot, node, spec }).collect()
}

/// The room that is set aside in a ledger.
#[derive(Default)]
pub(crate) struct Promotions<'a>(BTreeMap<(JobId, Slot), Reservation<'a>>);

impl<'a> Promotions<'a> {
    pub(crate) fn reserve(ledger: &mut Ledger<'a>) -> Self {
        let mut all = Self::of(ledger.view);
        all.hold(ledger);
        all
    }

    fn of(view: &'a State) -> Self {
        let mut all = Self::default();
        // The stateless tasks of a node that is shutting down leave before it is marked down.
        let is_lost = |node: &Node| node.status == NodeStatus::Down || standby::shutdown::is_announced(node);
        for lost in view.nodes().filter(|node| is_lost(node)) {
            for task in view.tasks_on(lost.id).filter(|task| awaits_successor(view, task)) {
                let Some((node, spec)) = destination(view, task, lost).zip(view.placement_spec(task)) else {
                    continue;
                };
                all.0.insert((task.job, task.slot), Reservation { node, spec, hold: None });
            }
        }
        all
    }

    fn hold(&mut self, ledger: &mut Ledger<'_>) {
        for Reservation { node, spec, hold } in self.0.values_mut() {
            // A part of the room would help nobody.
            if ledger.position(*node).is_some_and(|at| spec.reserve().fits(ledger.free[at as usize])) {
                *hold = ledger.hold(*node, spec);
            }
        }
    }

    fn release(&mut self, ledger: &mut Ledger<'_>) {
        self.0.values_mut().filter_map(|one| one.hold.take()).for_each(|hold| ledger.release(hold));
    }

    pub(crate) fn renew(&mut self, ledger: &mut Ledger<'_>) {
        self.release(ledger);
        self.hold(ledger);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a job would otherwise not run at all, and has made the promise too or has a higher priority.
    fn yields_to(&self, ledger: &Ledger<'_>, group: &Group<'_>) -> bool {
        let view = ledger.view;
        let is_in_service = |task: &Task| task.is_live() && task.node.is_some() && !view.is_lost(task);
        let has_task = ledger.placements_of(group.job).next().is_some()
            || view.tasks_of(group.job).any(|task| is_in_service(task));
        !has_task
            && (group.spec.survives_node_loss()
                || self.0.values().all(|one| one.spec.priority < group.priority))
    }

    /// Like [`place`]. The room of other slots is a last resort, for one task.
    pub(crate) fn place(
        &mut self,
        ledger: &mut Ledger<'_>,
        group: &Group<'_>,
        need: &Need,
        placed: &mut Vec<(TaskId, NodeId)>,
    ) -> usize {
        if self.is_empty() {
            return place(ledger, group, need, placed);
        }
        let view = ledger.view;
        let mut is_promoted = false;
        for task in group.tasks.iter().filter_map(|id| view.task(*id)) {
            let slot = (task.job, task.slot);
            if self.0.get(&slot).is_some_and(|own| view.pinned_node(task) == Some(own.node)) {
                is_promoted = true;
                self.0
                    .remove(&slot)
                    .and_then(|own| own.hold)
                    .into_iter()
                    .for_each(|hold| ledger.release(hold));
            }
        }
        let done = place(ledger, group, need, placed);
        if done > 0 || !(is_promoted || self.yields_to(ledger, group)) {
            return done;
        }
        self.release(ledger);
        let first = Group { tasks: group.tasks[..1].to_vec(), ..*group };
        let done = place(ledger, &first, need, placed);
        self.hold(ledger);
        done
    }
}

/// Whether a task on a lost node is the last that its slot has placed, and the slot is to run again.
fn awaits_successor(view: &State, task: &Task) -> bool {
    if !task.control().is_fenced() || task.desired == TaskState::Remove {
        return false;
    }
    let slot = || view.tasks_of_slot(task.job, task.slot);
    let is_last = slot().all(|other| other.id <= task.id || other.node.is_none());
    let was_cut_short = task.holds_resources() || task.status.state == TaskState::Orphaned;
    let is_wanted = view.job(task.job).is_some_and(|job| job.status.wants_tasks());
    is_last && is_wanted && (was_cut_short || slot().any(|other| other.is_live()))
}

/// The node whose copy has taken over the task's data, or is recent enough to.
fn destination(view: &State, task: &Task, lost: &Node) -> Option<NodeId> {
    let data = standby::data_of(view, task)?;
    let home = volume::node(view, data.home()?)?;
    if home.id != lost.id {
        return Some(home.id);
    }
    let namespace = &data.spec().namespace;
    let name = &data.spec().name;
    // Reading the whole namespace for each lost task would slow down the repair.
    let own = groups::of_jobs(view, namespace, &view.with_stack_jobs(view.job(task.job)?));
    let group = own.iter().find(|group| group.names().any(|member| member == name))?;
    let set = standby::promotable(view, group, name).ok().filter(|set| !set.is_behind(group))?;
    let age = set.age(lost.status_since)?;
    let limit = promotion_limit(&policies::standby(view, namespace, group))?;
    volume::node(view, set.node()).filter(|_| age <= limit).map(|node| node.id)
}
