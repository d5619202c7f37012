//! How a stack differs from what its source has deployed. An automatic image update advances the deployed revision, and so
//! is no drift.

use quorate_model::{Job, JobKind, JobSpec, JobStatus, Name, secret::DataKind};
use quorate_state::{
    State,
    pb::{SourceRecord, StackRevision},
    secret::DataId,
    source::running,
    stack::{decode_spec, snapshot, versions},
};

const MAX_CHANGES: usize = 50;

/// One line for each change. Empty while the differences are those of a run.
pub(super) fn of(view: &State, source: &SourceRecord) -> Vec<String> {
    let Ok(namespace) = source.namespace.parse::<Name>() else { return Vec::new() };
    if source.deployed_commit.is_empty() || source.is_unsettled || running(source).is_some() {
        return Vec::new();
    }
    let Some(deployed) = view.source_baseline(source) else {
        return vec!["the deployed stack was removed".to_owned()];
    };
    let specs: Vec<JobSpec> = deployed.jobs.iter().filter_map(decode_spec).collect();
    let mut changes = Vec::new();
    for job in view.stack_services(&namespace, &source.name).filter(|job| !view.is_retiring(job)) {
        let recorded = specs.iter().find(|spec| spec.name == job.name);
        let found = recorded.map_or_else(|| vec!["added".to_owned()], |spec| of_job(view, job, spec));
        changes.extend(found.iter().map(|change| format!("job {} was {change}", job.name)));
    }
    let current = snapshot(view, &namespace, &source.name);
    for spec in &specs {
        let exists = current.jobs.iter().any(|job| job.name == spec.name.as_str());
        // The cluster itself purges batches that have finished.
        let is_one_shot = spec.kind.is_batch() && !spec.is_template();
        if !exists && !is_one_shot {
            changes.push(format!("job {} was removed", spec.name));
        }
    }
    for kind in [DataKind::Secret, DataKind::Config] {
        changes.extend(rotations(view, kind, &deployed, &current));
    }
    if changes.len() > MAX_CHANGES {
        let rest = changes.split_off(MAX_CHANGES);
        changes.push(format!("and {} more", rest.len()));
    }
    changes
}

fn of_job(view: &State, job: &Job, recorded: &JobSpec) -> Vec<String> {
    let Some(spec) = job.spec() else { return Vec::new() };
    let mut changes = Vec::new();
    // Whatever is no drift, or has its own line, is made equal before the specs are compared.
    let mut rest = JobSpec::clone(spec);
    if let (JobKind::Service { replicas: old }, JobKind::Service { replicas: new }) =
        (recorded.kind, spec.kind)
        && old != new
    {
        changes.push(format!("scaled from {old} to {new}"));
        rest.kind = recorded.kind;
    }
    for (name, container) in &mut rest.containers {
        let Some(old) = recorded.containers.get(name) else { continue };
        container.options.pinned_versions.clone_from(&old.options.pinned_versions);
        if old.digest.is_none() {
            container.digest.clone_from(&old.digest);
        }
    }
    if rest != *recorded {
        changes.push("changed".to_owned());
    }
    if job.status == JobStatus::Stopped {
        changes.push("stopped".to_owned());
    } else if view.tasks_of(job.id).any(|task| task.is_live() && task.status.is_suspended()) {
        changes.push("stopped or paused".to_owned());
    }
    changes
}

/// It compares values, because a rollback stores an earlier value as a new version.
fn rotations(view: &State, kind: DataKind, deployed: &StackRevision, current: &StackRevision) -> Vec<String> {
    let mut changes = Vec::new();
    for (name, old) in versions(deployed, kind) {
        let id = DataId { kind, namespace: &deployed.namespace, name };
        let value = |version: u32| {
            let content = id.version(view, Some(version)).ok()?.content.as_ref()?;
            Some(if kind == DataKind::Secret { &content.fingerprint } else { &content.data })
        };
        if versions(current, kind).get(name).is_some_and(|new| new != old && value(*new) != value(*old)) {
            changes.push(format!("{kind} {name} was rotated"));
        }
    }
    changes
}
