//! The services as they are before any loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    Job, JobId, JobKind, JobSpec, JobStatus, NodeStatus, Slot, Task, TaskState, dependency::start_order,
};
use quorate_state::{
    State,
    notification::with_reason,
    pb::{DeploymentStatus, VolumeRecord},
    volume::{
        VolumeTransferKind,
        groups::{self, Group},
        transfers,
    },
};

use super::{
    Inputs, data, failures,
    gap::{Gap, Kind},
    placement,
    settle::Purpose,
    startup,
};
use crate::{dry_run::update_obstacle, stack::service_name};

/// A job that is meant to run.
pub(super) struct Service<'a> {
    pub(super) job: &'a Job,
    pub(super) spec: &'a JobSpec,
    /// The tasks that serve, by slot.
    pub(super) ready: Vec<&'a Task>,
    /// The long-running jobs that it requires.
    pub(super) dependencies: Vec<JobId>,
    /// Its positions in [`Baseline::groups`].
    groups: Vec<usize>,
}

pub(super) struct Baseline<'a> {
    pub(super) view: &'a State,
    pub(super) inputs: &'a Inputs,
    /// The selected jobs and all that they require, each after its dependencies.
    pub(super) services: Vec<Service<'a>>,
    /// The data of all jobs, each group with its namespace.
    pub(super) groups: Vec<(&'a str, Group<'a>)>,
}

pub(super) fn slots<'a>(tasks: impl IntoIterator<Item = &'a Task>) -> BTreeSet<Slot> {
    tasks.into_iter().map(|task| task.slot).collect()
}

/// The spec of a job that a report covers. The runs of a schedule come and go, so their template stands for them.
fn covered_spec<'a>(view: &State, job: &'a Job) -> Option<&'a JobSpec> {
    let spec = job.spec().filter(|_| job.status.wants_tasks())?;
    let is_passing = spec.task_options.one_off.is_some()
        || view.run(job.id).is_some()
        || spec.kind == JobKind::GlobalBatch;
    let has_exited = || {
        let newest = view.tasks_of(job.id).max_by_key(|task| (task.is_live(), task.id));
        newest.is_some_and(|task| task.status.state == TaskState::Complete && view.gives_up(job, task))
    };
    let is_idle = spec.kind == JobKind::Service { replicas: 0 } || has_exited();
    (!is_passing && !is_idle).then_some(spec)
}

fn dependencies(view: &State, job: JobId) -> Vec<JobId> {
    let Some(spec) = view.job(job).and_then(|job| job.spec()) else { return Vec::new() };
    let required = spec.job_options.depends_on.iter().filter(|one| !one.optional);
    let jobs = required.filter_map(|one| view.job_named(&spec.namespace, &one.job.parse().ok()?));
    jobs.filter(|job| job.spec().is_some_and(|spec| !spec.kind.is_batch())).map(|job| job.id).collect()
}

impl<'a> Baseline<'a> {
    pub(super) fn new(view: &'a State, inputs: &'a Inputs, jobs: &[JobId]) -> Self {
        let namespaces: BTreeSet<&str> =
            view.list::<VolumeRecord>("").map(|record| record.spec().namespace.as_str()).collect();
        let mut groups = Vec::new();
        let mut groups_by_job: BTreeMap<JobId, Vec<usize>> = BTreeMap::new();
        for namespace in namespaces {
            for group in groups::of_namespace(view, namespace) {
                for job in &group.jobs {
                    groups_by_job.entry(job.id).or_default().push(groups.len());
                }
                groups.push((namespace, group));
            }
        }
        let service = |id: JobId| {
            let job = view.job(id)?;
            Some(Service {
                job,
                spec: covered_spec(view, job)?,
                ready: view.tasks_of(id).filter(|task| view.is_ready(task)).map(AsRef::as_ref).collect(),
                dependencies: dependencies(view, id),
                groups: groups_by_job.remove(&id).unwrap_or_default(),
            })
        };
        let order = start_order(jobs.iter().copied(), |job| dependencies(view, job));
        Self { view, inputs, services: order.into_iter().filter_map(service).collect(), groups }
    }

    pub(super) fn groups_of(&self, service: &Service<'_>) -> Vec<&Group<'a>> {
        service.groups.iter().map(|position| &self.groups[*position].1).collect()
    }

    /// What is wrong with a service's tasks without any loss.
    pub(super) fn task_gap(&self, service: &Service<'_>, purpose: Purpose) -> Option<Gap> {
        let view = self.view;
        let job = service.job;
        if service.spec.is_template() {
            return None;
        }
        if service.ready.is_empty() {
            return Some(self.why_not_ready(service).after("it is not running"));
        }
        let is_deploying =
            view.deployment(job).is_some_and(|latest| latest.status() == DeploymentStatus::Running);
        if is_deploying
            && purpose == Purpose::Forecast
            && let Some(why) = update_obstacle(view, job.id, self.inputs.now)
        {
            return Some(placement::of_explanation(&why).after("its update fits on no machine"));
        }
        if is_deploying && service.ready.iter().any(|task| !job.is_current(task.version)) {
            let updating = Gap::pending(Kind::Tasks, "it is being updated");
            return Some(match failures::of_job(view, job, self.inputs.now) {
                Some(failure) => Gap::pending(Kind::Tasks, failure.message)
                    .after(&updating.message)
                    .needing(failure.remedy),
                None => updating,
            });
        }
        let replicas = slots(service.ready.iter().copied()).len();
        if service.spec.kind.is_batch() || replicas >= view.desired_count(job) as usize {
            return None;
        }
        let gap = self.why_not_ready(service).after("not all its replicas are running");
        // A replica that waits for a machine which is down says nothing against the change.
        let cannot_deploy = purpose == Purpose::Forecast && is_deploying && gap.kind != Kind::Tasks;
        Some(if cannot_deploy {
            gap
        } else {
            Gap { is_awaited: service.spec.survives_node_loss(), lacks_replicas: true, ..gap.tolerated() }
        })
    }

    /// A dependency that a running service lacks already.
    pub(super) fn dependency_gap(&self, service: &Service<'_>) -> Option<Gap> {
        let view = self.view;
        let is_down = |job: &&Arc<Job>| {
            let is_missed = job.status == JobStatus::Stopped || covered_spec(view, job).is_some();
            is_missed && !view.tasks_of(job.id).any(|task| view.is_ready(task))
        };
        let job = service.dependencies.iter().filter_map(|id| view.job(*id)).find(is_down)?;
        let message = format!("it needs {}, which is not running", service_name(job));
        let gap =
            Gap::fatal(Kind::Dependency, message, "start that service, or make the dependency optional");
        let with_cause =
            || failures::with_cause(Gap { follows: Some(job.id), ..gap }, view, service.job, self.inputs.now);
        (!service.ready.is_empty()).then(with_cause)
    }

    fn why_not_ready(&self, service: &Service<'_>) -> Gap {
        let view = self.view;
        let job = service.job;
        let see_status = format!("see quorate job status {}", job.name);
        let of_tasks = |message: String| Gap::fatal(Kind::Tasks, message, &see_status);
        let stuck = |message: &str| of_tasks(message.to_owned()).needing(&see_status);
        let failure = || failures::of_job(view, job, self.inputs.now);
        for group in self.groups_of(service) {
            let transfer =
                group.names().find_map(|name| transfers::active(view, job.namespace.as_str(), name));
            if transfer.is_some_and(|one| one.kind() == VolumeTransferKind::Restore) {
                return Gap::pending(Kind::Data, format!("{} is being restored", data::describe(group)));
            }
        }
        if let Some(awaited) = view.unmet_dependencies(job).first() {
            let gap = Gap::fatal(
                Kind::Dependency,
                format!("it waits for {awaited}"),
                "get that service running first",
            );
            return failures::with_cause(gap, view, job, self.inputs.now);
        }
        let unready = view.tasks_of(job.id).filter(|task| !view.is_ready(task));
        let Some(task) = unready.max_by_key(|task: &&Arc<Task>| (task.is_live(), task.id)) else {
            return placement::of_excluded(view, service.spec)
                .unwrap_or_else(|| of_tasks("it has no task".to_owned()));
        };
        let home = task.node.or(view.pinned_node(task)).and_then(|node| view.node(node));
        match home {
            _ if !task.is_live() => {
                let message = with_reason("its task has ended", &task.status.reason);
                failure()
                    .map_or_else(|| of_tasks(message.clone()), |gap| Gap { message: message.clone(), ..gap })
            }
            Some(node) if node.status == NodeStatus::Down => {
                Gap::fatal(Kind::Tasks, format!("{} is down", node.name), "bring that machine back")
            }
            _ if startup::is_failing(view, task) => {
                failure().unwrap_or_else(|| stuck("its task keeps failing"))
            }
            // It may only be waiting out the delay after a failure.
            _ if task.is_unplaced() => failure().unwrap_or_else(|| placement::of_pending(view, task)),
            _ if task.status.is_suspended() => stuck("its container is paused or stopped"),
            _ if task.status.unknown => stuck("its runtime does not respond"),
            _ => failure().unwrap_or_else(|| of_tasks("its task is starting".to_owned())),
        }
    }
}
