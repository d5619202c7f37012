//! `GetStack` and `ListStacks`. Any manager serves them from its own view.

use std::time::Duration;

use quorate_model::{Invalid, Name};
use quorate_orchestrator::conditions::Report;
use quorate_state::{ErrorKind, Rejection, State, access::Permission};
use quorate_wire::{
    api::{self as pb, ByteBudget, Page, namespace, stack_service_client::StackServiceClient},
    status::ApiError,
};
use tonic::{Request, Response, Status};

use super::operations;
use crate::{
    access,
    api::common::conditions::shown,
    core::{Core, routing::Router, scans},
    request::{MAX_RESPONSE_BYTES, invalid, name},
    stack_reports,
};

const MAX_CONDITIONS: usize = 100;
const MAX_LISTED_CONDITIONS: usize = 3;
const MAX_WAIT: Duration = Duration::from_secs(30);
/// Verdicts also change with time alone, as when a task has stayed up for long enough.
const TICK: Duration = Duration::from_millis(200);
/// The shortest pause between two derivations for one caller.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// The pause as a multiple of the last derivation's time, so that waiting for a huge stack takes a fraction of a core.
const PAUSE_FACTOR: u32 = 4;

pub(super) async fn get(core: &Core, request: pb::GetStackRequest) -> Result<pb::GetStackResponse, ApiError> {
    let namespace = namespace(&request.namespace)?;
    let stack = name("name", &request.name)?;
    let wait = Duration::try_from(request.wait.unwrap_or_default())
        .map_err(|_| invalid(Invalid::new("wait", "must not be negative")))?;
    let deadline = core.clock.monotonic().saturating_add(wait.min(MAX_WAIT));
    let mut applied = core.node.applied();
    let mut view = core.view(request.read.as_ref()).await?;
    loop {
        let began = core.clock.monotonic();
        let is_large = stack_reports::is_large(&view, &namespace, stack.as_str());
        let derive = || respond(core, &view, &namespace, stack.as_str(), request.since_revision);
        let response = scans::LISTINGS.run(is_large, derive).await?;
        scans::release(view);
        let now = core.clock.monotonic();
        let left = deadline.since(now);
        if response.etag != request.known_etag || left.is_zero() {
            return Ok(response);
        }
        core.clock.sleep((now.since(began) * PAUSE_FACTOR).max(MIN_PAUSE).min(left)).await;
        tokio::select! {
            Ok(()) = applied.changed() => {}
            () = core.clock.sleep(TICK.min(left)) => {}
        }
        // Later views are newer than the first, so they need no further barrier.
        view = core.node.view();
    }
}

fn respond(
    core: &Core,
    view: &State,
    namespace: &Name,
    stack: &str,
    since_revision: u64,
) -> Result<pb::GetStackResponse, ApiError> {
    let Some(report) = stack_reports::one(core, view, namespace, stack, since_revision) else {
        let text = format!("there is no stack {namespace}/{stack}: see quorate compose ls");
        return Err(Rejection::new(ErrorKind::NotFound, text).into());
    };
    let mut status = with_conditions(report, MAX_CONDITIONS);
    if !access::allows(Permission::ReadTask, Some(namespace.as_str())) {
        status.services.iter_mut().for_each(hide_tasks);
    }
    let mut budget = ByteBudget::default();
    let fitting = status.services.iter().take_while(|service| budget.admit(*service)).count();
    status.omitted_services = truncate(&mut status.services, fitting);
    status.operations = operations::unfinished(view, namespace, stack, core.clock.now());
    status.operations.retain(|operation| budget.admit(operation));
    let etag = format!("{:016x}", pb::fingerprint("GetStack", &status));
    Ok(pb::GetStackResponse { meta: Some(core.meta(view)), stack: Some(status), etag })
}

pub(super) async fn list(
    core: &Core,
    router: &Router,
    request: Request<pb::ListStacksRequest>,
) -> Result<Response<pb::ListStacksResponse>, Status> {
    let asked = request.get_ref();
    let page = Page::of(&["stacks", asked.namespace.as_str()], asked.page_size, &asked.page_token)?;
    if let Some(owner) = router.page_owner(&request, &page)? {
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .list_stacks(request)
                .await
        };
        return router.forward_page(&owner, request.into_inner(), forward).await;
    }
    let filter = if asked.namespace.is_empty() { None } else { Some(namespace(&asked.namespace)?) };
    let after: Option<(Name, String)> = page.key(|key| {
        let (namespace, stack) = key.split_once('/')?;
        Some((namespace.parse().ok()?, stack.to_owned()))
    })?;
    let pages = router.pages();
    let view = pages.view(&page, asked.read.as_ref()).await?;
    let cut = || {
        let rest: Vec<_> = view.stack_names(filter.as_ref(), after).collect();
        let show = |(namespace, stack): &(Name, String)| {
            let report = stack_reports::one(core, &view, namespace, stack, 0)?;
            let mut status = with_conditions(report, MAX_LISTED_CONDITIONS);
            status.omitted_services = truncate(&mut status.services, 0);
            Some(status)
        };
        pages.cut(&view, rest.iter(), &page, |(namespace, stack)| format!("{namespace}/{stack}"), show)
    };
    let (stacks, next_page_token) = scans::LISTINGS.run(stack_reports::are_large(&view), cut).await;
    Ok(Response::new(pb::ListStacksResponse { meta: Some(core.meta(&view)), stacks, next_page_token }))
}

fn with_conditions(Report { mut status, mut conditions }: Report, limit: usize) -> pb::StackStatus {
    status.omitted_conditions = truncate(&mut conditions, limit);
    status.conditions = conditions.into_iter().map(|one| shown(&status.namespace, one)).collect();
    status
}

/// Returns the number of items that were removed.
fn truncate<T>(items: &mut Vec<T>, limit: usize) -> u32 {
    let omitted = items.len().saturating_sub(limit);
    items.truncate(limit);
    u32::try_from(omitted).unwrap_or(u32::MAX)
}

/// The explanations quote tasks and the output of their health checks.
fn hide_tasks(service: &mut pb::StackServiceStatus) {
    service.message.clone_from(&service.status);
    service.task.clear();
    for text in [&mut service.remedy, &mut service.start_error].into_iter().filter(|text| !text.is_empty()) {
        *text = format!("the details need the permission {}", Permission::ReadTask);
    }
}
