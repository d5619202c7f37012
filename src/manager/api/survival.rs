//! `CheckStack`, `CheckCluster`, and the admission of jobs that set `survive: node-loss`.
//!
//! The leader runs a check, because only it can find out which managers respond and which nodes have an image. If the leader
//! fails, a follower reports what it knows.

use std::sync::Arc;

use quorate_model::{InvalidList, Job, JobSpec, explain::abbreviate, survival::NODE_LOSS};
use quorate_orchestrator::{
    promises::{
        admission::{self, Admission},
        cause, fatal_gaps, watch,
    },
    survival::{Inputs, Scope, fail_if_down, report, unrecorded_images},
};
use quorate_state::{
    Actor, Command, ErrorKind, Rejection, State,
    access::Permission,
    pb::{BrokenPromise, ImageOperation, PromiseChanges, stack_operation::Action},
    promise,
};
use quorate_wire::{
    api::{
        self as pb, SurvivalGap, SurvivalReport, namespace,
        scheduling_service_client::SchedulingServiceClient, stack_service_client::StackServiceClient,
    },
    status::{ApiError, Reason},
};
use tonic::Request;
use tracing::debug;

use super::{JobApi, common::apply_to};
use crate::{access, core::Core, relay::Lookups, request::name, stack_reports};

pub(super) async fn check_stack(
    api: &JobApi,
    request: Request<pb::CheckStackRequest>,
) -> Result<pb::CheckStackResponse, ApiError> {
    let core = &api.core;
    let body = request.get_ref().clone();
    let namespace = namespace(&body.namespace)?;
    let stack = name("name", &body.name)?;
    let view = core.view(body.read.as_ref()).await?;
    if view.stack_services(&namespace, stack.as_str()).next().is_none() {
        let text = format!("there is no stack {namespace}/{stack}: see quorate compose ls");
        return Err(Rejection::new(ErrorKind::NotFound, text).into());
    }
    let forward =
        |channel, request| async move { StackServiceClient::new(channel).check_stack(request).await };
    if let Some(response) = Box::pin(api.router.ask_leader(request, forward)).await {
        return Ok(response);
    }
    let images = unrecorded_images(&view, Scope::Stack { namespace: &namespace, name: stack.as_str() });
    let inputs =
        Inputs { found_images: api.relays.find_images(&view, &images).await, ..core.survival_inputs(&view) };
    // The leader's own watch knows only the recorded images, and would take back a verdict that rests on others.
    let broken =
        promise::broken_by_stack(&view, namespace.as_str(), stack.as_str()).filter(|_| images.is_empty());
    let own_core = core.clone();
    let work = move |view: &State| {
        check(&own_core, view, &inputs, Scope::Stack { namespace: &namespace, name: stack.as_str() })
    };
    let report = core.plans.check(&view, work).await?;
    if let Some(broken) = broken.filter(|_| watch::holds(&report)) {
        Box::pin(end_record(core, broken.clone())).await;
    }
    Ok(pb::CheckStackResponse { meta: Some(core.meta(&view)), report: Some(report) })
}

/// Does what the leader's watch would do some seconds later, so that the status is not degraded after a check has passed.
async fn end_record(core: &Core, broken: BrokenPromise) {
    let leadership = core.node.leadership().borrow().clone();
    if !leadership.me {
        return;
    }
    let command = Action::RecordPromises(PromiseChanges { broken: Vec::new(), ended: vec![broken] }).into();
    let actor = Actor::Manager(core.name.clone());
    if let Err(error) = core.proposer.submit_fenced(actor, leadership.term, command).await {
        debug!(%error, "cannot record that a promise holds again");
    }
}

pub(super) async fn check_cluster(
    api: &JobApi,
    request: Request<pb::CheckClusterRequest>,
) -> Result<pb::CheckClusterResponse, ApiError> {
    let core = &api.core;
    let body = request.get_ref().clone();
    let only = if body.namespace.is_empty() { None } else { Some(namespace(&body.namespace)?) };
    let view = core.view(body.read.as_ref()).await?;
    // The work runs outside the call, where every permission is granted.
    let grants = access::grants();
    let includes = move |job: &Job| {
        only.as_ref().is_none_or(|only| *only == job.namespace)
            && grants.allows(Permission::ReadJob, Some(job.namespace.as_str()))
    };
    let forward =
        |channel, request| async move { SchedulingServiceClient::new(channel).check_cluster(request).await };
    if let Some(response) = Box::pin(api.router.ask_leader(request, forward)).await {
        return Ok(response);
    }
    let images = unrecorded_images(&view, Scope::Jobs { includes: &includes, zones: true });
    let inputs =
        Inputs { found_images: api.relays.find_images(&view, &images).await, ..core.survival_inputs(&view) };
    let own_core = core.clone();
    let work =
        move |view: &State| check(&own_core, view, &inputs, Scope::Jobs { includes: &includes, zones: true });
    let report = Some(core.plans.check(&view, work).await?);
    Ok(pb::CheckClusterResponse { meta: Some(core.meta(&view)), report })
}

fn check(core: &Core, view: &State, inputs: &Inputs, scope: Scope<'_>) -> SurvivalReport {
    let mut report = report(view, inputs, scope);
    fail_if_down(&mut report, view, scope, |namespace, name| {
        stack_reports::one(core, view, namespace, name, 0)
    });
    report
}

impl JobApi {
    /// Judges a change to `specs`, which are one job or belong to one stack. `None` if that makes no promise `after` it.
    pub(super) async fn judge_promise(
        &self,
        before: &State,
        mut after: State,
        specs: &[JobSpec],
        images: &ImageOperation,
    ) -> Result<Option<Admission>, ApiError> {
        let job = specs.first().and_then(|spec| after.job_named(&spec.namespace, &spec.name));
        let promising = job.filter(|job| after.with_stack_jobs(job).into_iter().any(promise::is_made_by));
        let Some(spec) = promising.and_then(|job| job.spec()).cloned() else { return Ok(None) };
        // What the nodes know is recorded only together with the jobs, but decides where those can run.
        let paths = specs.iter().flat_map(|spec| spec.device_paths()).map(str::to_owned).collect();
        let devices = self.relays.find_devices(before, paths).await;
        for command in [devices.into(), images.clone().into()] {
            apply_to(&mut after, self.core.clock.now(), command)?;
        }
        let inputs = self.core.survival_inputs(before);
        let namespace = spec.namespace.clone();
        let work = move |before: &State| {
            admission::judge(before, &after, &inputs, &spec.namespace, &promise::subject(&spec))
        };
        self.core.plans.compute(before, Some(&namespace), work).await.map(Some)
    }

    /// The forecast for a job that makes the promise.
    ///
    /// # Errors
    /// `PROMISE_UNMET`
    pub(super) async fn admit_promise(
        &self,
        view: &State,
        spec: &JobSpec,
        lookups: &Lookups,
    ) -> Result<Option<SurvivalReport>, ApiError> {
        if !spec.survives_node_loss() {
            return Ok(None);
        }
        let mut after = view.clone();
        let command = Command::ApplyJob { spec: Arc::new(spec.clone()), expect: None };
        apply_to(&mut after, self.core.clock.now(), command)?;
        let images = ImageOperation { put_platforms: lookups.platforms.clone(), ..Default::default() };
        let judged = self.judge_promise(view, after, std::slice::from_ref(spec), &images).await?;
        judged
            .map(|judged| admit(judged, &format!("job {}", spec.name), |_| "survive".to_owned()))
            .transpose()
    }
}

/// The forecast, unless the change introduces a gap. `path` locates a gap in the request.
pub(super) fn admit(
    Admission { forecast, introduced }: Admission,
    subject: &str,
    path: impl Fn(&SurvivalGap) -> String,
) -> Result<SurvivalReport, ApiError> {
    if introduced.is_empty() {
        return Ok(forecast);
    }
    let mut violations = InvalidList::default();
    for gap in &introduced {
        violations.push(path(gap), describe(&forecast, gap));
    }
    let text = format!("{subject} cannot keep the promise of survive: node-loss, so nothing was changed");
    Err(ApiError { violations, ..ApiError::new(Reason::PromiseUnmet, text) })
}

/// Says that a change is applied although its promise does not hold.
pub(super) fn warning(forecast: &SurvivalReport) -> Option<String> {
    fatal_gaps(forecast)
        .next()
        .map(|gap| format!("the promise does not hold yet: {}", describe(forecast, gap)))
}

/// A gap of the whole cluster concerns every service that promises.
fn describe(forecast: &SurvivalReport, gap: &SurvivalGap) -> String {
    let promising = forecast.services.iter().filter(|one| one.survive == NODE_LOSS);
    let services = match gap.service.as_str() {
        "" => abbreviate(&Vec::from_iter(promising.map(|one| one.service.clone()))),
        service => service.to_owned(),
    };
    format!("{services} would not survive {}; {}", cause(gap), gap.remedy)
}
