//! Takes machines away and watches the containers of the others. Of the replicated state, only the jobs' specs, the
//! tasks' slots and the waits for images are read.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{JobId, Slot, TaskId};
use quorate_state::{State, pb::Preparation};
use quorate_wire::api::LossEffect;

use super::Fault;
use crate::world::{Failure, Rollback, World};

/// How often the containers are looked at, in milliseconds.
const SAMPLE_MS: u64 = 200;
/// The cluster has done what it can once no container has begun or ceased to serve for this long, in milliseconds. It
/// outlasts a lease, the longest wait of a generated job, and the slowest start together.
const SETTLED_MS: u64 = 70_000;
/// The same if no replica is missing. It outlasts the lease of a fenced task, and the pauses between moves.
const QUIET_MS: u64 = 35_000;
/// The longest that a leader waits for machines that fell silent together, in milliseconds.
const MASS_SILENCE_MS: u64 = 90_000;
/// Bounds the watch of a cluster that never settles, in milliseconds.
const MAX_WATCH_MS: u64 = 300_000;

/// What a loss has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// Whether the leader was on a lost machine.
    pub lost_leader: bool,
    /// Whether no leader was elected afterwards.
    pub lost_quorum: bool,
    /// Whether a task still tries to get its image.
    pub lacks_image: bool,
    /// By the name of the job.
    pub services: BTreeMap<String, Service>,
}

/// What a loss has done to one service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Service {
    /// Its stack.
    pub stack: String,
    /// Whether it has `survive: none`.
    pub is_exempt: bool,
    /// Whether it mounts a volume or a path.
    pub has_data: bool,
    /// Whether its visitors use a port of its own machine.
    pub has_host_port: bool,
    /// The jobs without which it is of no use to its clients.
    pub needs: Vec<String>,
    /// How many replicas it should have.
    pub wanted: usize,
    /// The containers that served before.
    pub before: BTreeSet<TaskId>,
    /// Those of them that have ceased to, even for a moment.
    pub stopped: BTreeSet<TaskId>,
    /// The containers that serve in the end.
    pub after: BTreeSet<TaskId>,
    /// Their slots.
    pub slots_after: BTreeSet<Slot>,
    /// When its last interruption ended, in milliseconds since the loss.
    pub back_ms: Option<u64>,
    /// Whether its image had to be copied to a node, for all that the cluster knew.
    pub fetched_image: bool,
    /// Whether it runs from an image that was loaded without the cluster's knowledge.
    pub found_loaded_image: bool,
    /// The highest attempt among its serving tasks. It includes those before the loss.
    pub max_attempt: u32,
    /// The writes that its new containers did not find.
    pub rollbacks: Vec<Rollback>,
}

impl Service {
    /// The effect on its own containers. If all have stopped, only luck can have started a replacement in time.
    #[must_use]
    pub fn task_effect(&self) -> LossEffect {
        if self.stopped.is_empty() {
            LossEffect::Unspecified
        } else if self.after.is_empty() {
            LossEffect::StaysDown
        } else if self.back_ms.is_some() || self.stopped == self.before {
            LossEffect::Recovers
        } else {
            LossEffect::Continues
        }
    }
}

impl Observation {
    /// Loses `machines` at the same moment, and leaves them so. The cluster does not know of the `loaded` images.
    pub(super) fn of_loss(
        world: &mut World,
        machines: &[String],
        fault: Fault,
        loaded: &BTreeSet<(usize, String)>,
    ) -> Result<Self, Failure> {
        let mut services = services(world);
        let lost_leader = machines.iter().any(|machine| world.leader_machine() == Some(machine));
        world.disks.rollbacks.clear();
        let images = &world.images.stored - loaded;
        for machine in machines {
            match fault {
                Fault::PowerCut => world.unplug(machine),
                Fault::CutCable => world.cut_cable(machine),
            }
        }
        watch(world, &mut services, if machines.len() > 1 { MASS_SILENCE_MS } else { 0 })?;
        let complete = |(id, mut service): (JobId, Service)| {
            let image = world.state().job(id)?.spec()?.containers.values().next()?.pinned_image();
            let hosts = world.agents().iter().enumerate();
            let hosts = hosts
                .filter(|(_, agent)| service.after.iter().any(|task| agent.containers.contains_key(task)));
            let used: BTreeSet<_> = hosts.map(|(index, _)| (index, image.clone())).collect();
            service.fetched_image = !used.is_subset(&images);
            service.found_loaded_image = !used.is_disjoint(loaded);
            let attempts = service.after.iter().filter_map(|task| Some(world.state().task(*task)?.attempt));
            service.max_attempt = attempts.max().unwrap_or(0);
            service.slots_after =
                service.after.iter().filter_map(|task| Some(world.state().task(*task)?.slot)).collect();
            service.rollbacks = world.disks.rollbacks.iter().filter(|one| one.job == id).cloned().collect();
            Some((world.state().job(id)?.name.to_string(), service))
        };
        let services = services.into_iter().filter_map(complete).collect();
        Ok(Self {
            lost_leader,
            lost_quorum: world.leader_machine().is_none(),
            lacks_image: lacks_image(world.state()),
            services,
        })
    }

    /// A service and all that it needs, directly or not.
    pub(super) fn with_needs<'a>(&'a self, service: &'a Service) -> Vec<&'a Service> {
        self.with_needs_among(service, &|_| true)
    }

    /// Those through which a loss can reach it. One that served nobody passes nothing on.
    pub(super) fn with_served_needs<'a>(&'a self, service: &'a Service) -> Vec<&'a Service> {
        self.with_needs_among(service, &|other| !other.before.is_empty())
    }

    fn with_needs_among<'a>(
        &'a self,
        service: &'a Service,
        counts: &dyn Fn(&Service) -> bool,
    ) -> Vec<&'a Service> {
        let needed =
            service.needs.iter().filter_map(|job| self.services.get(job)).filter(|other| counts(other));
        needed.flat_map(|other| self.with_needs_among(other, counts)).chain([service]).collect()
    }

    /// The effect on the clients of a service.
    #[must_use]
    pub fn effect(&self, service: &Service) -> LossEffect {
        let has_changed_address = service.has_host_port && service.task_effect() == LossEffect::Recovers;
        if has_changed_address {
            return LossEffect::StaysDown;
        }
        self.with_served_needs(service).into_iter().map(Service::task_effect).max().unwrap_or_default()
    }

    /// Whether its clients are not served in the end, for whatever reason.
    pub(super) fn is_down(&self, service: &Service) -> bool {
        self.effect(service) == LossEffect::StaysDown
            || self.with_needs(service).iter().any(|one| one.after.is_empty())
    }
}

/// Whether a preemption waits for an image, or a task is retried. Here only a missing image makes a task fail.
fn lacks_image(view: &State) -> bool {
    let mut preparing = view.list::<Preparation>("").filter_map(|record| view.task(TaskId(record.task)));
    preparing.any(|task| task.is_unplaced())
        || view.tasks().any(|task| task.is_live() && task.attempt > 0 && !view.is_ready(task))
}

/// Lets time pass until the same containers keep serving.
pub(super) fn settle(world: &mut World) -> Result<(), Failure> {
    watch(world, &mut BTreeMap::new(), 0)
}

/// While a replica is missing, the first `patience_ms` do not count as settled.
fn watch(
    world: &mut World,
    services: &mut BTreeMap<JobId, Service>,
    patience_ms: u64,
) -> Result<(), Failure> {
    let mut previous = None;
    let mut end_ms = QUIET_MS;
    let mut elapsed_ms = 0;
    while elapsed_ms < end_ms.min(MAX_WATCH_MS) {
        let current = serving(world);
        if previous.as_ref() != Some(&current) {
            for (id, service) in services.iter_mut() {
                let tasks = tasks_of(&current, *id);
                if service.after.is_empty() && !tasks.is_empty() && !service.stopped.is_empty() {
                    service.back_ms = Some(elapsed_ms);
                }
                let earlier = if previous.is_some() { &service.after } else { &service.before };
                // Spreading may later move a replica, and stops it only once an additional one serves.
                let was_surplus = earlier.len() > service.wanted && tasks.len() >= service.wanted;
                if !was_surplus {
                    service
                        .stopped
                        .extend(earlier.difference(&tasks).filter(|task| service.before.contains(task)));
                }
                service.after = tasks;
            }
            previous = Some(current);
            let is_whole = services.values().all(|service| service.after.len() >= service.before.len());
            end_ms = if is_whole { elapsed_ms + QUIET_MS } else { elapsed_ms.max(patience_ms) + SETTLED_MS };
        }
        world.advance(SAMPLE_MS)?;
        elapsed_ms += SAMPLE_MS;
    }
    Ok(())
}

fn services(world: &World) -> BTreeMap<JobId, Service> {
    let serving = serving(world);
    let services = world.state().jobs().filter_map(|job| {
        let spec = job.spec()?;
        let options = &spec.job_options;
        let required = options.depends_on.iter().filter(|dependency| !dependency.optional);
        let service = Service {
            stack: options.stack.clone(),
            is_exempt: options.survive == "none",
            has_data: !spec.volumes.is_empty(),
            has_host_port: !spec.ports.is_empty(),
            needs: required.map(|dependency| dependency.job.clone()).collect(),
            wanted: world.state().desired_count(job) as usize,
            before: tasks_of(&serving, job.id),
            ..Service::default()
        };
        Some((job.id, service))
    });
    services.collect()
}

fn serving(world: &World) -> Vec<(JobId, TaskId)> {
    let reachable = world.agents().iter().filter(|agent| !world.is_cut_off(agent.name.as_str()));
    let containers = reachable.flat_map(|agent| &agent.containers);
    let serving = containers.filter(|(_, container)| container.serving_since().is_some());
    serving.map(|(task, container)| (container.job, *task)).collect()
}

fn tasks_of(serving: &[(JobId, TaskId)], job: JobId) -> BTreeSet<TaskId> {
    serving.iter().filter(|(owner, _)| *owner == job).map(|(_, task)| *task).collect()
}
