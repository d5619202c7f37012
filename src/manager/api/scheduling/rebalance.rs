//! `PlanRebalance`, `ControlRebalance` and `ListRebalances`.

use std::cmp::Reverse;

use quorate_base::time::Timestamp;
use quorate_model::{JobId, JobKind, Name, SlotRole, TaskId};
use quorate_orchestrator::suggest_moves;
use quorate_state::{
    Receipt, Resource as _, State,
    pb::{Rebalance, RebalanceControl, RebalanceMove, RebalanceStatus, rollout_operation::Kind},
};
use quorate_wire::{
    api::{self as pb, namespace},
    common::timestamp,
    status::ApiError,
};

use super::{MAX_LISTED, task_move};
use crate::{
    api::{
        JobApi,
        common::{replayed, written},
        jobs::find,
    },
    core::Core,
    request::{name, request_hash_of},
};

/// The most rebalances that one request starts or lists.
const MAX_JOBS: usize = 5000;

/// The named job, or else the active services of one or all namespaces.
fn select(view: &State, space: &str, job: &str) -> Result<Vec<JobId>, ApiError> {
    if !job.is_empty() {
        return Ok(vec![find(view, &(namespace(space)?, name("job", job)?))?.id]);
    }
    let space: Option<Name> = (!space.is_empty()).then(|| namespace(space)).transpose()?;
    let active = view.jobs_by_name(space.as_ref(), None).filter(|job| job.status.wants_tasks());
    let services =
        active.filter(|job| job.spec().is_some_and(|spec| matches!(spec.kind, JobKind::Service { .. })));
    let mut jobs: Vec<JobId> = services.map(|job| job.id).collect();
    // The order in which the leader moves them.
    jobs.sort_unstable();
    Ok(jobs)
}

pub(super) async fn plan(
    core: &Core,
    request: pb::PlanRebalanceRequest,
) -> Result<pb::PlanRebalanceResponse, ApiError> {
    let view = core.view(request.read.as_ref()).await?;
    let jobs = select(&view, &request.namespace, &request.job)?;
    let suggestion = core.plans.compute(&view, None, move |view| suggest_moves(view, &jobs)).await?;
    let moves = suggestion
        .moves
        .into_iter()
        .filter_map(|one| task_move(&view, view.task(one.task)?, Some(one.to), one.gain));
    let skipped = suggestion.skipped.into_iter().take(MAX_LISTED).filter_map(|(id, reason)| {
        let job = view.job(id)?;
        Some(pb::SkippedJob {
            namespace: job.namespace.to_string(),
            job: job.name.to_string(),
            reason: reason.to_owned(),
        })
    });
    Ok(pb::PlanRebalanceResponse {
        meta: Some(core.meta(&view)),
        moves: moves.collect(),
        skipped: skipped.collect(),
        truncated: !suggestion.unfinished.is_empty(),
    })
}

impl JobApi {
    pub(super) async fn rebalance(
        &self,
        request: pb::ControlRebalanceRequest,
    ) -> Result<pb::ControlRebalanceResponse, ApiError> {
        let idempotency =
            request_hash_of(&request.request_id, || pb::fingerprint("ControlRebalance", &request))?;
        let idempotency = idempotency.filter(|_| !request.validate_only);
        let view = self.core.view(None).await?;
        let mut jobs = match replayed(&view, idempotency.as_ref()) {
            Some(_) => Vec::new(),
            None => select(&view, &request.namespace, &request.job)?,
        };
        if request.cancel {
            jobs.retain(|job| view.running_rebalance(*job).is_some());
        } else {
            jobs = self
                .core
                .plans
                .compute(&view, None, move |view| suggest_moves(view, &jobs).jobs(view))
                .await?;
            jobs.truncate(MAX_JOBS);
        }
        let control =
            RebalanceControl { jobs: jobs.iter().map(|job| job.0).collect(), cancel: request.cancel };
        let done = written::operation(
            &self.core,
            Kind::Rebalance(control).into(),
            idempotency,
            request.validate_only,
        )
        .await?;
        let jobs = if let Receipt::Changed { changed, .. } = done.receipt { changed } else { 0 };
        Ok(pb::ControlRebalanceResponse {
            meta: Some(self.core.meta(&done.view)),
            jobs,
            revision: done.revision,
        })
    }
}

pub(super) async fn list(
    core: &Core,
    request: pb::ListRebalancesRequest,
) -> Result<pb::ListRebalancesResponse, ApiError> {
    let view = core.view(request.read.as_ref()).await?;
    let jobs = select(&view, &request.namespace, &request.job)?;
    let mut records: Vec<_> = jobs.into_iter().filter_map(|job| view.rebalance(job)).collect();
    records.sort_by_key(|one| (one.status() != RebalanceStatus::Running, Reverse(one.updated_ms)));
    let rebalances = records.into_iter().take(MAX_JOBS).filter_map(|one| describe(&view, one)).collect();
    Ok(pb::ListRebalancesResponse { meta: Some(core.meta(&view)), rebalances })
}

fn describe(view: &State, record: &Rebalance) -> Option<pb::Rebalance> {
    let job = view.job(JobId(record.job))?;
    let status = match record.status() {
        RebalanceStatus::Unspecified => pb::RebalanceStatus::Unspecified,
        RebalanceStatus::Running => pb::RebalanceStatus::Running,
        RebalanceStatus::Complete => pb::RebalanceStatus::Complete,
        RebalanceStatus::Failed => pb::RebalanceStatus::Failed,
        RebalanceStatus::Cancelled => pb::RebalanceStatus::Cancelled,
    };
    let moves: Vec<_> = record.moves.iter().filter_map(|one| progress(view, one)).collect();
    let waits = status == pb::RebalanceStatus::Running && moves.is_empty();
    Some(pb::Rebalance {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        status: status.into(),
        reason: if waits {
            view.rebalance_obstacle(job).unwrap_or_default().to_owned()
        } else {
            record.reason.clone()
        },
        author: record.author.clone(),
        moved: view.completed_moves(record),
        moves,
        update_time: Some(timestamp(Timestamp::from_millis(record.updated_ms))),
        revision: view.stored(Rebalance::KIND, &record.key())?.changed.0,
    })
}

fn progress(view: &State, one: &RebalanceMove) -> Option<pb::TaskMove> {
    let old = view.task(TaskId(one.task)).filter(|old| old.holds_resources())?;
    let new = view.task(TaskId(one.replacement))?;
    let detail = match new.tracking.role {
        SlotRole::Primary => "stopping the old task",
        SlotRole::Surge if view.is_ready(new) => "ready, waiting for minHealthy",
        SlotRole::Surge => "starting",
        SlotRole::Retired | SlotRole::Displaced => return None,
    };
    task_move(view, old, new.node, detail.to_owned())
}
