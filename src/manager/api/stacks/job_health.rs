//! `ListJobHealth`. Any manager serves it from its own view.

use std::cmp::Reverse;

use quorate_model::{Job, JobStatus};
use quorate_orchestrator::conditions::Report;
use quorate_state::State;
use quorate_wire::{
    api::{self as pb, StackHealth, namespace},
    status::ApiError,
};

use crate::{
    api::common::conditions::shown,
    core::{Core, scans},
    request::name,
    stack_reports,
};

const MAX_JOBS: usize = 1000;

pub(super) async fn list(
    core: &Core,
    request: pb::ListJobHealthRequest,
) -> Result<pb::ListJobHealthResponse, ApiError> {
    let namespace = (!request.namespace.is_empty()).then(|| namespace(&request.namespace)).transpose()?;
    let name = (!request.name.is_empty()).then(|| name("name", &request.name)).transpose()?;
    let view = core.view(request.read.as_ref()).await?;
    let is_listed = |job: &&Job| {
        let is_asked_for = namespace.as_ref().is_none_or(|namespace| job.namespace == *namespace)
            && name.as_ref().is_none_or(|name| job.name == *name);
        is_asked_for && matches!(job.status, JobStatus::Active | JobStatus::Failed)
    };
    let judge_all = || {
        let jobs = view.jobs().map(AsRef::as_ref).filter(is_listed);
        jobs.filter_map(|job| unless_healthy(core, &view, job)).collect::<Vec<_>>()
    };
    let mut jobs = scans::LISTINGS.run(stack_reports::are_large(&view), judge_all).await;
    jobs.sort_by_key(|job| {
        Reverse((job.health() == StackHealth::Down, job.health() == StackHealth::Degraded))
    });
    let omitted_jobs = u32::try_from(jobs.len().saturating_sub(MAX_JOBS)).unwrap_or(u32::MAX);
    jobs.truncate(MAX_JOBS);
    let meta = Some(core.meta(&view));
    scans::release(view);
    Ok(pb::ListJobHealthResponse { meta, jobs, omitted_jobs })
}

fn unless_healthy(core: &Core, view: &State, job: &Job) -> Option<pb::JobHealth> {
    let Report { status, conditions } = stack_reports::of_job(core, view, job);
    let service = status.services.iter().find(|service| service.container.is_empty())?;
    let worst = conditions.into_iter().next().map(|condition| shown(job.namespace.as_str(), condition));
    let (reason, message) =
        worst.map_or_else(|| (service.reason.clone(), String::new()), |one| (one.reason, one.message));
    (status.health() != StackHealth::Healthy).then(|| pb::JobHealth {
        namespace: job.namespace.to_string(),
        name: job.name.to_string(),
        health: status.health,
        verdict: service.verdict,
        reason,
        message,
    })
}
