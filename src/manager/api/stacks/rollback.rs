//! `RollbackStack`: turns a revision back into a request, which then passes every check of `ApplyStack`.

mod data;

use std::collections::BTreeSet;

use quorate_model::{Job, JobSpec, JobStatus, Name};
use quorate_state::{
    Receipt, State,
    pb::StackRevision,
    stack::{has_exited, rollback_target, was_healthy},
};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use super::{
    commit::{MAX_ATTEMPTS, changes_at, keeps_changing},
    input::Stack,
    origin, revisions,
};
use crate::{
    api::{JobApi, common::replayed},
    core::Core,
    request::{self, request_hash_of},
};

const DATA_STAYS: &str =
    "a rollback leaves data alone: volumes and databases stay as the later revision left them";

impl JobApi {
    pub(super) async fn roll_back(
        &self,
        request: pb::RollbackStackRequest,
    ) -> Result<pb::RollbackStackResponse, ApiError> {
        let namespace = pb::namespace(&request.namespace)?;
        let name = request::name("name", &request.name)?;
        let hash = || pb::fingerprint("RollbackStack", &request);
        let idempotency = request_hash_of(&request.request_id, hash)?.filter(|_| !request.validate_only);
        let mut view = self.core.view(None).await?;
        let pause_warning =
            origin::pause_warning(&view, &namespace, &name).filter(|_| request.origin.is_none());
        if let Some(record) = replayed(&view, idempotency.as_ref()) {
            let record = record?;
            let receipt = record.answer.clone()?;
            let services =
                view.stack_services(&namespace, name.as_str()).filter(|job| job.status.wants_tasks());
            let active: BTreeSet<&Name> = services.map(|job| &job.name).collect();
            let changes = changes_at(&view, (&namespace, &name), record.revision, |job| active.contains(job));
            let restored =
                if let Receipt::Resource { key, .. } = &receipt { key.parse().unwrap_or(0) } else { 0 };
            return Ok(response(
                self.stack_response((&namespace, &name), changes, record.revision, &receipt),
                restored,
                Vec::from_iter(pause_warning),
            ));
        }
        // Chosen once, so that two concurrent rollbacks do not undo each other.
        let number = choose(&view, &namespace, &name, request.number)?;
        for _ in 0..MAX_ATTEMPTS {
            let revision = revisions::find(&view, &namespace, &name, number)?;
            let only = origin::jobs_to_restore(&view, &request);
            let (mut stack, mut warnings) = request_for(&self.core, &view, revision, only)?;
            stack.rest.origin = request.origin;
            warnings.extend(pause_warning.clone());
            if request.validate_only {
                let stack_revision = revisions::find(&view, &namespace, &name, 0)?.number;
                let pb::PlanStackResponse { meta, changes, .. } = Box::pin(self.preview(stack, view)).await?;
                let planned = pb::ApplyStackResponse { meta, changes, stack_revision, ..Default::default() };
                return Ok(response(planned, number, warnings));
            }
            if let Some(applied) = Box::pin(self.try_commit(stack, view, &request.request_id, &hash)).await? {
                return Ok(response(applied, number, warnings));
            }
            view = self.core.view(None).await?;
        }
        Err(keeps_changing(&name))
    }
}

fn response(
    applied: pb::ApplyStackResponse,
    restored: u32,
    mut warnings: Vec<String>,
) -> pb::RollbackStackResponse {
    let pb::ApplyStackResponse { meta, changes, revision, operation, stack_revision, warnings: more } =
        applied;
    warnings.extend(more);
    warnings.push(DATA_STAYS.to_owned());
    pb::RollbackStackResponse { meta, changes, revision, operation, stack_revision, warnings, restored }
}

fn choose(view: &State, namespace: &Name, name: &Name, number: u32) -> Result<u32, ApiError> {
    revisions::find(view, namespace, name, number)?;
    if number != 0 {
        return Ok(number);
    }
    rollback_target(view, namespace, name.as_str()).map(|revision| revision.number).ok_or_else(|| {
        ApiError::new(
            Reason::WrongState,
            format!("stack {namespace}/{name} has no earlier revision to roll back to"),
        )
    })
}

/// The request that restores a revision, or `only` some of its jobs, and warnings about what it does not restore.
fn request_for(
    core: &Core,
    view: &State,
    revision: &StackRevision,
    only: Option<&[String]>,
) -> Result<(Stack, Vec<String>), ApiError> {
    let networks = revision.networks.iter().map(|network| pb::CreateNetworkRequest {
        name: network.name.clone(),
        internal: network.internal,
        labels: network.labels.clone(),
        ..Default::default()
    });
    let mut request = pb::StackSpec {
        namespace: revision.namespace.clone(),
        name: revision.stack.clone(),
        networks: networks.collect(),
        remove_orphans: true,
        // Only a pull replaces tasks for another digest of the same tag. No registry chooses these digests.
        pull: true,
        ..Default::default()
    };
    let mut warnings = Vec::new();
    let mut stopped = BTreeSet::new();
    let is_restored = |job: &String| only.is_none_or(|only| only.contains(job));
    let namespace = pb::namespace(&revision.namespace)?;
    let deployed = view.stack_services(&namespace, &revision.stack).map(|job| job.name.to_string());
    request.other_jobs.extend(deployed.filter(|job| !is_restored(job)));
    for recorded in revision.jobs.iter().filter(|recorded| is_restored(&recorded.name)) {
        let mut spec = revisions::spec_of(recorded)?;
        let job = view.job_named(&spec.namespace, &spec.name).map(AsRef::as_ref);
        let current = job.and_then(Job::spec).map(AsRef::as_ref);
        let is_changed = current.is_none_or(|current| !current.runs_like(&spec));
        let is_batch = spec.kind.is_batch() && !spec.is_template();
        // An old migration could damage newer data. Only a run that has failed or is unfinished is replaced, since the
        // stack cannot come up with it.
        let would_run_again = if is_batch {
            job.is_none_or(|job| !matches!(job.status, JobStatus::Active | JobStatus::Failed))
        } else {
            recorded.stopped && job.is_some_and(|job| has_exited(view, job))
        };
        if would_run_again {
            if is_changed {
                warnings.push(format!(
                    "one-shot job {} is not rolled back, because it would run again",
                    spec.name
                ));
            }
            request.other_jobs.push(recorded.name.clone());
            continue;
        }
        if recorded.stopped && job.is_none_or(|job| job.status == JobStatus::Stopped) {
            stopped.insert(spec.name.clone());
        }
        if is_batch && is_changed {
            warnings.push(format!(
                "one-shot job {} has not completed, so its earlier version runs in its place",
                spec.name
            ));
        }
        warnings.extend(current.and_then(|current| keep_protection(&mut spec, current)));
        warnings.extend(differences(view, &spec, current));
        request.jobs.push((&spec).into());
    }
    if only.is_none() && !was_healthy(view, revision) {
        warnings.push(format!("revision {} was not seen to be healthy", revision.number));
    }
    let mut stack =
        Stack { restores: revision.number, stopped, ..Stack::accept(Some(request), &Default::default())? };
    data::restore(core, view, revision, &mut stack, &mut warnings)?;
    Ok((stack, warnings))
}

/// Backups and standby copies belong to the data: an earlier retention would delete backups. Returns a warning if the
/// revision had other settings.
fn keep_protection(spec: &mut JobSpec, current: &JobSpec) -> Option<String> {
    let options = &mut spec.job_options;
    // Any other value would withdraw the standby copy and the fence.
    let drops_promise = current.survives_node_loss() && options.survive != current.job_options.survive;
    if drops_promise {
        options.survive.clone_from(&current.job_options.survive);
    }
    if options.backup == current.job_options.backup && options.standby == current.job_options.standby {
        return drops_promise.then(|| format!("job {} keeps survive: node-loss", spec.name));
    }
    options.backup.clone_from(&current.job_options.backup);
    options.standby.clone_from(&current.job_options.standby);
    // Automatic promotion depends on these.
    if options.standby.is_some() {
        options.on_node_loss.clone_from(&current.job_options.on_node_loss);
    }
    Some(format!("job {} keeps its current backup and standby settings", spec.name))
}

/// The ways in which a restored job will differ from what the user remembers.
fn differences(view: &State, spec: &JobSpec, current: Option<&JobSpec>) -> Vec<String> {
    let job = &spec.name;
    let mut warnings = Vec::new();
    let mounts =
        |spec: &JobSpec, volume: &str| spec.volume_requests().any(|request| request.source == volume);
    for dropped in
        current.iter().flat_map(|current| current.volume_requests()).filter(|one| !mounts(spec, one.source))
    {
        warnings.push(format!("job {job} no longer mounts volume {}, whose data is kept", dropped.source));
    }
    for added in
        spec.volume_requests().filter(|one| current.is_none_or(|current| !mounts(current, one.source)))
    {
        let name = added.name(spec, quorate_model::Slot(0));
        if !spec.kind.is_global() && view.volume(spec.namespace.as_str(), &name).is_none() {
            warnings.push(format!("volume {name} of job {job} was deleted, and starts empty"));
        }
    }
    for (name, container) in spec.containers.iter().filter(|(_, container)| container.digest.is_none()) {
        let deployed = current.and_then(|current| current.containers.get(name));
        let was_pinned_since =
            deployed.is_some_and(|one| one.image == container.image && one.digest.is_some());
        if let Some(tag) = container.image_tag().filter(|_| was_pinned_since) {
            warnings.push(format!(
                "image {tag} of job {job} is not rolled back, because the revision has no digest for it"
            ));
        }
    }
    warnings
}
