//! The jobs against which the drift of a source's stack is measured.
//!
//! A revision records every job as it is. One that a run has left alone may have been changed by hand, and that change
//! must not become part of what the source has deployed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{secret::DataKind, stack::is_labelled};

use crate::{
    State,
    pb::{SourceRecord, StackJob, StackRevision},
    secret::DataId,
    stack::decode_spec,
};

impl State {
    /// The stack as its source has deployed it.
    #[must_use]
    pub fn source_baseline(&self, source: &SourceRecord) -> Option<StackRevision> {
        let mut baseline = self.deployed_revision(source)?.clone();
        for drifted in &source.drifted_jobs {
            baseline.jobs.retain(|job| job.name != drifted.name);
            if !drifted.spec.is_empty() {
                baseline.jobs.push(drifted.clone());
                restore_versions(self, drifted, &mut baseline);
            }
        }
        Some(baseline)
    }
}

/// An external secret or config is not the commit's, so the version that it had then is of no concern.
fn restore_versions(state: &State, job: &StackJob, baseline: &mut StackRevision) {
    let (Some(spec), Ok(stack)) = (decode_spec(job), baseline.stack.parse()) else { return };
    for container in spec.containers.values() {
        for reference in container.references().filter(|one| !container.only_pulls_with(&one.key())) {
            let id =
                DataId { kind: reference.kind, namespace: spec.namespace.as_str(), name: reference.name() };
            let is_own = id.record(state).is_ok_and(|record| is_labelled(&record.labels, &stack));
            let Some(version) = container.pinned_version(&reference).filter(|_| is_own) else { continue };
            let versions =
                if id.kind == DataKind::Secret { &mut baseline.secrets } else { &mut baseline.configs };
            versions.insert(id.name.to_owned(), version);
        }
    }
}

/// Makes revision `number` the deployed one. The jobs that were left alone keep their earlier baseline.
pub(super) fn advance(
    state: &State,
    source: &mut SourceRecord,
    number: u32,
    is_left_alone: impl Fn(&str) -> bool,
) {
    let old = state.source_baseline(source);
    source.deployed_revision = number;
    source.drifted_jobs.clear();
    let (Some(old), Some(new)) = (old, state.deployed_revision(source)) else { return };
    let by_name = |jobs: &[StackJob]| -> BTreeMap<String, StackJob> {
        jobs.iter().map(|job| (job.name.clone(), job.clone())).collect()
    };
    let old = by_name(&old.jobs);
    let new = by_name(&new.jobs);
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    for name in names.into_iter().filter(|name| is_left_alone(name)) {
        let before = old.get(name);
        if before.map(|job| &job.spec) != new.get(name).map(|job| &job.spec) {
            let foreign = || StackJob { name: name.clone(), ..StackJob::default() };
            source.drifted_jobs.push(before.cloned().unwrap_or_else(foreign));
        }
    }
}
