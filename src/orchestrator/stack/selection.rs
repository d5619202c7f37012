//! Resolves the names in a request to jobs and containers, and orders them by their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    Job, Name,
    dependency::{removal_waves, start_order},
    group,
    job::SERVICE_LABEL,
    options::Dependency,
    stack::guests,
};
use quorate_state::{
    State,
    pb::{IntentAction, IntentStep},
};

/// Why a request cannot be planned.
#[derive(Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The stack has no service of this name.
    UnknownService(String),
    /// The stack has no service to start.
    NotDeployed,
    /// The request does not apply to one of its services.
    Invalid(String),
    /// A service or its node is not in the state that the request needs.
    WrongState(String),
}

/// The services of a job with their containers: its own, then those that share its network.
fn members(job: &Job) -> Vec<(&str, &Name)> {
    let Some(spec) = job.spec() else { return Vec::new() };
    let own = group::main(&spec.containers).map(|(container, _)| (service_name(job), container));
    own.into_iter().chain(guests(spec)).collect()
}

pub(crate) fn service_name(job: &Job) -> &str {
    job.spec().and_then(|spec| spec.labels.get(SERVICE_LABEL)).map_or(job.name.as_str(), String::as_str)
}

pub(super) fn dependencies(job: &Job) -> &[Dependency] {
    job.spec().map_or(&[], |spec| &spec.job_options.depends_on)
}

/// Some or all services of one job.
#[derive(Clone)]
pub(super) struct Target<'a> {
    pub(super) job: &'a Job,
    chosen: Vec<(&'a str, &'a Name)>,
}

impl<'a> Target<'a> {
    pub(super) fn whole(job: &'a Job) -> Self {
        Self { job, chosen: members(job) }
    }

    pub(super) fn services(&self) -> impl Iterator<Item = String> {
        self.chosen.iter().map(|(service, _)| (*service).to_owned())
    }

    pub(super) fn containers(&self) -> impl Iterator<Item = &'a Name> {
        self.chosen.iter().map(|(_, container)| *container)
    }

    /// A target for each of its services.
    pub(super) fn split(&self) -> impl Iterator<Item = Self> {
        self.chosen.iter().map(|member| Self { job: self.job, chosen: vec![*member] })
    }

    /// The job's services that were not chosen.
    pub(super) fn others(&self) -> Self {
        let mut others = Self::whole(self.job);
        others.chosen.retain(|member| !self.chosen.contains(member));
        others
    }

    pub(super) fn is_whole(&self) -> bool {
        self.others().chosen.is_empty()
    }

    /// Adds the job's own service, whose network the others use.
    fn add_host(&mut self) {
        let host = members(self.job).into_iter().next().filter(|host| !self.chosen.contains(host));
        self.chosen.splice(..0, host);
    }

    /// Refuses services that are only containers in the job of one that was not chosen.
    pub(super) fn require_host(&self, remedy: &str) -> Result<(), Refusal> {
        let host = service_name(self.job);
        match self.chosen.first() {
            Some((guest, _)) if *guest != host => Err(Refusal::Invalid(format!(
                "service {guest} runs in the tasks of {host}, whose network it shares: {remedy}"
            ))),
            _ => Ok(()),
        }
    }

    /// Like [`Self::step`], for an action that on a whole task would reach or watch only the main container.
    pub(super) fn step_for_each_service(&self, action: IntentAction, stage: u32) -> IntentStep {
        let mut step = self.step(action, stage);
        if self.chosen.len() > 1 {
            step.containers = self.containers().map(Name::to_string).collect();
        }
        step
    }

    pub(super) fn step(&self, action: IntentAction, stage: u32) -> IntentStep {
        IntentStep {
            action: action.into(),
            stage,
            name: self.job.name.to_string(),
            job: Some(self.job.id.0),
            service: self.chosen.first().map_or(service_name(self.job), |(service, _)| service).to_owned(),
            containers: if self.is_whole() {
                Vec::new()
            } else {
                self.containers().map(Name::to_string).collect()
            },
            ..IntentStep::default()
        }
    }
}

/// Targets by job name.
pub(super) type Targets<'a> = BTreeMap<&'a str, Target<'a>>;

/// The jobs that stand for a stack's services, and not for single runs.
pub(super) struct Services<'a>(BTreeMap<&'a str, &'a Job>);

impl<'a> Services<'a> {
    pub(super) fn of(view: &'a State, namespace: &'a Name, stack: &'a str) -> Self {
        Self(view.stack_services(namespace, stack).map(|job| (job.name.as_str(), &**job)).collect())
    }

    pub(super) fn job(&self, name: &str) -> Option<&'a Job> {
        self.0.get(name).copied()
    }

    /// The named services, or all of them. A name that is both one service's and another's job's means the service.
    pub(super) fn select(&self, names: &[String]) -> Result<Targets<'a>, Refusal> {
        let mut targets: Targets<'a> = self.0.iter().map(|(name, job)| (*name, Target::whole(job))).collect();
        if names.is_empty() {
            return Ok(targets);
        }
        let known: BTreeSet<String> = targets.values().flat_map(Target::services).collect();
        if let Some(unknown) = names.iter().find(|name| !known.contains(*name) && self.job(name).is_none()) {
            return Err(Refusal::UnknownService(unknown.clone()));
        }
        let wanted: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        targets.retain(|job, target| {
            let is_named_by_job = wanted.contains(job) && !known.contains(*job);
            target.chosen.retain(|(service, _)| is_named_by_job || wanted.contains(service));
            !target.chosen.is_empty()
        });
        Ok(targets)
    }

    fn needed_by(&self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.job(name).into_iter().flat_map(dependencies).map(|one| one.job.as_str())
    }

    /// Groups the targets so that each is stopped before those that it depends on, also by way of another service. In
    /// reverse, this is an order in which to start them.
    pub(super) fn stop_waves(&self, mut targets: Targets<'a>) -> Vec<Vec<Target<'a>>> {
        let waves = removal_waves(self.0.keys().copied(), |name| self.needed_by(name));
        let chosen =
            waves.into_iter().map(|wave| wave.into_iter().filter_map(|name| targets.remove(name)).collect());
        chosen.filter(|wave: &Vec<Target<'a>>| !wave.is_empty()).collect()
    }

    /// The targets and all that they need, each after its dependencies.
    pub(super) fn with_dependencies(&self, targets: &Targets<'a>) -> Vec<Target<'a>> {
        let order = start_order(targets.keys().copied(), |name| self.needed_by(name));
        let target = |job: &'a Job| {
            let mut target = targets.get(job.name.as_str()).cloned().unwrap_or_else(|| Target::whole(job));
            target.add_host();
            target
        };
        order.into_iter().filter_map(|name| self.job(name)).map(target).collect()
    }

    /// Adds the services that ask to be restarted with a target, and theirs in turn.
    pub(super) fn add_restarting_dependents(&self, targets: &mut Targets<'a>) {
        let mut added: Vec<&str> = targets.keys().copied().collect();
        while let Some(restarted) = added.pop() {
            for (name, job) in &self.0 {
                let follows = dependencies(job).iter().any(|one| one.restart && one.job == restarted);
                if follows && !targets.contains_key(name) {
                    targets.insert(name, Target::whole(job));
                    added.push(name);
                }
            }
        }
    }
}

/// What to do instead of removing a guest alone.
pub(super) const REMOVE_GUEST: &str = "name both, or take it out of the file and run quorate compose up";

/// The names of a removal without those of services that go with another one's job.
///
/// # Errors
/// Such a service is named without the other.
pub fn without_guests(
    view: &State,
    namespace: &Name,
    stack: &str,
    names: &[String],
) -> Result<Vec<String>, Refusal> {
    let mut names = names.to_vec();
    for job in view.stack_services(namespace, stack) {
        let mut target = Target::whole(job);
        target
            .chosen
            .retain(|(service, _)| names.iter().any(|name| name == service || name == job.name.as_str()));
        target.require_host(REMOVE_GUEST)?;
        names.retain(|name| target.chosen.iter().skip(1).all(|(guest, _)| guest != name));
    }
    Ok(names)
}
