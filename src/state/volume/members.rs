//! Services that are each one member of an application that replicates its own data, such as three etcd services.
//!
//! Such a member waits for its node. Unlike a [replica](super::replicated), it is never started empty or stopped for a drain.

use quorate_model::{Job, JobKind, JobSpec, JobStatus, machine::proxy::Program};

use super::groups::Group;
use crate::State;

fn is_member(spec: &JobSpec) -> bool {
    matches!(spec.kind, JobKind::Service { .. }) && spec.member_volumes().next().is_some()
}

/// Without the tag, because members are upgraded one at a time.
fn image_name(spec: &JobSpec) -> Option<&str> {
    Some(Program::of(spec, spec.main_container()?).image_name_and_tag().0)
}

/// The other members: the services of the stack with the same image, and with replicated volumes of their own.
#[must_use]
pub fn peers<'a>(state: &'a State, spec: &JobSpec) -> Vec<&'a Job> {
    if !is_member(spec) || spec.job_options.stack.is_empty() {
        return Vec::new();
    }
    let is_own = |name: &str| spec.member_volumes().any(|own| own.source == name);
    let is_peer = |other: &JobSpec| {
        let has_own_data = other.member_volumes().all(|request| !is_own(request.source));
        other.name != spec.name && is_member(other) && has_own_data && image_name(other) == image_name(spec)
    };
    let jobs = state.stack_jobs(&spec.namespace, &spec.job_options.stack).map(AsRef::as_ref);
    jobs.filter(|job: &&Job| {
        job.status != JobStatus::Purging && job.spec().is_some_and(|other| is_peer(other))
    })
    .collect()
}

/// Whether the application goes on with only `serving` of its `total` members. A synchronous one needs a majority.
#[must_use]
pub fn suffice(spec: &JobSpec, serving: usize, total: usize) -> bool {
    let is_synchronous = spec.member_volumes().any(|volume| volume.options.is_synchronous());
    2 * serving > total || (2 * serving == total && !is_synchronous)
}

/// Whether a member has a task that is ready.
#[must_use]
pub fn serves(state: &State, member: &Job) -> bool {
    state.tasks_of(member.id).any(|task| state.is_ready(task))
}

/// Whether enough other members serve now to do without this one.
#[must_use]
pub fn is_dispensable(state: &State, spec: &JobSpec) -> bool {
    let peers = peers(state, spec);
    suffice(spec, peers.iter().filter(|peer| serves(state, peer)).count(), peers.len() + 1)
}

/// Whether other members have all the data of a group.
#[must_use]
pub fn covers(state: &State, group: &Group<'_>) -> bool {
    group.jobs.iter().filter_map(|job| job.spec()).filter(|spec| is_member(spec)).any(|spec| {
        let is_replicated = |name: &str| spec.member_volumes().any(|request| request.source == name);
        group.names().next().is_some() && group.names().all(is_replicated) && !peers(state, spec).is_empty()
    })
}

/// The nodes with data of the others, which a member without data must avoid. Empty if that would leave it no node.
pub(super) fn nodes_to_avoid(state: &State, spec: &JobSpec) -> Vec<String> {
    let homes = |member: &JobSpec| -> Vec<String> {
        let records =
            member.member_volumes().filter_map(|one| state.volume(spec.namespace.as_str(), one.source));
        records.filter_map(|record| record.home().map(str::to_owned)).collect()
    };
    if !is_member(spec) || !homes(spec).is_empty() {
        return Vec::new();
    }
    let others = peers(state, spec).into_iter().filter_map(|job| job.spec());
    let taken: Vec<String> = others.flat_map(|other| homes(other)).collect();
    let mut usable =
        state.nodes().filter(|node| node.takes_tasks() && spec.placement.violated_by(node).is_none());
    let has_free_node = usable.any(|node| taken.iter().all(|home| home != node.name.as_str()));
    if has_free_node { taken } else { Vec::new() }
}
