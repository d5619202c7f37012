//! `ListStackRevisions` and `GetStackRevision`.

use quorate_base::Timestamp;
use quorate_model::{JobSpec, Name, proto::timestamp};
use quorate_state::{
    State,
    pb::{StackJob, StackRevision},
    stack::{decode_spec, was_healthy},
};
use quorate_wire::{
    api::{self as pb, StackRevisionCause as Cause},
    status::{ApiError, Reason},
};

use super::{input::Stack, sources};
use crate::{core::Core, request};

pub(super) async fn list(
    core: &Core,
    request: pb::ListStackRevisionsRequest,
) -> Result<pb::ListStackRevisionsResponse, ApiError> {
    let namespace = pb::namespace(&request.namespace)?;
    let name = request::name("name", &request.name)?;
    let view = core.view(request.read.as_ref()).await?;
    check_stack(&view, &namespace, &name)?;
    let newest_first = view.stack_revisions(&namespace, name.as_str()).rev();
    let revisions = newest_first.map(|revision| summary(&view, &namespace, revision)).collect();
    Ok(pb::ListStackRevisionsResponse { meta: Some(core.meta(&view)), revisions })
}

pub(super) async fn get(
    core: &Core,
    request: pb::GetStackRevisionRequest,
) -> Result<pb::GetStackRevisionResponse, ApiError> {
    let namespace = pb::namespace(&request.namespace)?;
    let name = request::name("name", &request.name)?;
    let view = core.view(request.read.as_ref()).await?;
    let found = find(&view, &namespace, &name, request.number)?;
    let sources = if request.include_sources { Some(sources::open(core, &view, found).await?) } else { None };
    let revision = pb::StackRevision {
        jobs: found.jobs.iter().map(job).collect::<Result<_, _>>()?,
        secrets: found.secrets.clone(),
        configs: found.configs.clone(),
        ..summary(&view, &namespace, found)
    };
    Ok(pb::GetStackRevisionResponse { meta: Some(core.meta(&view)), revision: Some(revision), sources })
}

/// Checks that the stack exists.
fn check_stack(view: &State, namespace: &Name, name: &Name) -> Result<(), ApiError> {
    if view.stack_jobs(namespace, name.as_str()).next().is_none() {
        let text = format!("there is no stack {namespace}/{name}: quorate compose ls lists the stacks");
        return Err(ApiError::new(Reason::ResourceNotFound, text));
    }
    Ok(())
}

/// A revision by its number, or the newest for 0.
pub(super) fn find<'a>(
    view: &'a State,
    namespace: &Name,
    name: &Name,
    number: u32,
) -> Result<&'a StackRevision, ApiError> {
    check_stack(view, namespace, name)?;
    let all = || view.stack_revisions(namespace, name.as_str());
    all().rfind(|revision| number == 0 || revision.number == number).ok_or_else(|| {
        let kept: Vec<String> = all().map(|revision| revision.number.to_string()).collect();
        let text = if kept.is_empty() {
            format!("stack {namespace}/{name} has no revisions: its jobs were not deployed with quorate compose up")
        } else {
            format!("stack {namespace}/{name} has no revision {number}: its history has {}", kept.join(", "))
        };
        ApiError::new(Reason::ResourceNotFound, text)
    })
}

/// Checks that the revision on which a request is based, if any, is the stack's newest.
pub(super) fn check_base(view: &State, stack: &Stack) -> Result<(), ApiError> {
    let Stack { namespace, name, rest, .. } = stack;
    let Some(base) = rest.base_revision else { return Ok(()) };
    let newest = view.stack_revision(namespace, name.as_str());
    let number = newest.map_or(0, |newest| newest.number);
    if number == base {
        return Ok(());
    }
    let author = newest.map_or("", |newest| newest.author.as_str());
    let why = match (number, base) {
        (0, _) => format!("no longer has revision {base}, because it was removed: deploy it as a new stack"),
        (_, 0) => {
            format!("exists already, as revision {number} by {author}: edit it, or choose another name")
        }
        _ => format!(
            "is at revision {number}, which {author} deployed, and not at {base}: repeat the edit on that revision"
        ),
    };
    let error = ApiError::new(Reason::EtagMismatch, format!("stack {namespace}/{name} {why}"));
    Err(error.with("revision", number.to_string()).with("author", author))
}

pub(super) fn spec_of(job: &StackJob) -> Result<JobSpec, ApiError> {
    decode_spec(job).ok_or_else(|| {
        ApiError::new(Reason::Internal, format!("the stored spec of job {} is malformed", job.name))
    })
}

fn summary(view: &State, namespace: &Name, revision: &StackRevision) -> pb::StackRevision {
    let cause = match revision.restores {
        _ if revision.adopted => Cause::Adoption,
        0 => Cause::Apply,
        _ => Cause::Rollback,
    };
    pb::StackRevision {
        number: revision.number,
        author: revision.author.clone(),
        create_time: Some(timestamp(Timestamp::from_millis(revision.created_ms))),
        cause: cause.into(),
        restores: revision.restores,
        current: view
            .stack_revision(namespace, &revision.stack)
            .is_some_and(|newest| newest.number == revision.number),
        healthy: was_healthy(view, revision),
        has_sources: sources::readable(view, revision).is_some(),
        changed_jobs: revision.changed_jobs.clone(),
        commit: revision.commit.clone(),
        ..Default::default()
    }
}

fn job(recorded: &StackJob) -> Result<pb::StackRevisionJob, ApiError> {
    let spec = spec_of(recorded)?;
    let with_image = spec.containers.values().filter(|container| container.image.is_some());
    Ok(pb::StackRevisionJob {
        name: recorded.name.clone(),
        version: recorded.version,
        images: with_image.map(|container| container.pinned_image()).collect(),
        files: spec.project_files().map(|files| (files.source.clone(), files.version.clone())).collect(),
    })
}
