//! Queries on slots that the state machine, the reconcilers and the API share.

use std::{sync::Arc, time::Duration};

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{
    Job, JobKind, JobVersion, Node, NodeId, NodeStatus, Slot, SlotRole, Task, TaskState,
    fencing::{fencing_delay, lapse_grace, prompt_delay},
};

use crate::{
    State,
    feature::{AgentFeatures as _, Feature},
};

/// The newest task of each role in a slot, live or not.
#[derive(Debug, Clone, Copy)]
pub struct SlotHeads<'a> {
    /// The replica itself.
    pub primary: &'a Task,
    /// Its canary or replacement.
    pub surge: Option<&'a Task>,
    /// The former primary task whose node went down, while it is still wanted.
    pub displaced: Option<&'a Task>,
}

impl<'a> SlotHeads<'a> {
    /// Finds them among a slot's tasks, given oldest first. `None` if there are none.
    #[must_use]
    pub fn of(tasks: &[&'a Task]) -> Option<Self> {
        let newest = |role| tasks.iter().rev().copied().find(|task| task.tracking.role == role);
        // The history of a stopped job may have lost its primary task.
        let primary = newest(SlotRole::Primary).or(tasks.last().copied())?;
        let surge = newest(SlotRole::Surge).filter(|task| task.id != primary.id);
        let displaced = newest(SlotRole::Displaced).filter(|task| task.is_live() && task.id != primary.id);
        Some(Self { primary, surge, displaced })
    }
}

impl State {
    /// The node that a task is assigned to.
    #[must_use]
    pub fn node_of(&self, task: &Task) -> Option<&Arc<Node>> {
        self.node(task.node?)
    }

    /// Whether a task should run, passes its checks and is on a ready node.
    #[must_use]
    pub fn is_ready(&self, task: &Task) -> bool {
        self.is_available(task, true)
    }

    /// Like [`Self::is_ready`], but health checks count only if `checks` is set.
    #[must_use]
    pub fn is_available(&self, task: &Task, checks: bool) -> bool {
        let reported = if checks { task.status.is_ready() } else { task.status.is_running() };
        reported && task.is_live() && !self.is_lost(task)
    }

    /// The number of slots with a task that passes `test`, counted up to `limit`.
    pub(crate) fn count_slots(&self, job: &Job, limit: usize, test: impl Fn(&Task) -> bool) -> usize {
        let mut last = None;
        let passing = self.tasks_of(job.id).filter(|task| test(task));
        passing.filter(|task| last.replace(task.slot) != Some(task.slot)).take(limit).count()
    }

    /// The number of tasks that should be running now.
    #[must_use]
    pub fn desired_count(&self, job: &Job) -> u32 {
        let Some(spec) = job.spec().filter(|spec| job.status.wants_tasks() && !spec.is_template()) else {
            return 0;
        };
        let count = |nodes: usize| u32::try_from(nodes).unwrap_or(u32::MAX);
        let done = |node: &Node| {
            let newest = self.tasks_of_slot(job.id, Slot(node.id.0)).next_back();
            newest
                .is_some_and(|task| task.status.state == TaskState::Complete && job.is_current(task.version))
        };
        match spec.kind {
            JobKind::Service { replicas } => replicas,
            JobKind::Batch { completions, parallelism } => {
                completions.saturating_sub(job.succeeded).min(parallelism)
            }
            JobKind::Global => count(self.nodes().filter(|node| self.hosts(job, node)).count()),
            JobKind::GlobalBatch => {
                count(self.nodes().filter(|node| self.hosts(job, node) && !done(node)).count())
            }
        }
    }

    /// Whether a global job should have a task on a node. A cordon, pressure or an unavailable runtime keeps the job
    /// from spreading to a node, but does not remove it.
    #[must_use]
    pub fn hosts(&self, job: &Job, node: &Node) -> bool {
        self.could_host(job, node)
            && (self.is_granted(job, Slot(node.id.0)) || self.has_finished_on(job, node))
    }

    /// Like [`Self::hosts`], ignoring the namespace's quota.
    pub(crate) fn could_host(&self, job: &Job, node: &Node) -> bool {
        let Some(spec) = job.spec() else { return false };
        let runtimes = spec.containers.values().all(|c| node.facts.runtimes.contains_key(&c.runtime));
        let present = || {
            let mut tasks = self.tasks_of_slot(job.id, Slot(node.id.0));
            tasks.any(|t| {
                t.desired < TaskState::Remove && (!spec.kind.is_batch() || job.is_current(t.version))
            })
        };
        let suits_newest = spec.placement.violated_by(node).is_none();
        let stable =
            self.halted_deployment(job).and_then(|halted| job.specs.get(&JobVersion(halted.from_version)));
        // While a deployment is halted, its constraints neither add nor remove a task.
        let suits = match stable.map(|stable| stable.placement.violated_by(node).is_none()) {
            Some(suits_stable) if suits_stable != suits_newest => present(),
            _ => suits_newest,
        };
        node.status == NodeStatus::Ready
            && !node.evicts_global_tasks()
            && suits
            && ((node.takes_tasks() && runtimes) || present())
    }

    /// The only node that may run a task: that of its slot in a global job, or the one with its volume.
    #[must_use]
    pub fn pinned_node(&self, task: &Task) -> Option<NodeId> {
        let spec = self.job(task.job)?.spec()?;
        if spec.kind.is_global() {
            return Some(NodeId(task.slot.0));
        }
        self.volume_node(task)
            .filter(|_| !spec.allows_fresh_volume())
            .or_else(|| crate::volume::home(self, task))
    }

    /// The node with the data that a task mounts, unless it was removed.
    #[must_use]
    pub fn volume_node(&self, task: &Task) -> Option<NodeId> {
        let node = self.node(task.tracking.volume_node()?)?;
        crate::volume::locations::history::decides(self, self.spec_of(task)?).then_some(node.id)
    }

    /// Whether a placed task's successor could only run on the same node.
    #[must_use]
    pub fn is_bound_to_node(&self, task: &Task) -> bool {
        let Some(newest) = self.job(task.job).and_then(|job| job.spec()) else { return false };
        let has_local_volume = self.spec_of(task).is_some_and(|own| own.has_local_volume());
        (has_local_volume && !newest.allows_fresh_volume()) || self.pinned_node(task).is_some()
    }

    /// Whether an unplaced task must wait for an earlier one of its slot.
    #[must_use]
    pub fn awaits_predecessor(&self, task: &Task) -> bool {
        self.awaited_predecessor(task).is_some() || crate::fencing::stranded::blocking(self, task).is_some()
    }

    /// The task that must stop, or take its slot back, before an unplaced one may be placed.
    fn awaited_predecessor(&self, task: &Task) -> Option<&Arc<Task>> {
        if !self.has(Feature::Deployments) || task.tracking.role == SlotRole::Surge {
            return None;
        }
        let has_returned = |other: &Task| {
            other.tracking.role == SlotRole::Displaced && other.is_live() && !self.is_lost(other)
        };
        self.tasks_of_slot(task.job, task.slot)
            .find(|other| self.is_stopping([other.as_ref()]) || has_returned(other))
    }

    /// When a task's node went down, if it is down.
    #[must_use]
    pub fn lost_since(&self, task: &Task) -> Option<Timestamp> {
        self.node_of(task).filter(|node| node.status == NodeStatus::Down).map(|node| node.status_since)
    }

    /// Since when a wanted task has not run, if it is on or bound to a node that has lost the task's runtime.
    #[must_use]
    pub fn disabled_since(&self, task: &Task) -> Option<Timestamp> {
        if !task.is_live() || task.is_up() || task.status.is_suspended() {
            return None;
        }
        let node = self.node(task.node.or_else(|| self.pinned_node(task))?)?;
        let mut containers = self.spec_of(task)?.containers.values();
        let is_disabled = containers.any(|container| node.has_lost_runtime(container.runtime));
        let lost_at = node.runtime_lost_at.unwrap_or(node.status_since);
        is_disabled.then(|| task.tracking.running_changed.max(task.created_at).max(lost_at))
    }

    /// Whether a task that is pinned to a node may use it despite disk pressure, because its data is there.
    #[must_use]
    pub fn returns_to_data(&self, task: &Task) -> bool {
        self.has(Feature::MachineFaults) && self.spec_of(task).is_some_and(|spec| !spec.kind.is_global())
    }

    /// For a single-instance task, how long after its node went down the agent has certainly stopped it.
    #[must_use]
    pub fn fencing_delay(&self, task: &Task) -> Option<Duration> {
        let spec = self.spec_of(task).filter(|_| self.is_fenced(task))?;
        if task.control().has_brief_fence() {
            return Some(quorate_model::fencing::BRIEF_DELAY);
        }
        let node_lease = self.settings().node_lease;
        let is_for_survival = crate::promise::fences::is_confirmed(task);
        let is_agent_prompt = self.has(Feature::PromptFences)
            && self.node_of(task).is_some_and(|node| node.facts.has(Feature::PromptFences));
        // A job that asks for a single instance may share its storage with the successor, so it keeps the whole margin.
        if is_for_survival && is_agent_prompt && !spec.single_instance() {
            return Some(prompt_delay(node_lease));
        }
        let periods = spec.containers.values().map(|container| container.stop.grace);
        Some(fencing_delay(node_lease, lapse_grace(periods, is_for_survival)))
    }

    /// Why a task is not placed or not replaced, where the scheduler's explanation does not say.
    #[must_use]
    pub fn waiting_reason(&self, task: &Task) -> Option<String> {
        if task.is_unplaced() {
            if let Some(reason) = crate::fencing::stranded::waiting_reason(self, task) {
                return Some(reason);
            }
            if let Some(node) = task.tracking.nominated().and_then(|id| self.node(id)) {
                return Some(format!("preempting: waiting for tasks on {} to stop", node.name));
            }
            if !self.may_take_victims(task) && task.explanation.is_some() && self.preemption_enabled() {
                return Some("it does not preempt again, because it failed after the last time".to_owned());
            }
            let other = self.awaited_predecessor(task).filter(|other| !other.is_live())?;
            let why = if self.is_lost(other) {
                ": its node is down, and the job allows a single instance"
            } else {
                ""
            };
            return Some(format!("waiting for {} to stop{why}", other.id));
        }
        let spec = self.job(task.job)?.spec().filter(|_| task.is_live() && self.is_lost(task))?;
        if spec.runs_at_most_once() {
            return Some("waiting for its node to return, because the job allows no second run".to_owned());
        }
        if task.tracking.role == SlotRole::Displaced {
            return Some("its node is down; it stays wanted until its replacement is ready".to_owned());
        }
        let successors = crate::fencing::successors(self, task);
        if successors.as_ref().is_some_and(|nodes| !nodes.is_empty()) {
            return Some("waiting for its node to return, or for its standby copy to be promoted".to_owned());
        }
        if let Some(delay) = self.fencing_delay(task).filter(|_| successors.is_none()) {
            let wait = format_duration(delay.max(spec.replace_after()));
            return Some(format!(
                "its node is down, and the job allows a single instance: replaced after {wait}"
            ));
        }
        if self.has(Feature::Deployments) && self.is_bound_to_node(task) {
            let bound = if spec.kind.is_global() { "it belongs there" } else { "its volume is there" };
            return Some(format!("waiting for its node to return, because {bound}"));
        }
        let wait = Some(spec.replace_after()).filter(|wait| !wait.is_zero())?;
        Some(format!("its node is down, and has {} to return", format_duration(wait)))
    }
}
