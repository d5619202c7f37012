//! The calls that record an operation on a stack, and the wait for its end.

pub(super) mod anonymous_volumes;
mod authorization;
mod describe;
mod follow_up;
mod requests;

use std::{ops::RangeInclusive, time::Duration};

use futures::FutureExt as _;
use prost::Message as _;
use quorate_orchestrator::stack::{self, Refusal};
use quorate_state::{Receipt, Rejection, State, pb::intent_operation::Action, stack_intent::IntentState};
use quorate_wire::{
    api::{self as pb, namespace},
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use self::requests::OperationRequest;
pub(super) use self::{
    describe::{recorded_at, unfinished},
    follow_up::{FollowUp, follow_up},
};
use crate::{
    access::principal,
    api::{
        JobApi,
        common::{apply_to, replayed},
    },
    core::{Core, proposer::WriteError, scans},
    request::{name, request_hash_of, span},
};

const WAITS: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(600);
/// How often a request is planned while the jobs of its stack keep changing.
const MAX_ATTEMPTS: u32 = 8;

/// Records an operation on the leader, and waits for it here, so that the wait survives an election.
pub(super) async fn serve<R: OperationRequest>(
    api: &JobApi,
    mut request: Request<R>,
) -> Result<Response<R::Response>, Status> {
    let core = &api.core;
    let wait = request.get_mut().take_wait()?;
    let mut response = api.router.write(request, |body| record(api, body).boxed(), R::forward).await?;
    let running =
        R::operation(response.get_ref()).filter(|one| one.state() == IntentState::Running && !wait.is_zero());
    if let Some(pb::StackOperation { namespace, stack, id, revision, .. }) = running.cloned() {
        let id = id.parse().unwrap_or_default();
        let has_ended = |view: &State| {
            let is_running =
                view.intent(&namespace, &stack, id).is_some_and(|one| one.state() == IntentState::Running);
            // A follower may not have the record yet.
            view.applied().index.0 >= revision && !is_running
        };
        let view = view_when(core, wait, &has_ended).await;
        if let Some(intent) = view.intent(&namespace, &stack, id) {
            *response.get_mut() =
                R::respond(core.meta(&view), describe::operation(&view, intent, core.clock.now()));
        }
    }
    Ok(response)
}

async fn record<R: OperationRequest>(api: &JobApi, body: R) -> Result<R::Response, ApiError> {
    let core = &api.core;
    let subject = body.subject()?;
    let idempotency = request_hash_of(body.request_id(), || pb::fingerprint(R::METHOD, &body))?;
    let idempotency = idempotency.filter(|_| !subject.validate_only);
    let respond = |view: &State, receipt: &Receipt| -> Result<R::Response, ApiError> {
        let id = if let Receipt::Resource { version, .. } = receipt { *version } else { 0 };
        let intent =
            view.intent(subject.namespace.as_str(), subject.stack.as_str(), id).ok_or_else(not_retained)?;
        let operation = if subject.validate_only {
            describe::validated(view, intent)
        } else {
            describe::operation(view, intent, core.clock.now())
        };
        Ok(R::respond(core.meta(view), operation))
    };
    for _ in 0..MAX_ATTEMPTS {
        let mut view = core.view(None).await?;
        // Before planning, because the first attempt may have removed the services that the request names.
        if let Some(earlier) = replayed(&view, idempotency.as_ref()) {
            return respond(&view, &earlier?.answer.clone()?);
        }
        let plan = || {
            stack::plan(&view, &body.resolve(&view, &subject)?).map_err(|refusal| subject.refused(refusal))
        };
        let planned = scans::LISTINGS.run(scans::is_large(&view), plan).await?;
        planned.intent.iter().try_for_each(|intent| authorization::check(api, &view, intent))?;
        let bytes = planned.encoded_len();
        let command = Action::Record(planned).into();
        if subject.validate_only {
            let receipt = apply_to(&mut view, core.clock.now(), command)?;
            return respond(&view, &receipt);
        }
        match core.proposer.submit(principal(), idempotency.clone(), command, bytes).await {
            Ok(committed) => return respond(&core.node.view(), &committed.receipt),
            // A job was edited after the view was taken.
            Err(WriteError::Rejected(Rejection::Gone { .. })) => {}
            Err(error) => return Err(core.write_failed(error)),
        }
    }
    let text =
        format!("the jobs of stack {} keep changing, so nothing was done: repeat the request", subject.stack);
    Err(subject.refused(Refusal::WrongState(text)))
}

pub(super) async fn get(
    core: &Core,
    request: pb::GetStackOperationRequest,
) -> Result<pb::GetStackOperationResponse, ApiError> {
    let namespace = namespace(&request.namespace)?;
    let stack = name("name", &request.name)?;
    let wait = span("wait", request.wait.map(|wait| (wait.seconds, wait.nanos)), &WAITS)?.unwrap_or_default();
    let id = {
        let view = core.view(request.read.as_ref()).await?;
        let ids = view.intents_of(namespace.as_str(), stack.as_str()).map(|intent| intent.id);
        ids.filter(|id| request.id.is_empty() || id.to_string() == request.id)
            .max()
            .ok_or_else(not_retained)?
    };
    let has_news = |view: &State| {
        view.intent(namespace.as_str(), stack.as_str(), id).is_none_or(|intent| {
            let has_changed =
                request.after_revision > 0 && describe::revision(view, intent) > request.after_revision;
            has_changed || intent.state() != IntentState::Running
        })
    };
    let view = view_when(core, wait, &has_news).await;
    let intent = view.intent(namespace.as_str(), stack.as_str(), id).ok_or_else(not_retained)?;
    let describe = || describe::operation(&view, intent, core.clock.now());
    let operation = Some(scans::LISTINGS.run(scans::is_large(&view), describe).await);
    Ok(pb::GetStackOperationResponse { meta: Some(core.meta(&view)), operation })
}

/// The first view that satisfies `is_done`, or the latest after `wait` or just before the caller's deadline.
async fn view_when(core: &Core, wait: Duration, is_done: &(dyn Fn(&State) -> bool + Sync)) -> State {
    let mut applied = core.node.applied();
    let done = async { while !is_done(&core.node.view()) && applied.changed().await.is_ok() {} };
    let _late = tokio::time::timeout(core.at_most(wait), done).await;
    core.node.view()
}

fn not_retained() -> ApiError {
    ApiError::new(Reason::ResourceNotFound, "the stack has no such operation: only its latest ones are kept")
}
