//! What the promotion of a standby copy can break in an application, although every service comes back.
//!
//! `up` and `check` only warn of this, because the cluster cannot know how an application uses its data.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    Job, JobId, JobSpec,
    explain::abbreviate,
    protection::{promotion_limit, standby_interval},
};
use quorate_state::{
    State,
    volume::{
        data_groups,
        groups::{self, Group},
        locations::mounts,
        members, policies,
    },
};
use quorate_wire::api::SurvivalGap;

use super::{
    baseline::{Baseline, Service},
    gap::{Gap, Kind},
    software,
};
use crate::{stack::service_name, volumes::first_name};

/// The caveats of the services in a report, each with the first job that it concerns.
pub(super) fn of_services(baseline: &Baseline<'_>) -> Vec<(JobId, Gap)> {
    let mut stacks = BTreeMap::<_, Vec<&Service<'_>>>::new();
    for service in &baseline.services {
        let stack = service.spec.job_options.stack.as_str();
        let lone_job = stack.is_empty().then_some(service.job.id);
        stacks.entry((service.job.namespace.as_str(), stack, lone_job)).or_default().push(service);
    }
    let mut all = Vec::new();
    for ((namespace, ..), mut services) in stacks {
        services.sort_by_key(|service| service.job.name.clone());
        let jobs: Vec<&Job> = services.iter().map(|service| service.job).collect();
        let groups = services.iter().flat_map(|service| baseline.groups_of(service));
        all.extend(Stack::new(baseline.view, namespace, &jobs, groups).caveats());
    }
    all
}

/// The caveats of a stack's jobs as sentences. They are found before the volumes exist.
pub(crate) fn warnings<'a>(view: &'a State, namespace: &str, jobs: &[&'a Job]) -> Vec<String> {
    let groups = groups::of_jobs(view, namespace, jobs);
    let caveats = Stack::new(view, namespace, jobs, groups.iter()).caveats();
    caveats.into_iter().map(|(_, gap)| format!("{}: {}", gap.message, gap.remedy)).collect()
}

/// What the summary of a report that passes must add.
pub(super) fn qualifiers(gaps: &[SurvivalGap]) -> impl Iterator<Item = String> {
    let texts = [
        (Kind::Replication, "; a failover can break a service that replicates its own data"),
        (Kind::Consistency, "; its volumes can return from different moments"),
    ];
    let found = texts.into_iter().filter(|(kind, _)| gaps.iter().any(|gap| gap.kind == kind.as_str()));
    found.map(|(_, text)| text.to_owned())
}

struct Stack<'a> {
    view: &'a State,
    jobs: Vec<(&'a Job, &'a JobSpec)>,
    /// The groups that a failover takes back to an earlier moment.
    rolled_back: Vec<&'a Group<'a>>,
}

fn is_written(group: &Group<'_>) -> bool {
    let is_undeclared =
        group.volumes.iter().any(|one| !one.spec().location.is_empty() || one.spec().image.is_some());
    let writes = |spec: &JobSpec| spec.volume_requests().any(|request| mounts::is_written(spec, request.key));
    is_undeclared || group.jobs.iter().filter_map(|job| job.spec()).any(|spec| writes(spec))
}

fn has_job(group: &Group<'_>, job: &Job) -> bool {
    group.jobs.iter().any(|one| one.id == job.id)
}

fn names(jobs: &[&Job]) -> String {
    abbreviate(&Vec::from_iter(jobs.iter().map(|job| service_name(job).to_owned())))
}

impl<'a> Stack<'a> {
    fn new(
        view: &'a State,
        namespace: &str,
        jobs: &[&'a Job],
        groups: impl Iterator<Item = &'a Group<'a>>,
    ) -> Self {
        let mut seen = BTreeSet::new();
        let is_promoted = |group: &&Group<'a>| {
            let options = policies::standby(view, namespace, group);
            standby_interval(&options).and(promotion_limit(&options)).is_some()
                && !options.sync
                && group.immovable(view).is_none()
        };
        let distinct = groups.filter(|group| seen.insert(first_name(group).to_owned()));
        Self {
            view,
            jobs: jobs.iter().copied().filter_map(|job| Some((job, &**job.spec()?))).collect(),
            rolled_back: distinct.filter(|group| is_written(group)).filter(is_promoted).collect(),
        }
    }

    fn caveats(&self) -> Vec<(JobId, Gap)> {
        if self.rolled_back.is_empty() {
            return Vec::new();
        }
        let specs: Vec<&JobSpec> = self.jobs.iter().map(|(_, spec)| *spec).collect();
        let mut by_cause = BTreeMap::<(String, String), Vec<&Job>>::new();
        let mut ordinary = Vec::new();
        for ((job, spec), software) in self.jobs.iter().copied().zip(software::recognize(&specs)) {
            let Some(group) = self.rolled_back.iter().find(|group| has_job(group, job)) else { continue };
            match self.member_caveat(spec, software, group) {
                Some(cause) => by_cause.entry(cause).or_default().push(job),
                None => ordinary.extend(data_groups::can_join(self.view, spec).then_some(job)),
            }
        }
        let of_members = by_cause.into_iter().filter_map(|((subject, remedy), jobs)| {
            let message =
                format!("a failover takes {} back to older data, which can break {subject}", names(&jobs));
            Some((jobs.first()?.id, Gap::warning(Kind::Replication, message, remedy)))
        });
        of_members.chain(self.different_moments(&ordinary)).collect()
    }

    /// For a job that replicates its own data, what it is and how to keep `group` from being rolled back.
    fn member_caveat(
        &self,
        spec: &JobSpec,
        software: Option<&str>,
        group: &Group<'_>,
    ) -> Option<(String, String)> {
        let has_replicas = spec.kind.width() > 1;
        let has_peers =
            spec.declares_replication() && (has_replicas || !members::peers(self.view, spec).is_empty());
        let subject = match software {
            Some(name) => format!("a member of {name}"),
            None if has_peers => "a service that replicates its own data".to_owned(),
            None => return None,
        };
        let remedy = if !spec.declares_replication() {
            let per_slot = if has_replicas { "perSlot: true, " } else { "" };
            format!(
                "keep the data in named volumes with x-quorate: {{{per_slot}replication: synchronous}} (or asynchronous), \
                 so that a member waits for its machine instead"
            )
        } else if !has_peers {
            "set replication on the volumes of all members, which must be services of this stack with one image".to_owned()
        } else if policies::is_promised(self.view, group) {
            "keep all that it writes in volumes with replication, including each VOLUME of its image"
                .to_owned()
        } else {
            "remove standby.autoPromote".to_owned()
        };
        Some((subject, remedy))
    }

    /// The caveat of `jobs` whose data is in several groups, unless the user has put each in a data group of its own.
    fn different_moments(&self, jobs: &[&'a Job]) -> Option<(JobId, Gap)> {
        let mut by_name = BTreeMap::<Option<&str>, Vec<&Group<'_>>>::new();
        for group in self.rolled_back.iter().copied() {
            let own: Vec<&Job> = jobs.iter().copied().filter(|job| has_job(group, job)).collect();
            if !own.is_empty() {
                let name = own.iter().find_map(|job| job.spec()?.data_group());
                by_name.entry(name).or_default().push(group);
            }
        }
        let (groups, remedy) = if by_name.contains_key(&None) {
            let remedy = "if they must agree, add placement: {dataGroup: main} to the stack's x-quorate";
            (by_name.into_values().flatten().collect(), remedy.to_owned())
        } else {
            by_name.into_values().find_map(|groups| Some((groups.clone(), gathering(&groups)?)))?
        };
        // A job that was scaled down has a further group for each former replica.
        let mut concerned = jobs.to_vec();
        concerned.retain(|job| groups.iter().any(|group| has_job(group, job)));
        let is_one_group = groups.iter().any(|group| concerned.iter().all(|job| has_job(group, job)));
        let first = concerned.first().filter(|_| !is_one_group)?;
        let message = format!(
            "after a failover, the data of {} can be from different moments and disagree",
            names(&concerned)
        );
        Some((first.id, Gap::warning(Kind::Consistency, message, remedy)))
    }
}

/// How to bring the parts of a data group to one node, if they are on several.
fn gathering(groups: &[&Group<'_>]) -> Option<String> {
    let home = groups.iter().find_map(|group| group.node())?;
    let apart = groups.iter().find(|group| group.node().is_some_and(|node| node != home))?;
    let volume = apart.volumes.first()?.spec();
    let arguments = format!("volume move {} {home}", volume.name);
    Some(format!(
        "a data group needs one machine, so run {}",
        crate::conditions::command(&volume.namespace, &arguments)
    ))
}
