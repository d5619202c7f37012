//! Standby settings that cannot take effect. They are found from the moment they are set, before a volume exists.

use quorate_model::{
    Job, Name, Node,
    protection::{promotion_limit, standby_interval},
};
use quorate_state::{
    State,
    pb::NodeStorage,
    volume::{
        VolumePolicy, disks,
        groups::{self, Group},
        policies, standby,
    },
};

use super::Protected;
use crate::volumes::coverage;
use crate::volumes::{destination, first_name};

/// A sentence for each standby setting of a stack that cannot take effect, and for what a promotion can break.
#[must_use]
pub fn of_stack(view: &State, namespace: &Name, stack: &str) -> Vec<String> {
    let is_member = |job: &&Job| job.spec().is_some_and(|spec| spec.job_options.stack == stack);
    let jobs = view.jobs_by_name(Some(namespace), None).filter_map(|job| view.job(job.id)).map(AsRef::as_ref);
    let jobs: Vec<&Job> = jobs.filter(is_member).filter(|job| job.status.wants_tasks()).collect();
    let mut warnings = of_jobs(view, namespace.as_str(), &jobs);
    warnings.extend(crate::survival::caveats(view, namespace.as_str(), &jobs));
    warnings
}

/// The settings of some jobs of a namespace that cannot take effect.
#[must_use]
pub fn of_jobs<'a>(view: &'a State, namespace: &str, jobs: &[&'a Job]) -> Vec<String> {
    let groups = groups::of_jobs(view, namespace, jobs);
    let groups = with_bare_jobs(groups, jobs);
    groups.iter().flat_map(|group| of_group(view, namespace, group)).collect()
}

/// The same for the volumes that a policy applies to.
#[must_use]
pub fn of_policy(view: &State, policy: &VolumePolicy) -> Vec<String> {
    let VolumePolicy { namespace, stack, volume, .. } = policy;
    if policy.standby.is_none() {
        return Vec::new();
    }
    if !volume.is_empty() {
        return of_group(view, namespace, &Group::containing(view, namespace, volume));
    }
    let is_in_scope = |group: &&Group<'_>| {
        let of_jobs = group.jobs.iter().filter_map(|job| Some(&job.spec()?.job_options.stack));
        let mut stacks = group.volumes.iter().map(|record| &record.spec().stack).chain(of_jobs);
        stack.is_empty() || stacks.any(|one| one == stack)
    };
    let groups = groups::of_namespace(view, namespace);
    let mut all: Vec<String> =
        groups.iter().filter(is_in_scope).flat_map(|group| of_group(view, namespace, group)).collect();
    if all.is_empty() {
        // The policy is also for the volumes that are yet to come.
        let future = Group::default();
        let options = policy.standby.clone().unwrap_or_default();
        let interval = standby_interval(&options);
        let protected =
            interval.map(|interval| Protected { view, namespace, group: &future, options, interval });
        let obstacle = protected.and_then(|protected| protected.obstacle());
        all.extend(obstacle.map(|why| format!("no volume can get a standby copy: {why}")));
    }
    all
}

/// Adds a group without volumes for each job that asks for a standby copy and is in none, since its mounts are left out.
#[must_use]
pub fn with_bare_jobs<'a>(mut groups: Vec<Group<'a>>, jobs: &[&'a Job]) -> Vec<Group<'a>> {
    for job in jobs.iter().copied() {
        let asks = job.spec().is_some_and(|spec| spec.has_standby_settings());
        if asks && !groups.iter().flat_map(|group| &group.jobs).any(|member| member.id == job.id) {
            groups.push(Group { jobs: vec![job], ..Group::default() });
        }
    }
    groups
}

/// What a message about a group begins with: its first volume, or else its job.
#[must_use]
pub fn subject(group: &Group<'_>) -> String {
    match (first_name(group), group.jobs.first()) {
        ("", Some(job)) => format!("job {}", job.name),
        (name, _) => format!("volume {name}"),
    }
}

/// Why a group that asks for a standby copy cannot get one.
#[must_use]
pub fn obstacle<'a>(view: &'a State, namespace: &str, group: &Group<'a>) -> Option<String> {
    Protected::new(view, namespace, group)?.obstacle()
}

/// Why the copy of a group, even if it is current, gives less than its settings ask for.
#[must_use]
pub fn limitations<'a>(view: &'a State, namespace: &str, group: &Group<'a>) -> Vec<String> {
    Protected::new(view, namespace, group).map(|protected| protected.limitations()).unwrap_or_default()
}

fn of_group<'a>(view: &'a State, namespace: &str, group: &Group<'a>) -> Vec<String> {
    let Some(protected) = Protected::new(view, namespace, group) else {
        // With another kind of copy, the status shows the conversion.
        let is_converted = super::conversion::is_due(view, namespace, group);
        let text = "its data will leave its synchronous disk, which restarts its tasks once";
        return Vec::from_iter(is_converted.then(|| format!("{}: {text}", subject(group))));
    };
    let obstacle = protected.obstacle().filter(|_| group.names().next().is_some());
    let missing = obstacle.map(|why| format!("it cannot get a standby copy: {why}"));
    let subject = subject(group);
    missing.into_iter().chain(protected.limitations()).map(|text| format!("{subject}: {text}")).collect()
}

impl Protected<'_, '_> {
    /// Why the group cannot get a copy, whether or not its volumes exist.
    pub(super) fn obstacle(&self) -> Option<String> {
        let (view, group) = (self.view, self.group);
        if let Some(why) = group.immovable(view).or_else(|| self.unknown_node()) {
            return Some(why);
        }
        if group.volumes.is_empty() {
            return self.too_few_nodes();
        }
        if self.options.sync && super::conversion::is_due(view, self.namespace, group) {
            return self.conversion_obstacle();
        }
        let sets = standby::sets(view, group);
        let has_copy = sets.iter().any(|set| set.matches(group) && set.is_available(view));
        if has_copy || super::is_being_created(view, group) { None } else { self.choose(&sets).err() }
    }

    /// Volumes that have no node yet need two.
    fn too_few_nodes(&self) -> Option<String> {
        let lacks_support =
            |node: &Node| self.options.sync.then(|| disks::obstacle(self.view, node)).flatten();
        let unfit = |node: &Node| {
            let has_storage = self.view.get::<NodeStorage>(node.name.as_str()).is_some();
            if !node.takes_tasks() {
                Some("accepts no new tasks".to_owned())
            } else if !has_storage || !node.facts.meets_floor() {
                Some("needs Docker and a current agent".to_owned())
            } else {
                destination::excluded(self.group, node).or_else(|| lacks_support(node))
            }
        };
        let nodes = || self.view.nodes().map(AsRef::as_ref);
        let wanted = nodes().find(|node: &&Node| Some(node.name.as_str()) == self.wanted_node());
        if let Some((node, why)) = wanted.and_then(|node| Some((node, unfit(node)?))) {
            return Some(format!("node {}, which standby.node names, {why}", node.name));
        }
        let fit: Vec<String> = nodes()
            .filter(|node: &&Node| unfit(node).is_none())
            .take(2)
            .map(|node| node.name.to_string())
            .collect();
        let unsupported =
            nodes().find_map(|node: &Node| Some(format!("node {} {}", node.name, lacks_support(node)?)));
        match fit.as_slice() {
            [] | [_] if unsupported.is_some() => unsupported,
            [] => Some("it needs two nodes that can run its tasks, and there is none".to_owned()),
            [only] => Some(format!("it needs two nodes that can run its tasks, and there is only {only}")),
            _ => None,
        }
    }

    pub(super) fn limitations(&self) -> Vec<String> {
        let active: Vec<&Job> =
            self.group.jobs.iter().copied().filter(|job| job.status.wants_tasks()).collect();
        let is_promised = policies::is_promised(self.view, self.group);
        let is_unfenced =
            |job: &&&Job| !is_promised && job.spec().is_some_and(|spec| !spec.single_instance());
        let is_promoted = promotion_limit(&self.options).is_some() && self.group.names().next().is_some();
        let unfenced = active.iter().filter(|_| is_promoted).filter(is_unfenced).map(|job| {
            format!(
                "its standby copy cannot be promoted automatically while job {} runs, which does not set onNodeLoss.singleInstance",
                job.name
            )
        });
        let left_out = coverage::left_out(self.view, self.namespace, &active);
        unfenced.chain(left_out.iter().filter(|one| !one.is_declared).map(ToString::to_string)).collect()
    }
}
