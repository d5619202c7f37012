//! `UpdateStackImages`: a pull of the deployed jobs, which passes every check of `ApplyStack`.
//!
//! The request has only the jobs whose images have moved, and no files. The state machine records such a change like an
//! automatic image update.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{Job, JobSpec, Name, job::SERVICE_LABEL, registry::canonical_tag, stack::guests};
use quorate_state::{State, source, stack::is_held_by_user};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use super::{
    commit::{MAX_ATTEMPTS, changes_at, keeps_changing},
    input::Stack,
};
use crate::{
    api::{JobApi, common::replayed},
    request::{self, request_hash_of},
};

impl JobApi {
    pub(super) async fn update_images(
        &self,
        request: pb::UpdateStackImagesRequest,
    ) -> Result<pb::UpdateStackImagesResponse, ApiError> {
        let namespace = pb::namespace(&request.namespace)?;
        let name = request::name("name", &request.name)?;
        let hash = || pb::fingerprint("UpdateStackImages", &request);
        let idempotency = request_hash_of(&request.request_id, hash)?.filter(|_| !request.validate_only);
        for _ in 0..MAX_ATTEMPTS {
            let view = self.core.view(None).await?;
            if let Some(record) = replayed(&view, idempotency.as_ref()) {
                let record = record?;
                let receipt = record.answer.clone()?;
                let was_edited = |job: &Name| {
                    view.job_named(&namespace, job).is_some_and(|job| job.edited >= record.revision)
                };
                let changes = changes_at(&view, (&namespace, &name), record.revision, was_edited);
                return Ok(response(self.stack_response(
                    (&namespace, &name),
                    changes,
                    record.revision,
                    &receipt,
                )));
            }
            let deployed = Deployed::find(&view, &namespace, &name)?;
            let tags = deployed.tags_of(&request.services)?;
            // The first lookup finds the jobs to write. Applying any other would start or retry it.
            let all = deployed.pull(&tags, |_| true)?;
            let found = Box::pin(self.prepare(all, view.clone(), &[])).await?.stack.jobs;
            let has_moved = |old: &JobSpec| {
                let digests =
                    |spec: &JobSpec| Vec::from_iter(spec.containers.values().map(|one| one.digest.clone()));
                found.iter().any(|new| new.name == old.name && digests(new) != digests(old))
            };
            let stack = deployed.pull(&tags, has_moved)?;
            let mut unchanged = pb::UpdateStackImagesResponse {
                meta: Some(self.core.meta(&view)),
                stack_revision: view
                    .stack_revision(&namespace, name.as_str())
                    .map_or(0, |newest| newest.number),
                ..Default::default()
            };
            if stack.jobs.is_empty() {
                unchanged.revision = if request.validate_only { 0 } else { view.applied().index.0 };
                unchanged.warnings = unresolved(&found);
                return Ok(unchanged);
            }
            if request.validate_only {
                let changes = Box::pin(self.preview(stack, view.clone())).await?.changes;
                return Ok(pb::UpdateStackImagesResponse { changes, ..unchanged });
            }
            if let Some(applied) =
                Box::pin(self.try_commit(stack, view.clone(), &request.request_id, &hash)).await?
            {
                return Ok(response(applied));
            }
        }
        Err(keeps_changing(&name))
    }
}

fn response(applied: pb::ApplyStackResponse) -> pb::UpdateStackImagesResponse {
    let pb::ApplyStackResponse { meta, changes, revision, operation, stack_revision, warnings } = applied;
    pb::UpdateStackImagesResponse { meta, changes, revision, operation, stack_revision, warnings }
}

/// A warning for each tag of which it is unknown whether it has moved.
fn unresolved(jobs: &[JobSpec]) -> Vec<String> {
    let containers = jobs.iter().flat_map(|spec| spec.containers.values());
    let tags: BTreeSet<&str> =
        containers.filter(|one| one.digest.is_none()).filter_map(|one| one.image_tag()).collect();
    tags.into_iter()
        .map(|tag| format!("image {tag} is not updated, because no node could look it up"))
        .collect()
}

/// The services of a stack.
struct Deployed<'a> {
    view: &'a State,
    namespace: &'a Name,
    name: &'a Name,
    jobs: Vec<(&'a Job, &'a JobSpec)>,
}

impl<'a> Deployed<'a> {
    fn find(view: &'a State, namespace: &'a Name, name: &'a Name) -> Result<Self, ApiError> {
        let services = view.stack_services(namespace, name.as_str()).filter(|job| !view.is_retiring(job));
        let jobs: Vec<_> = services.filter_map(|job| Some((&**job, &**job.spec()?))).collect();
        if jobs.is_empty() {
            let text = format!("there is no stack {namespace}/{name}: quorate compose ls lists the stacks");
            return Err(ApiError::new(Reason::ResourceNotFound, text));
        }
        // The run would take the new image for its commit's, and roll back one with the other.
        if view.source(namespace.as_str(), name.as_str()).and_then(source::running).is_some() {
            let text = format!(
                "the source of stack {namespace}/{name} is deploying a commit: repeat this afterwards"
            );
            return Err(ApiError::new(Reason::WrongState, text));
        }
        Ok(Self { view, namespace, name, jobs })
    }

    /// The canonical tags of the jobs that run these services, or of all jobs.
    fn tags_of(&self, services: &[String]) -> Result<BTreeSet<String>, ApiError> {
        let runs = |spec: &JobSpec, service: &String| {
            spec.labels.get(SERVICE_LABEL) == Some(service)
                || spec.name.as_str() == service
                || guests(spec).any(|(guest, _)| guest == service)
        };
        let specs = || self.jobs.iter().map(|(_, spec)| *spec);
        if let Some(unknown) = services.iter().find(|service| !specs().any(|spec| runs(spec, service))) {
            let text = format!("stack {}/{} has no service {unknown:.80?}", self.namespace, self.name);
            return Err(ApiError::new(Reason::ResourceNotFound, text));
        }
        let named = specs().filter(|spec| services.is_empty() || services.iter().any(|one| runs(spec, one)));
        Ok(named.flat_map(tags).collect())
    }

    /// The request that pulls `wanted` tags for the jobs that are `included`. A stack has one digest for each tag, so it
    /// covers every job that has one of them.
    fn pull(
        &self,
        wanted: &BTreeSet<String>,
        is_included: impl Fn(&JobSpec) -> bool,
    ) -> Result<Stack, ApiError> {
        let mut request = pb::StackSpec {
            namespace: self.namespace.to_string(),
            name: self.name.to_string(),
            no_deps: true,
            ..Default::default()
        };
        let mut stopped = BTreeSet::new();
        for &(job, stored) in &self.jobs {
            let own: BTreeSet<String> = tags(stored).collect();
            if own.is_disjoint(wanted) || !is_included(stored) {
                request.other_jobs.push(job.name.to_string());
                continue;
            }
            let mut spec = stored.clone();
            for container in spec.containers.values_mut() {
                if wanted.iter().any(|tag| container.has_tag(tag)) {
                    container.digest = None;
                }
            }
            // A pull covers a whole job, so one that has further tags gets the digests that the others find.
            let list =
                if own.is_subset(wanted) { &mut request.pull_jobs } else { &mut request.skip_pull_jobs };
            list.push(job.name.to_string());
            if is_held_by_user(self.view, job) {
                stopped.insert(job.name.clone());
            }
            request.jobs.push((&spec).into());
        }
        Ok(Stack { stopped, is_image_update: true, ..Stack::accept(Some(request), &BTreeMap::new())? })
    }
}

fn tags(spec: &JobSpec) -> impl Iterator<Item = String> {
    spec.containers.values().filter_map(|container| container.image_tag()).map(canonical_tag)
}
