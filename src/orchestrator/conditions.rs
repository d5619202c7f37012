//! Derives a stack's conditions and its health. Every client, metric and notification shows this one result.
//!
//! To add a kind of condition, write a module with a `check` function and list it in `CHECKS`. A check reads only
//! the stack's own objects and the nodes, so that its cost does not grow with the number of stacks.

mod backend_tls;
mod backups;
mod certificates;
mod condition;
mod deployments;
mod dns;
mod exits;
pub(crate) mod files;
pub(crate) mod floating;
pub(crate) mod gateways;
mod image_updates;
mod images;
mod limits;
mod machine;
mod observation;
mod ports;
pub mod routes;
mod sites;
mod standby;
mod succession;
mod survival;
mod tasks;
mod traffic;

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobSpec, Name};
use quorate_state::{
    State,
    volume::groups::{self, Group},
};
use quorate_wire::api::{
    ConditionSeverity as Severity, ServiceVerdict, StackHealth, StackServiceStatus, StackStatus, verdict,
};

pub use self::{
    certificates::{ReadCertificate, SecretCertificate},
    condition::Condition,
    exits::is_exited_server,
    sites::Sites,
};
use crate::volumes::standby::warnings::with_bare_jobs;

type Check = fn(&Stack<'_>) -> Vec<Condition>;

/// The kinds of conditions. Among equally severe ones, causes come before their effects.
const CHECKS: &[(&str, Check)] = &[
    ("data", standby::check_data),
    ("tasks", exits::check),
    ("tasks", tasks::check),
    ("deployment", deployments::check),
    ("route", routes::check),
    ("site", sites::check),
    ("port", ports::check),
    ("proxy", machine::proxies),
    ("placement", machine::groups),
    ("limit", limits::check),
    ("files", files::check),
    ("image", images::check),
    ("image-update", image_updates::check),
    ("backup", backups::check),
    ("standby", standby::check),
    ("survival", survival::check),
];

/// Those of the [`CHECKS`] that say whether a job does its work.
const JOB_CHECKS: &[(&str, Check)] = &[
    ("tasks", exits::check),
    ("tasks", tasks::check),
    ("deployment", deployments::check),
    ("route", routes::check),
    ("site", sites::check),
    ("port", ports::check),
];

/// What a report is about.
struct Subject<'a> {
    namespace: &'a Name,
    /// The name of the stack.
    name: &'a str,
    jobs: &'a [&'a Job],
    is_operating: bool,
    checks: &'static [(&'static str, Check)],
}

/// What a status depends on besides the state.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// The manager's clock.
    pub now: Timestamp,
    /// Failures up to this revision do not count in the verdicts. They always do in the conditions.
    pub since_revision: u64,
    /// Opens the certificates in secrets.
    pub read_certificate: &'a ReadCertificate<'a>,
}

/// The status of a stack.
#[derive(Debug, Clone)]
pub struct Report {
    /// All but the conditions and the operations.
    pub status: StackStatus,
    /// Worst first.
    pub conditions: Vec<Condition>,
}

/// What the checks look at.
struct Stack<'a> {
    view: &'a State,
    namespace: &'a Name,
    name: &'a str,
    inputs: Inputs<'a>,
    /// One for each job.
    services: Vec<Service<'a>>,
    /// The services that run in the tasks of those.
    guests: Vec<Service<'a>>,
    /// The volumes that the services mount, as far as they have data.
    volumes: Vec<Group<'a>>,
    /// Those that have none yet, and the services that ask for a standby copy without having a volume.
    groups_without_data: Vec<Group<'a>>,
}

struct Service<'a> {
    name: &'a str,
    job: &'a Job,
    spec: &'a JobSpec,
    status: &'a StackServiceStatus,
}

impl Service<'_> {
    fn subject(&self) -> String {
        format!("service {}", self.name)
    }
}

impl<'a> Stack<'a> {
    fn services_and_guests(&self) -> impl Iterator<Item = &Service<'a>> {
        self.services.iter().chain(&self.guests)
    }

    /// The services that visitors expect to reach.
    fn active(&self) -> impl Iterator<Item = &Service<'a>> {
        self.services.iter().filter(|service| service.job.status.wants_tasks())
    }

    fn is_stopped(&self) -> bool {
        self.services_and_guests().all(|service| {
            matches!(service.status.verdict(), ServiceVerdict::Stopped | ServiceVerdict::Completed)
        })
    }

    /// A command line for a remedy.
    fn command(&self, arguments: &str) -> String {
        command(self.namespace.as_str(), arguments)
    }

    fn compose(&self, arguments: &str) -> String {
        self.command(&format!("compose -p {} {arguments}", self.name))
    }
}

pub(crate) fn command(namespace: &str, arguments: &str) -> String {
    if namespace == Name::default_namespace().as_str() {
        return format!("quorate {arguments}");
    }
    format!("quorate {arguments} -n {namespace}")
}

/// The verdict on each service of a stack, by name. Failures up to `since_revision` do not count.
#[must_use]
pub fn services(
    view: &State,
    namespace: &Name,
    stack: &str,
    since_revision: u64,
    now: Timestamp,
) -> Vec<StackServiceStatus> {
    let mut statuses = own_verdicts(view, namespace, stack, since_revision, now);
    succession::annotate(view, namespace, &mut statuses);
    statuses
}

/// The same by their own tasks alone, whatever they have yet to take over.
pub(crate) fn own_verdicts(
    view: &State,
    namespace: &Name,
    stack: &str,
    since_revision: u64,
    now: Timestamp,
) -> Vec<StackServiceStatus> {
    let observed: Vec<_> =
        observation::jobs(view, namespace, stack).map(|job| observation::of(view, job, now)).collect();
    verdict::services(&observed, since_revision, now)
}

/// The same for one job, whether or not it is in a stack.
#[must_use]
pub fn verdict_on_job(
    view: &State,
    job: &Job,
    since_revision: u64,
    now: Timestamp,
) -> Option<StackServiceStatus> {
    verdict::of_job(observation::of(view, job, now), since_revision, now)
}

/// The status of a stack. `None` if it has neither a service nor a running operation.
#[must_use]
pub fn report(view: &State, namespace: &Name, name: &str, inputs: Inputs<'_>) -> Option<Report> {
    let jobs: Vec<&Job> = observation::jobs(view, namespace, name).collect();
    let is_operating = view.running_intents_of(namespace.as_str(), name).next().is_some();
    let subject = Subject { namespace, name, jobs: &jobs, is_operating, checks: CHECKS };
    (!jobs.is_empty() || is_operating).then(|| judge(view, &subject, inputs))
}

/// The status of one job, whether or not it is in a stack, by the same rules.
#[must_use]
pub fn report_on_job(view: &State, job: &Job, inputs: Inputs<'_>) -> Report {
    let name = job.spec().map_or("", |spec| spec.job_options.stack.as_str());
    let subject =
        Subject { namespace: &job.namespace, name, jobs: &[job], is_operating: false, checks: JOB_CHECKS };
    judge(view, &subject, inputs)
}

fn judge<'a>(view: &'a State, subject: &Subject<'a>, inputs: Inputs<'a>) -> Report {
    let Subject { namespace, name, jobs, is_operating, checks } = *subject;
    let observed: Vec<_> = jobs.iter().map(|job| observation::of(view, job, inputs.now)).collect();
    let verdicts_since = |revision| {
        let mut statuses = verdict::services(&observed, revision, inputs.now);
        succession::annotate(view, namespace, &mut statuses);
        statuses
    };
    let verdicts = verdicts_since(0);
    let groups = with_bare_jobs(groups::of_jobs(view, namespace.as_str(), jobs), jobs);
    let (groups_without_data, volumes) = groups.into_iter().partition(|group| group.volumes.is_empty());

    let mut stack = Stack {
        view,
        namespace,
        name,
        inputs,
        services: Vec::new(),
        guests: Vec::new(),
        volumes,
        groups_without_data,
    };
    let mut status = StackStatus {
        namespace: namespace.to_string(),
        name: name.to_owned(),
        revision: view.stack_revision(namespace, name).map_or(0, |revision| revision.number.into()),
        ..StackStatus::default()
    };
    let by_name: BTreeMap<&str, _> =
        jobs.iter().zip(&observed).map(|(job, (shown, _))| (job.name.as_str(), (*job, shown))).collect();
    for one in &verdicts {
        let Some(&(job, shown)) = by_name.get(one.job.as_str()) else { continue };
        let Some(spec) = job.spec() else { continue };
        verdict::words::count(&mut status, shown, one);
        let list = if one.container.is_empty() { &mut stack.services } else { &mut stack.guests };
        list.push(Service { name: &one.name, job, spec, status: one });
    }

    let conditions = conditions(&stack, checks);
    status.set_health(health(&stack, &conditions, is_operating));
    status.services = match inputs.since_revision {
        0 => verdicts,
        revision => verdicts_since(revision),
    };
    Report { status, conditions }
}

fn conditions(stack: &Stack<'_>, checks: &[(&'static str, Check)]) -> Vec<Condition> {
    let mut all = Vec::new();
    for (kind, check) in checks {
        all.extend(check(stack).into_iter().map(|condition| condition.of_kind(kind)));
    }
    all.sort_by_key(|condition| Reverse(condition.severity));
    all
}

fn health(stack: &Stack<'_>, conditions: &[Condition], is_operating: bool) -> StackHealth {
    let is_paused = stack.services_and_guests().any(|one| one.status.verdict() == ServiceVerdict::Paused);
    match conditions.first().map(|worst| worst.severity) {
        Some(Severity::Down) => StackHealth::Down,
        _ if stack.is_stopped() && !is_operating => StackHealth::Stopped,
        Some(Severity::Degraded) => StackHealth::Degraded,
        Some(Severity::Pending) => StackHealth::Progressing,
        _ if is_operating => StackHealth::Progressing,
        _ if is_paused => StackHealth::Paused,
        _ => StackHealth::Healthy,
    }
}
