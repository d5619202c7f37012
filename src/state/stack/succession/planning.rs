//! Finds the successions that a change of a stack needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{Job, JobId, JobSpec, JobStatus, Name, dependency::cycle_through};

use super::{is_void, overlap};
use crate::{
    State,
    network::handover,
    pb::{NetworkClaim, Succession},
};

/// A change of a stack.
#[derive(Debug, Clone)]
pub struct Release<'a> {
    /// The namespace of the stack.
    pub namespace: &'a Name,
    /// Its name.
    pub stack: &'a str,
    /// The jobs that are applied.
    pub specs: &'a [JobSpec],
    /// The names of those that should run, and of the deployed jobs that are started as they are.
    pub started: BTreeSet<&'a str>,
    /// The jobs that are removed.
    pub removed: BTreeSet<JobId>,
    /// Whether jobs go on serving. Otherwise they give way at once, and only their end is awaited.
    pub keeps_serving: bool,
}

/// The records that differ from the stored ones. A removed job that ends up without successors is to be purged at once.
#[must_use]
pub fn plan(state: &State, release: &Release<'_>) -> Vec<Succession> {
    let planner = Planner::new(state, release);
    let mut records = Vec::new();
    for job in state.stack_services(release.namespace, release.stack) {
        let name = job.name.as_str();
        let is_named = planner.specs.contains_key(name) || release.started.contains(name);
        if release.removed.contains(&job.id) {
            records.push(planner.of_removed(job));
        } else if is_named || !state.is_retiring(job) {
            records.push(planner.of_remaining(job));
        }
    }
    planner.hold_updates(&mut records);
    records.retain(|record| {
        let stored = state.job_in(record, &record.job).and_then(|job| state.succession(job));
        stored.map_or(!is_void(record), |stored| stored != record)
    });
    records
}

struct Planner<'a> {
    state: &'a State,
    release: &'a Release<'a>,
    specs: BTreeMap<&'a str, &'a JobSpec>,
    /// By the ID of their holder, the claims that other jobs ask for, each with that job's name.
    asked: BTreeMap<u32, BTreeMap<String, &'a str>>,
}

impl<'a> Planner<'a> {
    fn new(state: &'a State, release: &'a Release<'a>) -> Self {
        // A one-off command replaces nothing.
        let services = release.specs.iter().filter(|spec| spec.task_options.one_off.is_none());
        let specs: BTreeMap<&str, &JobSpec> = services.map(|spec| (spec.name.as_str(), spec)).collect();
        let mut asked = BTreeMap::<u32, BTreeMap<String, &str>>::new();
        for (name, spec) in &specs {
            for key in handover::forwarded(spec) {
                if let Some(claim) = state.get::<NetworkClaim>(&key) {
                    asked.entry(claim.job).or_default().entry(key).or_insert(*name);
                }
            }
        }
        Self { state, release, specs, asked }
    }

    fn started_specs(&self) -> impl Iterator<Item = &'a JobSpec> {
        self.specs.values().copied().filter(|spec| self.release.started.contains(spec.name.as_str()))
    }

    fn is_serving(&self, job: &Job) -> bool {
        let is_service = job.spec().is_some_and(|spec| !spec.kind.is_batch());
        is_service
            && job.status.wants_tasks()
            && self.state.tasks_of(job.id).any(|task| self.state.is_ready(task))
    }

    /// Whether a job that an earlier record names is still part of the stack.
    fn remains(&self, record: &Succession, name: &str) -> bool {
        let job = self.state.job_in(record, name);
        job.is_some_and(|job| job.status != JobStatus::Purging && !self.release.removed.contains(&job.id))
    }

    /// The claims that a job serves until their new jobs can, apart from those that it has `kept`.
    fn claims(&self, job: &Job, kept: &BTreeSet<String>) -> BTreeMap<String, String> {
        let earlier = self.state.succession(job);
        let mut claims = BTreeMap::new();
        if let Some(earlier) = earlier {
            let is_left_alone = |taker: &str| !self.specs.contains_key(taker) && self.remains(earlier, taker);
            claims.extend(earlier.claims.clone().into_iter().filter(|(_, taker)| is_left_alone(taker)));
        }
        if let Some(asked) = self.asked.get(&job.id.0) {
            let may_begin = self.release.keeps_serving && self.is_serving(job);
            let served = handover::served(self.state, job);
            for (key, taker) in asked {
                let has_begun = earlier.is_some_and(|earlier| earlier.claims.contains_key(key));
                let begins = may_begin && served.contains(key) && self.release.started.contains(taker);
                if has_begun || begins {
                    claims.insert(key.clone(), (*taker).to_owned());
                }
            }
        }
        claims.retain(|key, _| !kept.contains(key));
        claims
    }

    fn of_remaining(&self, job: &Job) -> Succession {
        let next = self.specs.get(job.name.as_str()).copied().or(job.spec().map(AsRef::as_ref));
        let earlier = self.state.succession(job);
        let is_concerned = earlier.is_some() || self.asked.contains_key(&job.id.0);
        let Some(next) = next.filter(|_| is_concerned) else { return blank(job) };
        Succession {
            claims: self.claims(job, &handover::kept(self.state, job, next)),
            version: earlier.map_or(job.version.0, |earlier| earlier.version),
            ..blank(job)
        }
    }

    fn of_removed(&self, job: &Job) -> Succession {
        let earlier = self.state.succession(job).cloned().unwrap_or_else(|| blank(job));
        let Some(old) = job.spec() else { return blank(job) };
        let remaining = |names: &[String]| -> BTreeSet<String> {
            names.iter().filter(|name| self.remains(&earlier, name)).cloned().collect()
        };
        let claims = self.claims(job, &BTreeSet::new());
        let mut waiters = remaining(&earlier.waiters);
        let mut successors = remaining(&earlier.successors);
        for spec in self.started_specs() {
            let is_new = self.state.job_named(&spec.namespace, &spec.name).is_none();
            let excludes = |new: &JobSpec| overlap::excludes(self.state, old, new);
            let ran_beside = overlap::running_spec(self.state, spec).is_some_and(excludes);
            if (excludes(spec) && !ran_beside) || (is_new && old.single_instance()) {
                waiters.insert(spec.name.to_string());
            }
            if is_new {
                successors.insert(spec.name.to_string());
            }
        }
        successors.extend(claims.values().chain(&waiters).cloned());
        let waiters = Vec::from_iter(waiters);

        let is_of_use = self.is_serving(job) || self.state.is_retiring(job);
        if !self.release.keeps_serving || !is_of_use || successors.is_empty() {
            let has_tasks = self.state.tasks_of(job.id).any(|task| task.holds_resources());
            return if has_tasks { Succession { waiters, ..blank(job) } } else { blank(job) };
        }
        // Until their update, its clients call it by its old name.
        let updated = self.started_specs().filter(|spec| self.changes_containers(spec));
        successors.extend(updated.map(|spec| spec.name.to_string()));
        Succession { claims, waiters, successors: Vec::from_iter(successors), holds_update: false, ..earlier }
    }

    fn changes_containers(&self, spec: &JobSpec) -> bool {
        let stored = self.state.job_named(&spec.namespace, &spec.name).and_then(|job| job.spec());
        let pinned = crate::secret::pin(self.state, &Arc::new(spec.clone())).ok();
        stored.zip(pinned).is_none_or(|(stored, pinned)| stored.containers != pinned.containers)
    }

    /// An update waits for the jobs that take its claims, unless those wait for it in turn, as in a swap.
    fn hold_updates(&self, records: &mut [Succession]) {
        let is_moving = |record: &Succession| !record.claims.is_empty() && record.successors.is_empty();
        let moving = records.iter().filter(|record| is_moving(record));
        let takers: BTreeMap<String, Vec<String>> =
            moving.map(|record| (record.job.clone(), record.claims.values().cloned().collect())).collect();
        for record in records.iter_mut().filter(|record| is_moving(record)) {
            let cycle = cycle_through(record.job.as_str(), |name| {
                let dependencies =
                    self.spec_named(name).into_iter().flat_map(|spec| &spec.job_options.depends_on);
                let takers = takers.get(name).into_iter().flatten();
                dependencies.map(|one| &one.job).chain(takers).map(String::as_str).collect::<Vec<_>>()
            });
            record.holds_update = cycle.is_none();
        }
    }

    fn spec_named(&self, name: &str) -> Option<&'a JobSpec> {
        let stored = || self.state.job_named(self.release.namespace, &name.parse().ok()?)?.spec();
        self.specs.get(name).copied().or_else(|| stored().map(AsRef::as_ref))
    }
}

fn blank(job: &Job) -> Succession {
    Succession {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        version: job.version.0,
        ..Succession::default()
    }
}
