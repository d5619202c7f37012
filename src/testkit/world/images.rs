//! Images in the machines' engines, a registry that can be off, and the leader's duty that has nodes fetch images.

use std::collections::BTreeSet;

use quorate_model::{ContainerSpec, ImagePull, JobId, JobSpec, JobVersion, NodeId, TaskId, Term};
use quorate_orchestrator::{image_copies, preparation::is_obsolete};
use quorate_state::{
    State,
    image::copies,
    pb::{ImageCopy, ImageOperation, Preparation, PreparationFailure, PreparationState},
};

use super::{World, queue::Event};

/// How often the leader plans, in milliseconds.
const PLAN_MS: u64 = 1_000;
const UNAVAILABLE: &str = "neither the registry nor another node has the image";

/// Where images can be had.
#[derive(Default)]
pub(crate) struct Images {
    pub(crate) is_registry_off: bool,
    /// Whether the transfers of spare images make no progress.
    pub(crate) are_spares_stalled: bool,
    /// Each machine with a reference that its engine has.
    pub(crate) stored: BTreeSet<(usize, String)>,
    /// The count of changes whose plan has been carried out in full.
    kept_at: Option<u64>,
}

impl World {
    pub(super) fn plan_images(&mut self) {
        self.at(PLAN_MS, Event::Images);
        let Some(term) = self.leader().map(|leader| leader.term) else { return };
        let view = self.state.clone();
        let mut operation = ImageOperation::default();
        self.prepare_nodes(term, &view, &mut operation);
        if self.images.kept_at != Some(self.changes) {
            self.keep_images(term, &view, &mut operation);
        }
        if operation != ImageOperation::default() {
            self.images.kept_at = None;
            self.propose_for_duty(term, operation.into());
        }
    }

    fn keep_images(&mut self, term: Term, view: &State, operation: &mut ImageOperation) {
        let plan = image_copies::plan(view, self.leader_clock(term));
        for copy in plan.expired.iter().filter(|copy| copy.spare) {
            if let Some(agent) = self.reachable_agent(term, copy.node) {
                self.images.stored.remove(&(agent, copy.image.clone()));
            }
        }
        operation.put_copies = plan.updated;
        operation.delete_copies = plan.expired;
        let mut is_complete = true;
        for (key, wanted) in plan.wanted {
            let has_image = |agent: usize| self.images.stored.contains(&(agent, wanted.copy.image.clone()));
            let agent = self.reachable_agent(term, wanted.copy.node);
            let Some(agent) = agent.filter(|agent| has_image(*agent) || !self.images.are_spares_stalled)
            else {
                is_complete = false;
                continue;
            };
            let had_image = has_image(agent);
            let container = wanted.spec.containers.get(&wanted.container);
            let is_kept = container.is_some_and(|container| self.fetch(agent, &wanted.spec, container));
            is_complete &= is_kept;
            let known = view.get::<ImageCopy>(&key);
            let mut copy = known.cloned().unwrap_or(wanted.copy);
            copy.spare |= is_kept && !had_image;
            copy.configuration = if is_kept { "c".repeat(64) } else { String::new() };
            copy.problem = if is_kept { String::new() } else { UNAVAILABLE.to_owned() };
            if known != Some(&copy) {
                operation.put_copies.push(copy);
            }
        }
        self.images.kept_at = is_complete.then_some(self.changes);
    }

    /// Carries out the preparations that a preemption or a move waits for.
    fn prepare_nodes(&mut self, term: Term, view: &State, operation: &mut ImageOperation) {
        for mut record in view.list::<Preparation>("").cloned() {
            if is_obsolete(view, &record, self.leader_clock(term)) {
                operation.forget.push(record);
                continue;
            }
            let spec = view.job(JobId(record.job)).and_then(|job| job.specs.get(&JobVersion(record.version)));
            let agent = self.reachable_agent(term, record.node);
            let is_running = record.state() == PreparationState::Running;
            let Some((spec, agent)) = spec.zip(agent).filter(|_| is_running) else { continue };
            if self.fetch_all(agent, spec) {
                record.set_state(PreparationState::Ready);
            } else {
                record.set_state(PreparationState::Failed);
                let reason = UNAVAILABLE.to_owned();
                record.failures.push(PreparationFailure { node: record.node, reason, ..Default::default() });
            }
            operation.report.push(record);
        }
    }

    /// Gets the images of a task onto its machine. Returns whether that worked.
    pub(super) fn pull_images(&mut self, agent: usize, task: TaskId) -> bool {
        let Some(task) = self.state.task(task).filter(|_| self.is_scripted).cloned() else { return true };
        let spec = self.state.job(task.job).and_then(|job| job.specs.get(&task.version)).cloned();
        spec.is_none_or(|spec| self.fetch_all(agent, &spec))
    }

    fn fetch_all(&mut self, agent: usize, spec: &JobSpec) -> bool {
        spec.containers.values().all(|container| self.fetch(agent, spec, container))
    }

    /// Looks in the engine, then in the registry, and then on the nodes that the managers name.
    fn fetch(&mut self, agent: usize, spec: &JobSpec, container: &ContainerSpec) -> bool {
        let image = container.pinned_image();
        let has_image = |agent: usize| self.images.stored.contains(&(agent, image.clone()));
        if has_image(agent) {
            return true;
        }
        let receiver = self.state.node_named(&self.agents[agent].name);
        let sources = receiver.map(|node| copies::sources(&self.state, &spec.namespace, container, node));
        let mut peers =
            sources.into_iter().flatten().filter_map(|copy| self.reachable_agent(self.term, copy.node));
        let is_pulled = !self.images.is_registry_off && container.pull != ImagePull::Never;
        let is_available = is_pulled || peers.any(has_image);
        if is_available {
            self.images.stored.insert((agent, image));
        }
        is_available
    }

    fn reachable_agent(&self, term: Term, node: u32) -> Option<usize> {
        let agent = self.agent_named(self.state.node(NodeId(node))?.name.as_str())?;
        self.is_reachable(term, agent).then_some(agent)
    }
}
