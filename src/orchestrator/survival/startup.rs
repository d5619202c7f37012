//! Whether a task can start on its node while no registry responds, and how long that takes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{
    ContainerSpec, HealthState, JobSpec, Node, RuntimeKind, Task, TaskEventKind, health::Timing,
    image::PREFIX, survival::MAX_RETRY_DELAY,
};
use quorate_state::{State, device_paths::DeviceNeeds, image::copies, pb::DeploymentStatus};

use super::{
    Inputs, Scope,
    gap::{ADD_PROMISE, Gap, Kind},
    placement::ADD_DEVICE,
};

/// The least time that is allowed for a start. Without a health check, nobody sees when a program begins to serve.
const MIN_START: Duration = Duration::from_secs(5);
/// A task that took longer than this to become ready was probably paused.
const MAX_START: Duration = Duration::from_secs(300);
/// The time that is allowed for copying an image, whose size the state does not have. That is enough for about 1 GB.
pub(super) const IMAGE_TRANSFER: Duration = Duration::from_secs(60);
/// The engine's default interval of an image's `HEALTHCHECK`.
const IMAGE_CHECK_INTERVAL: Duration = Duration::from_secs(30);
const ALLOW_RESTARTS: &str = "allow unlimited restarts (in a Compose file, restart: unless-stopped)";

/// The images of a scope whose nodes the cluster does not record, each with a spec that uses it. Only the nodes can say
/// whether they have one: see [`Inputs::found_images`].
#[must_use]
pub fn unrecorded_images(view: &State, scope: Scope<'_>) -> BTreeMap<String, Arc<JobSpec>> {
    let jobs =
        scope.jobs(view).into_iter().filter_map(|id| view.job(id)).filter(|job| job.status.wants_tasks());
    let mut images = BTreeMap::new();
    for spec in jobs.filter_map(|job| job.spec()).filter(|spec| !spec.survives_node_loss()) {
        for container in with_images(spec).filter(|container| container.image_id().is_none()) {
            images.insert(container.pinned_image(), spec.clone());
        }
    }
    images
}

fn with_images(spec: &JobSpec) -> impl Iterator<Item = &ContainerSpec> {
    spec.containers
        .values()
        .map(AsRef::as_ref)
        .filter(|container: &&ContainerSpec| container.runtime == RuntimeKind::Docker)
}

/// Whether the image is copied only for the sake of a promise.
fn is_only_local(container: &ContainerSpec) -> bool {
    container.image_id().is_none() && container.image_tag().is_none()
}

/// A task that is about to start on a node after a loss.
pub(super) struct Start<'a> {
    pub(super) before: &'a State,
    pub(super) after: &'a State,
    pub(super) inputs: &'a Inputs,
    pub(super) spec: &'a JobSpec,
    pub(super) node: &'a Node,
}

impl Start<'_> {
    pub(super) fn obstacle(&self) -> Option<Gap> {
        // The scheduler does not check this for a task that its data binds to the node.
        if let Some(path) = DeviceNeeds::of(self.after, self.spec).missing_on(self.node) {
            return Some(Gap::fatal(
                Kind::Device,
                format!("device {path} is missing on {}", self.node.name),
                ADD_DEVICE,
            ));
        }
        let container = with_images(self.spec).find(|one| !self.can_fetch(one) && !self.has_image(one))?;
        let image = container.image.as_deref().unwrap_or_default();
        let failed =
            copies::of(self.before, &self.spec.namespace, container).find(|copy| !copy.problem.is_empty());
        let message = format!("image {image} has no spare copy on another machine");
        Some(match failed {
            Some(copy) => {
                Gap::fatal(Kind::Image, format!("{message}: {}", copy.problem), "see quorate image ls")
            }
            None if is_only_local(container) && !self.spec.survives_node_loss() => {
                Gap::fatal(Kind::Image, message, format!("load it on every machine, or {ADD_PROMISE}"))
            }
            None => Gap::fatal(Kind::Image, message, "see quorate image ls"),
        })
    }

    /// An image that must first be copied to the node.
    pub(super) fn absent_image(&self) -> Option<&str> {
        with_images(self.spec).find(|container| !self.has_image(container))?.image.as_deref()
    }

    /// A tag without a digest that names another image here than on the node of the task's predecessor.
    pub(super) fn different_image(&self, previous: &Node) -> Option<Gap> {
        let differs = |container: &&ContainerSpec| {
            let configuration_on = |node: &Node| {
                let copy = copies::of(self.before, &self.spec.namespace, container)
                    .find(|copy| copy.node == node.id.0)?;
                (!copy.configuration.is_empty()).then_some(&copy.configuration)
            };
            // One image has a configuration for each platform.
            let is_comparable =
                !container.platform().is_empty() || previous.facts.arch == self.node.facts.arch;
            let both = configuration_on(previous).zip(configuration_on(self.node));
            container.image_id().is_none() && is_comparable && both.is_some_and(|(old, new)| old != new)
        };
        let tag = with_images(self.spec).find(differs)?.image.as_deref()?;
        let message = format!("{} has a different image under the tag {tag}", self.node.name);
        Some(Gap::warning(Kind::Image, message, "load the same image on every machine, or give it a new tag"))
    }

    fn has_image(&self, container: &ContainerSpec) -> bool {
        let mut records = copies::of(self.before, &self.spec.namespace, container);
        if records.any(|copy| copy.node == self.node.id.0 && copy.problem.is_empty()) {
            return true;
        }
        let is_same = |other: &ContainerSpec| {
            (&other.image, &other.digest, other.platform())
                == (&container.image, &container.digest, container.platform())
        };
        let running = self.before.tasks_on(self.node.id).filter(|task| task.is_up());
        // A tag can get its digest in a later version that replaces no task.
        let specs =
            running.flat_map(|task| [self.before.spec_of(task), self.before.placement_spec(task)]).flatten();
        // What other namespaces run is not for this one to learn.
        let mut own = specs.filter(|spec| spec.namespace == self.spec.namespace);
        own.any(|spec| with_images(spec).any(is_same))
            || self.inputs.found_images.contains(&(container.pinned_image(), self.node.id))
    }

    fn can_fetch(&self, container: &ContainerSpec) -> bool {
        // A majority of the managers have an upload, and so does one of any quorum.
        let is_upload = container.image.as_deref().is_some_and(|image| image.starts_with(PREFIX));
        is_upload || !copies::sources(self.after, &self.spec.namespace, container, self.node).is_empty()
    }
}

/// Whether a task is not expected to become ready. While a deployment runs, its deadlines decide that.
pub(super) fn is_failing(view: &State, task: &Task) -> bool {
    let is_unhealthy =
        task.status.health.as_ref().is_some_and(|health| health.state == HealthState::Unhealthy);
    let is_being_deployed = || {
        let deployment = view.job(task.job).and_then(|job| view.deployment(job));
        deployment.is_some_and(|deployment| deployment.status() == DeploymentStatus::Running)
    };
    !task.status.is_ready() && (is_unhealthy || task.tracking.is_crash_looping()) && !is_being_deployed()
}

/// How long a task like these needs to become ready. A start after a crash, beside others, gets twice as long as the slowest.
///
/// Their earlier runs and predecessors count too: the last start may have been an easy one, with warm caches and no log to
/// replay.
pub(super) fn start_time(view: &State, ready: &[&Task]) -> Duration {
    let is_predecessor =
        |task: &Task| !view.is_ready(task) && ready.iter().any(|current| current.version == task.version);
    let of_job = ready.first().into_iter().flat_map(|task| view.tasks_of(task.job));
    let earlier = of_job.filter(|task| is_predecessor(task)).map(|task| slowest_start(task));
    let starts =
        ready.iter().map(|task| slowest_start(task)).chain(earlier.filter(|span| *span <= MAX_START));
    starts.max().unwrap_or_default().saturating_mul(2).max(MIN_START)
}

fn slowest_start(task: &Task) -> Duration {
    let events = &task.status.events;
    let first = |kind| events.iter().find(|event| event.kind == kind).map(|event| event.at);
    let began = first(TaskEventKind::Pulled).or(first(TaskEventKind::Received));
    let launch = first(TaskEventKind::Started).zip(began).map(|(started, began)| started.since(began));
    let runs = events.chunk_by(|_, next| next.kind != TaskEventKind::Started);
    let mut until_healthy = runs.rev().map(|run| {
        let started = run.first().filter(|event| event.kind == TaskEventKind::Started)?;
        let healthy = run.iter().find(|event| event.kind == TaskEventKind::Healthy)?;
        Some(healthy.at.since(started.at))
    });
    let by_events = until_healthy.next().flatten();
    let of_earlier_runs = until_healthy.flatten().filter(|span| *span <= MAX_START).max();
    // A lapse, a pause or its end moves the time at which it became ready.
    let has_stayed_healthy =
        task.status.is_ready() && task.status.health.as_ref().is_some_and(|health| health.lapses == 0);
    let by_tracking = Some(task.tracking.ready_changed.since(task.tracking.running_changed))
        .filter(|span| has_stayed_healthy && *span <= MAX_START);
    let slowest = by_events.or(by_tracking).max(of_earlier_runs);
    launch.unwrap_or_default().saturating_add(slowest.unwrap_or_default())
}

/// Many programs exit while a dependency is away. The state does not show whether this one does.
pub(super) fn limited_restarts(spec: &JobSpec, dependency: &str) -> Option<Gap> {
    let keeps_trying = spec.restart.covers(true) && spec.reschedule.attempts.is_none();
    if keeps_trying || spec.kind.is_batch() {
        return None;
    }
    let message = format!("its restart policy can leave it down if it exits while {dependency} is away");
    Some(Gap::warning(Kind::Policy, message, ALLOW_RESTARTS))
}

/// A machine that returns before its task is replaced reports that task as failed, so the restart policy decides.
pub(super) fn down_after_reboot(spec: &JobSpec, task: &Task) -> Option<Gap> {
    // Only the agent knows how many of the restarts still count.
    let has_restart_left = task.status.restarts < spec.restart.attempts;
    let has_attempt_left = has_restart_left || spec.reschedule.allows(task.attempt.saturating_add(1));
    let returns = spec.restart.covers(true) && has_attempt_left;
    let message = "its restart policy can leave it down if the machine reboots before the task is replaced";
    (!returns).then(|| Gap::warning(Kind::Policy, message, ALLOW_RESTARTS))
}

/// How long a service may need to serve again once a dependency is back: for its next health check, or for a restart.
pub(super) fn reconnection_time(view: &State, spec: &JobSpec, ready: &[&Task]) -> Duration {
    let probes = spec.containers.values().flat_map(|container| container.probes());
    let interval = probes.map(|(_, probe)| Timing::from(probe).interval).max();
    let of_image = ready.iter().any(|task| task.status.health.is_some()).then_some(IMAGE_CHECK_INTERVAL);
    let restart = start_time(view, ready).saturating_add(MAX_RETRY_DELAY);
    interval.or(of_image).unwrap_or_default().max(restart)
}
