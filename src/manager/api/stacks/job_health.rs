//! `ListJobHealth`. Any manager serves it from its own view.

use std::cmp::Reverse;

use quorate_model::{Job, JobStatus};
use quorate_orchestrator::conditions::{Report, verdict_on_job};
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
    let named =
        namespace.as_ref().zip(name.as_ref()).and_then(|(namespace, name)| view.job_named(namespace, name));
    let is_listed = |job: &&Job| {
        let is_asked_for = namespace.as_ref().is_none_or(|namespace| job.namespace == *namespace)
            && name.as_ref().is_none_or(|name| job.name == *name);
        is_asked_for && matches!(job.status, JobStatus::Active | JobStatus::Failed)
    };
    let judge_all = || {
        let candidates = if named.is_some() { Vec::from_iter(named) } else { view.jobs().collect() };
        let jobs = candidates.into_iter().map(AsRef::as_ref).filter(is_listed);
        let jobs: Vec<_> = jobs.filter_map(|job| unless_healthy(core, &view, job)).collect();
        (jobs, named.and_then(|job| verdict_on_job(&view, job, request.since_revision, core.clock.now())))
    };
    let is_large =
        named.map_or_else(|| stack_reports::are_large(&view), |job| scans::are_large(&view, [job.id]));
    let (mut jobs, status) = scans::LISTINGS.run(is_large, judge_all).await;
    jobs.sort_by_key(|job| {
        Reverse((job.health() == StackHealth::Down, job.health() == StackHealth::Degraded))
    });
    let omitted_jobs = u32::try_from(jobs.len().saturating_sub(MAX_JOBS)).unwrap_or(u32::MAX);
    jobs.truncate(MAX_JOBS);
    let meta = Some(core.meta(&view));
    scans::release(view);
    Ok(pb::ListJobHealthResponse { meta, jobs, omitted_jobs, status })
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
