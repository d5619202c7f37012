//! What a revision records of a stack's jobs.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use quorate_model::{JobSpec, JobStatus, Name, image::PREFIX, secret::DataKind, stack::STACK_LABEL};
use quorate_proto::api;

use crate::{
    State,
    pb::{NetworkRecord, StackJob, StackRevision},
    secret::DataId,
};

/// The spec that a job had in a revision. `None` if it is malformed.
#[must_use]
pub fn decode_spec(job: &StackJob) -> Option<JobSpec> {
    api::JobSpec::decode(job.spec.clone()).ok()?.try_into().ok()
}

/// The versions of the secrets or configs that a revision uses, by name.
#[must_use]
pub fn versions(revision: &StackRevision, kind: DataKind) -> &BTreeMap<String, u32> {
    match kind {
        DataKind::Secret => &revision.secrets,
        DataKind::Config => &revision.configs,
    }
}

/// Whether applying the stack as it is would add no revision.
#[must_use]
pub fn is_recorded(state: &State, namespace: &Name, stack: &str) -> bool {
    unrecorded(state, namespace, stack).is_none()
}

/// The stack as it is, if it has services and differs from its newest revision.
pub(super) fn unrecorded(state: &State, namespace: &Name, stack: &str) -> Option<StackRevision> {
    let current = snapshot(state, namespace, stack);
    let is_same = state.stack_revision(namespace, stack).is_some_and(|newest| are_same(newest, &current));
    (!is_same && !current.jobs.is_empty()).then_some(current)
}

/// Stopping, starting and restarting jobs makes no difference here.
pub(super) fn are_same(one: &StackRevision, other: &StackRevision) -> bool {
    // The specs do not pin the secrets of routes.
    one.secrets == other.secrets
        && one.jobs.iter().map(|job| &job.spec).eq(other.jobs.iter().map(|job| &job.spec))
}

/// The names of the jobs that differ, or that only one side has.
pub(crate) fn changed_jobs(old: &[StackJob], new: &[StackJob]) -> Vec<String> {
    let old: BTreeSet<_> = old.iter().map(|job| (&job.name, &job.spec)).collect();
    let new: BTreeSet<_> = new.iter().map(|job| (&job.name, &job.spec)).collect();
    let mut names: Vec<String> = old.symmetric_difference(&new).map(|(name, _)| (*name).clone()).collect();
    names.dedup();
    names
}

/// The stack as it is, in the form of a revision without a number. A job that only awaits its successors has no part in it.
#[must_use]
pub fn snapshot(state: &State, namespace: &Name, stack: &str) -> StackRevision {
    let mut revision = StackRevision {
        namespace: namespace.to_string(),
        stack: stack.to_owned(),
        ..StackRevision::default()
    };
    let mut uploads = BTreeSet::new();
    let mut networks = BTreeSet::new();
    for job in state.stack_services(namespace, stack).filter(|job| !state.is_retiring(job)) {
        let Some(spec) = job.spec() else { continue };
        revision.jobs.push(StackJob {
            name: job.name.to_string(),
            version: job.version.0,
            spec: api::JobSpec::from(&**spec).encode_to_vec().into(),
            stopped: job.status == JobStatus::Stopped,
        });
        add_data(state, spec, &mut revision);
        uploads.extend(spec.uploads().filter(|name| name.starts_with(PREFIX)));
        networks.extend(spec.task_options.networks.iter().map(|network| network.name.as_str()));
    }
    revision.uploads = uploads.into_iter().map(str::to_owned).collect();
    revision.networks = networks
        .into_iter()
        .filter_map(|name| state.network(namespace.as_str(), name))
        .filter(|network| network.labels.get(STACK_LABEL).is_some_and(|owner| owner == stack))
        .map(|network| NetworkRecord { id: 0, created_ms: 0, ..network.clone() })
        .collect();
    revision
}

/// The credentials of registries and backups are left out: an earlier value of those is of no use.
fn add_data(state: &State, spec: &JobSpec, revision: &mut StackRevision) {
    let mut add = |kind: DataKind, name: &str, version: u32| {
        let all = if kind == DataKind::Secret { &mut revision.secrets } else { &mut revision.configs };
        let newest = all.entry(name.to_owned()).or_default();
        *newest = version.max(*newest);
    };
    for container in spec.containers.values() {
        for reference in container.references().filter(|one| !container.only_pulls_with(&one.key())) {
            if let Some(version) = container.pinned_version(&reference) {
                add(reference.kind, reference.name(), version);
            }
        }
    }
    for name in route_secrets(spec) {
        let id = DataId { kind: DataKind::Secret, namespace: spec.namespace.as_str(), name };
        if let Ok(record) = id.record(state) {
            add(id.kind, name, record.version);
        }
    }
}

/// The names of the secrets that hold the certificates and users of a job's routes.
pub fn route_secrets(spec: &JobSpec) -> impl Iterator<Item = &str> {
    let certificates =
        spec.job_options.routes.iter().filter_map(|route| Some(route.tls.as_ref()?.secret.as_str()));
    certificates.filter(|name| !name.is_empty()).chain(spec.user_secrets().map(|(_, name)| name))
}
