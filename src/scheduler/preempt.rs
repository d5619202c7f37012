//! Plans preemption for the tasks that a pass could not place.
//!
//! Earlier nominations are replayed on a [`Forecast`] first. A nominee whose room is still coming therefore gets no
//! further victims, and no other task counts on that room.

mod room;
mod victims;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_base::time::Timestamp;
use quorate_model::{JobId, Task, TaskId, preemption::outranks};
use quorate_state::{Neighbors, State, pb::Nomination, preemption::Forecast};

use self::room::{Cost, Room, Survey};
use crate::{
    Scheduled,
    group::{self, Group, Need},
    ledger::Ledger,
    promotions,
};

/// A pass makes no further nomination once its plan names this many tasks.
const MAX_PLAN_TASKS: usize = 1_000;

/// The preemptions of one pass.
#[derive(Debug, Default)]
pub struct Preemptions {
    /// To be applied after the pass's placements.
    pub nominations: Vec<Nomination>,
    /// The jobs that need another pass, because the plan was full.
    pub deferred: BTreeSet<JobId>,
}

/// Finds victims for the tasks that `scheduled` left unplaced, and corrects nominations that no longer work.
///
/// A search reads the tasks of every candidate node, so only tasks of the `changed` jobs start one; `None` means all
/// jobs. See [`crate::schedule_around`] for `vacated`.
#[must_use]
pub fn preempt(
    view: &State,
    scheduled: &Scheduled,
    now: Timestamp,
    vacated: &[TaskId],
    changed: Option<&BTreeSet<JobId>>,
) -> Preemptions {
    let mut plan = Preemptions::default();
    if scheduled.unplaced.is_empty() || !view.preemption_enabled() {
        return plan;
    }
    let mut groups = group::collect(view, &contenders(view, scheduled, changed), now);
    groups.retain(|group| view.job(group.job).is_some_and(|job| job.status.wants_tasks()));
    if groups.is_empty() {
        return plan;
    }
    groups.sort_by_key(|group| Reverse(group.priority));
    let forecast = Forecast::new(view, &scheduled.placed);
    let after_placements = forecast.state().clone();
    let survey = Survey::new(view, vacated, promotions::held(&after_placements));
    let mut planner = Planner { view, ledger: Ledger::new(view), forecast, survey };
    for group in &groups {
        planner.replay(group);
    }
    // Tasks of the same priority and needs find the same costs, so they share a queue.
    let mut queues = BTreeMap::new();
    let mut size = 0;
    for group in &groups {
        let need = Need::of(view, &planner.ledger, group);
        let queue = queues.entry((group.priority, need.clone())).or_default();
        for task in group.tasks.iter().filter_map(|id| view.task(*id)) {
            let still_needs_room =
                planner.forecast.state().task(task.id).is_some_and(|task| task.is_unplaced());
            if !still_needs_room {
                continue;
            }
            if size >= MAX_PLAN_TASKS {
                plan.deferred.insert(group.job);
                break;
            }
            let nomination = planner.nominate(group, task, &need, queue);
            let changes_something = nomination.node != nomination.previous || !nomination.victims.is_empty();
            if changes_something {
                size += 1 + nomination.victims.len();
                plan.nominations.push(nomination);
            }
        }
    }
    plan
}

/// All nominees, and the unplaced tasks of changed jobs that outrank some other job.
fn contenders(view: &State, scheduled: &Scheduled, changed: Option<&BTreeSet<JobId>>) -> Vec<TaskId> {
    let lowest_priority = std::cell::LazyCell::new(|| {
        let active = view.jobs().filter(|job| job.status.wants_tasks());
        active.filter_map(|job| Some(job.spec()?.priority)).min().unwrap_or(u8::MAX)
    });
    let unplaced = scheduled.unplaced.iter().flat_map(|(_, tasks)| tasks).filter_map(|id| view.task(*id));
    let new = unplaced.filter(|task| {
        changed.is_none_or(|jobs| jobs.contains(&task.job))
            && outranks(view.priority_of(task), *lowest_priority)
            && view.may_take_victims(task)
    });
    new.chain(view.nominees()).map(|task| task.id).collect()
}

/// Positions of nodes, cheapest first. A node enters at no cost, and its real cost is computed each time that it comes up.
type Queue = BTreeSet<(Cost, u32)>;

struct Planner<'a> {
    view: &'a State,
    ledger: Ledger<'a>,
    forecast: Forecast,
    survey: Survey<'a>,
}

impl Planner<'_> {
    /// Admits the nominees of a group that need no further victim.
    fn replay(&mut self, group: &Group<'_>) {
        let Some(at) = group.affinity.nominated.and_then(|node| self.ledger.position(node)) else { return };
        let view = self.view;
        let need = Need::of(self.view, &self.ledger, group);
        for task in group.tasks.iter().filter_map(|id| view.task(*id)) {
            if let Some(room) = self.room(task, &need, at).filter(|room| room.victims.is_empty()) {
                self.admit(task, at, &room);
            }
        }
    }

    /// The cheapest nomination, or one without a node if no victims help.
    fn nominate(
        &mut self,
        group: &Group<'_>,
        task: &Task,
        need: &Need,
        queue: &mut Option<Queue>,
    ) -> Nomination {
        let queue = queue.get_or_insert_with(|| {
            self.ledger.candidates(&need.class).iter().map(|at| (Cost::default(), *at)).collect()
        });
        // A claim makes its node cheaper for this task than for the others that share the queue.
        if let Some(claimed) = task.tracking.claim().and_then(|node| self.ledger.position(node)) {
            queue.insert((Cost::default(), claimed));
        }
        let previous = task.tracking.nominated().map(|node| node.0);
        let mut neighbors = Neighbors::default();
        while let Some((queued_cost, at)) = queue.pop_first() {
            let node = self.ledger.nodes[at as usize];
            let could_not_prepare = group.affinity.steering.avoided.contains(&Some(node.id));
            if could_not_prepare
                || neighbors.violation(self.forecast.state(), task, group.spec, node).is_some()
            {
                continue;
            }
            let Some(room) = self.room(task, need, at) else { continue };
            if room.cost > queued_cost {
                // Another node may be cheaper after all.
                queue.insert((room.cost, at));
            } else if self.admit(task, at, &room) {
                // The victims may leave enough for the next task.
                queue.insert((Cost::default(), at));
                let victims = room.victims.iter().map(|id| id.0).collect();
                return Nomination { task: task.id.0, node: Some(node.id.0), previous, victims };
            }
        }
        Nomination { task: task.id.0, previous, ..Nomination::default() }
    }

    fn room(&mut self, task: &Task, need: &Need, at: u32) -> Option<Room> {
        // No victim helps on a node that the task's volumes or constraints exclude.
        let is_excluded =
            need.has_obstacle(at) || self.ledger.candidates(&need.class).binary_search(&at).is_err();
        if is_excluded {
            return None;
        }
        self.survey.room(self.forecast.state(), task, need, self.ledger.nodes[at as usize])
    }

    fn admit(&mut self, task: &Task, at: u32, room: &Room) -> bool {
        let gone = room.leaving.iter().chain(&room.victims).copied();
        let fits = self.forecast.admit(task.id, self.ledger.nodes[at as usize].id, gone);
        if fits {
            self.survey.admitted.insert(task.id);
        }
        fits
    }
}
