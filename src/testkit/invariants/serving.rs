//! Quorate stops a serving task only on an explicit order, for a successor that can run, or to keep a promised single
//! instance.
//!
//! A task serves if its container runs and passes its checks, whether or not its node can be reached, and the managers
//! know that. A stop is judged on the state that it was planned on as well, because nobody can know what happens
//! while a plan is in flight.

use quorate_model::{Job, JobKind, JobSpec, Node, SlotRole, Task, TaskId, TaskState, preemption::outranks};
use quorate_state::{
    Command, State,
    pb::{SlotAction, operation::Area, rollout_operation::Kind},
};

use super::{Invariant, Step, Verdict, ensure, room};
use crate::world::{Container, Reach};

pub(super) const INVARIANT: Invariant = Invariant {
    step: Some(check),
    ..Invariant::new(
        "serving tasks are kept",
        "a serving task stops only on an order, for a successor that can run, or to stay a single instance",
    )
};

/// A container that has served for this long has outlived every crashing one, in milliseconds.
const PROVEN_MS: u64 = 6_000;

fn check(step: &Step<'_>) -> Verdict {
    // An agent that reports an end or a new identity states a fact, and a user gives an order.
    let reported =
        matches!(step.envelope.command, Command::ReportStatuses { .. } | Command::RegisterNode { .. });
    if reported || step.envelope.request.is_some() {
        return Ok(());
    }
    for new in step.changed_tasks().filter(|task| !task.is_live()) {
        let Some(task) = step.before.task(new.id).filter(|old| old.is_live()) else { continue };
        let known = step.planned_on.task(task.id).is_some_and(|task| task.status.is_ready());
        if !known || step.container(task).and_then(Container::serving_since).is_none() {
            continue;
        }
        let justify = |state| Stop::of(step, state, task, new).map_or(Ok(()), |stop| stop.justify());
        justify(step.planned_on).or_else(|_| justify(step.before)).map_err(|why| {
            let job = step.before.job(task.job).map(|job| job.key()).unwrap_or_default();
            format!("{} of {job} serves and was stopped {why}", task.id)
        })?;
    }
    Ok(())
}

/// The stop of one serving task, as it looks in one state.
struct Stop<'a> {
    step: &'a Step<'a>,
    state: &'a State,
    job: &'a Job,
    /// The job's newest spec.
    spec: &'a JobSpec,
    node: &'a Node,
    task: &'a Task,
    /// The task after the stop.
    stopped: &'a Task,
}

impl<'a> Stop<'a> {
    /// `None` if a user has stopped the job or removed the node.
    fn of(step: &'a Step<'a>, state: &'a State, task: &'a Task, stopped: &'a Task) -> Option<Self> {
        let job = state.job(task.job).filter(|job| job.status.wants_tasks())?;
        Some(Self { step, state, job, spec: job.spec()?, node: state.node_of(task)?, task, stopped })
    }

    fn justify(&self) -> Verdict {
        if self.stopped.tracking.preempted_by().is_some() {
            return self.justify_preemption();
        }
        let evicted = if self.spec.kind.is_global() {
            self.node.evicts_global_tasks()
        } else {
            self.node.drain_expired()
        };
        // `orphans` checks that this happens only after the time that the operator has set.
        let timed_out = self.stopped.status.state == TaskState::Orphaned;
        let fenced = self.state.is_lost(self.task) && self.is_single_instance();
        // Draining a node that is down is the order to stop waiting for it.
        let written_off = self.state.is_lost(self.task) && self.node.drain.is_some();
        if self.spec.kind.is_batch()
            || evicted
            || written_off
            || timed_out
            || fenced
            || self.slot_still_serves()
            || self.step.moves_with_data(self.task)
            || self.step.hands_over_data()
        {
            return Ok(());
        }
        match (self.stopped.desired, self.spec.kind) {
            (TaskState::Remove, JobKind::Service { replicas }) => self.justify_scaling(replicas),
            (TaskState::Remove, _) => self.justify_leaving_node(),
            _ => self.justify_replacement(),
        }
    }

    fn is_single_instance(&self) -> bool {
        self.spec.single_instance() || self.state.spec_of(self.task).is_some_and(|own| own.single_instance())
    }

    /// The wanted tasks of the slot after the stop.
    fn successors(&self) -> impl Iterator<Item = &'a Task> {
        let tasks = self.step.after.tasks_of_slot(self.task.job, self.task.slot);
        tasks.filter(|task| task.is_live()).map(AsRef::as_ref)
    }

    fn slot_still_serves(&self) -> bool {
        self.successors().any(|other| {
            let known_ready = self.state.task(other.id).is_some_and(|other| self.state.is_ready(other));
            // Nobody can tell which of two lost tasks serves.
            let is_as_good = self.state.is_lost(self.task) && other.status.is_ready();
            known_ready
                || is_as_good
                || self.step.container(other).and_then(Container::serving_since).is_some()
        })
    }

    fn justify_preemption(&self) -> Verdict {
        let by = self.stopped.tracking.preempted_by().and_then(|by| self.step.before.task(by.task));
        let Some(by) = by else { return Err("for a task that does not exist".to_owned()) };
        let earlier = self.step.journal.preemptors.get(&(by.job, by.slot));
        let same_release =
            |earlier: &JobSpec| self.step.before.spec_of(by).is_some_and(|s| s.runs_like(earlier));
        let repeated = earlier.is_some_and(|earlier| earlier.failed && same_release(&earlier.spec));
        // A batch that a user runs again starts without a history.
        let is_rerun =
            by.attempt == 0 && self.step.before.spec_of(by).is_some_and(|spec| spec.kind.is_batch());
        ensure(!repeated || is_rerun, || {
            format!("for {}, whose slot has preempted before and has never started", by.id)
        })
    }

    fn justify_scaling(&self, replicas: u32) -> Verdict {
        let is_primary = |task: &&std::sync::Arc<Task>| task.tracking.role == SlotRole::Primary;
        let open = self.state.tasks_of(self.job.id).filter(|task| task.desired < TaskState::Remove);
        let slots: std::collections::BTreeSet<_> = open.map(|task| task.slot).collect();
        ensure(slots.len() > replicas as usize, || "although nobody scaled the job down".to_owned())?;
        let long_ago = self.step.now_ms.saturating_sub(PROVEN_MS);
        let served_long = |task: &Task| {
            self.step.container(task).and_then(Container::serving_since).is_some_and(|at| at <= long_ago)
        };
        let known_long =
            self.step.journal.ready_since(self.state, self.task).is_some_and(|at| at <= long_ago);
        if !served_long(self.task) || !known_long {
            return Ok(());
        }
        let is_crashing = |task: &Task| {
            let known = self.state.task(task.id).is_some_and(|t| t.attempt > 0 || t.status.restarts > 0);
            let has_surge =
                self.step.after.tasks_of_slot(task.job, task.slot).filter(|t| t.is_live()).count() > 1;
            let looks_stable =
                self.step.journal.ready_since(self.state, task).is_some_and(|at| at <= long_ago);
            // A stale choice is refused, and the next pass chooses again.
            let is_as_planned = self.step.planned_on.task(task.id).is_some_and(|t| t.changed == task.changed);
            // Two replicas in the crash loop of one version rank alike.
            let is_no_worse = task.version == self.task.version && self.task.tracking.is_crash_looping();
            known
                && !is_no_worse
                && is_as_planned
                && !has_surge
                && !looks_stable
                && self.step.container(task).is_some_and(|c| c.crashes)
        };
        let mut kept = self.step.after.tasks_of(self.job.id).filter(is_primary);
        let crashing = kept.find(|task| task.is_live() && is_crashing(task));
        crashing.map_or(Ok(()), |kept| Err(format!("by a scale-down that keeps the crashing {}", kept.id)))
    }

    /// A global job leaves a node that was relabelled, or that an update excludes. An update does so at its own pace.
    fn justify_leaving_node(&self) -> Verdict {
        let excluded = self.spec.placement.violated_by(self.node).is_some();
        ensure(excluded, || "although its node still matches the job".to_owned())?;
        let relabelled = self.step.journal.relabelled.get(&self.node.id);
        if relabelled.is_some_and(|at| *at > self.task.created) {
            return Ok(());
        }
        if self.began_to_serve_after_first_order() {
            return Ok(());
        }
        let matches_a_node = self.state.nodes().any(|node| self.spec.placement.violated_by(node).is_none());
        ensure(matches_a_node, || "by an update that matches no node".to_owned())?;
        let order = self.step.journal.orders.at(self.state, self.job.id);
        ensure(order.is_none_or(|order| order.reach == Reach::Everywhere), || {
            "by an update that is halted or not promoted".to_owned()
        })?;
        let nodes = u32::try_from(self.state.nodes().count()).unwrap_or(u32::MAX);
        let budget = self.state.update_policy(self.job, self.spec).budget(nodes) as usize;
        let count = self.stopped_together().count();
        ensure(count <= budget, || format!("as one of {count}, beyond the update's parallelism"))
    }

    /// An update of a job that has not served yet takes the place of its first version, and has nothing to protect.
    fn began_to_serve_after_first_order(&self) -> bool {
        let first = self.state.deployment(self.job).filter(|deployment| deployment.initial);
        first.is_some_and(|first| self.task.tracking.running_changed.as_millis() >= first.started_ms)
    }

    /// The ready tasks of the job that the same entry stops, except those that a drain's deadline evicts.
    fn stopped_together(&self) -> impl Iterator<Item = &'a Task> {
        let state = self.state;
        let after = self.step.after;
        let is_stopped = move |task: &Task| {
            let replaced = after.task(task.id).is_some_and(|task| !task.is_live());
            let evicted = state.node_of(task).is_some_and(|node| node.drain.is_some());
            replaced && !evicted && state.is_ready(task) && task.tracking.role == SlotRole::Primary
        };
        state.tasks_of(self.job.id).map(AsRef::as_ref).filter(move |task| is_stopped(task))
    }

    /// The tasks that the same plan was to replace, but that changed while it was in flight. The next plan replaces them.
    fn spared_in_flight(&self) -> Vec<TaskId> {
        let Command::Operation(operation) = &self.step.envelope.command else { return Vec::new() };
        let Area::Rollout(rollout) = operation.area() else { return Vec::new() };
        let Some(Kind::Step(plan)) = &rollout.kind else { return Vec::new() };
        let has_changed_since = |id: &TaskId| {
            let versions = self.state.task(*id).zip(self.step.before.task(*id));
            versions.is_some_and(|(seen, now)| seen.changed != now.changed && now.is_live())
        };
        let replacements = plan.changes.iter().filter(|change| change.action() == SlotAction::Replace);
        replacements.map(|change| TaskId(change.task)).filter(has_changed_since).collect()
    }

    /// A stop-first update, or the move of a single instance.
    fn justify_replacement(&self) -> Verdict {
        ensure(!self.state.is_lost(self.task), || {
            "because its node is silent, with no ready successor".to_owned()
        })?;
        let successor = self.successors().find(|task| task.tracking.role == SlotRole::Primary);
        let Some(successor) = successor else { return Err("without a successor".to_owned()) };
        let updates = !self.job.is_current(self.task.version) && successor.version > self.task.version;
        ensure(updates || self.is_single_instance(), || format!("for {}, which is no newer", successor.id))?;
        let Some(spec) = self.step.after.placement_spec(successor) else { return Ok(()) };
        let priority = self.spec.priority;
        let spared = self.spared_in_flight();
        let stays = |task: &Task| {
            let yields = self.state.preemption_enabled() && outranks(priority, self.state.priority_of(task));
            let was_to_stop = spared.contains(&task.id);
            !yields
                && !was_to_stop
                && task.is_live()
                && self.step.after.task(task.id).is_some_and(|task| task.is_live())
        };
        let places = |node: &Node| room::places(self.state, (self.job.id, spec), node, stays);
        let pinned =
            spec.stays_on_node() && self.state.spec_of(self.task).is_some_and(|own| own.stays_on_node());
        let fits = if pinned {
            places(self.node) > 0
        } else {
            let is_replaced = |task: &&Task| {
                let mut slot = self.step.after.tasks_of_slot(task.job, task.slot);
                slot.any(|new| new.version == successor.version && self.step.before.task(new.id).is_none())
            };
            let needed = self.stopped_together().filter(is_replaced).count().max(1);
            self.state.nodes().map(|node| places(node)).sum::<u64>() >= needed as u64
        };
        ensure(fits, || format!("for {}, which fits on no node", successor.id))
    }
}

#[cfg(test)]
mod tests;
