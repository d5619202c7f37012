//! Validates each kind of request, and converts it for the planner.

use std::time::Duration;

use futures::{FutureExt as _, future::BoxFuture};
use quorate_model::{
    Invalid, Name,
    control::{KILL, MAX_GRACE},
};
use quorate_orchestrator::stack::{self, Deletions, Refusal, Verb};
use quorate_state::{State, pb::IntentAction};
use quorate_wire::{
    api::{self as pb, namespace, stack_service_client::StackServiceClient},
    common::ResponseMeta,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, transport::Channel};

use super::{WAITS, anonymous_volumes};
use crate::{
    api::{stacks::removal, volumes::deletions},
    relay::signal_name,
    request::{
        invalid,
        leader::{LeaderRequest, writes},
        name, span,
    },
};

/// More names than any stack has services.
const MAX_SERVICES: usize = 10_000;

/// The fields that all requests share.
pub(in crate::api::stacks) struct Subject {
    pub(super) namespace: Name,
    pub(super) stack: Name,
    pub(super) validate_only: bool,
}

impl Subject {
    pub(super) fn refused(&self, refusal: Refusal) -> ApiError {
        let Self { namespace, stack, .. } = self;
        match refusal {
            Refusal::UnknownService(service) => removal::unknown_service(namespace, stack, service),
            Refusal::NotDeployed => ApiError::new(
                Reason::JobNotFound,
                format!("stack {namespace}/{stack} has no deployed services"),
            ),
            Refusal::Invalid(why) => ApiError::new(Reason::ArgumentInvalid, why),
            Refusal::WrongState(why) => ApiError::new(Reason::WrongState, why),
        }
    }

    fn request(
        &self,
        services: &[String],
        grace: Option<(i64, i32)>,
        verb: Verb,
    ) -> Result<stack::Request, ApiError> {
        if services.len() > MAX_SERVICES {
            return Err(invalid(Invalid::new("services", format!("at most {MAX_SERVICES} can be named"))));
        }
        let grace_ms = span("grace", grace, &(Duration::ZERO..=MAX_GRACE))?
            .and_then(|grace| u64::try_from(grace.as_millis()).ok());
        let namespace = self.namespace.clone();
        Ok(stack::Request {
            namespace,
            stack: self.stack.clone(),
            services: services.to_vec(),
            grace_ms,
            verb,
        })
    }

    /// Adds the stack's volumes whose data an earlier request has left on a node that is up, so that this one waits too.
    fn with_unerased(&self, view: &State, mut volumes: Vec<String>) -> Vec<String> {
        let namespace = self.namespace.as_str();
        let earlier = deletions::list(view, namespace, |volume| volume.stack == self.stack.as_str());
        let pending = earlier.into_iter().filter(|deletion| !deletion.erasing_nodes.is_empty());
        // A new volume of the same name is deleted only if the request covers it.
        volumes.extend(
            pending.map(|deletion| deletion.name).filter(|name| view.volume(namespace, name).is_none()),
        );
        volumes
    }
}

/// A request that records an operation.
pub(in crate::api::stacks) trait OperationRequest:
    LeaderRequest + Clone + prost::Message + 'static
{
    type Response: Send + Sync + 'static;
    const METHOD: &'static str;

    fn subject(&self) -> Result<Subject, ApiError>;
    /// Removes `wait`, which is no part of the write.
    fn take_wait(&mut self) -> Result<Duration, ApiError>;
    fn resolve(&self, view: &State, subject: &Subject) -> Result<stack::Request, ApiError>;
    fn forward(
        channel: Channel,
        request: Request<Self>,
    ) -> BoxFuture<'static, Result<Response<Self::Response>, Status>>;
    fn respond(meta: ResponseMeta, operation: pb::StackOperation) -> Self::Response;
    fn operation(response: &Self::Response) -> Option<&pb::StackOperation>;
}

/// Implements [`OperationRequest`]. The function of the method's name resolves the request.
macro_rules! operations {
    ($($method:ident($request:ident) -> $response:ident;)+) => {$(
        writes!($request);

        impl OperationRequest for pb::$request {
            type Response = pb::$response;
            const METHOD: &'static str = stringify!($method);

            fn subject(&self) -> Result<Subject, ApiError> {
                let stack = name("name", &self.name)?;
                Ok(Subject { namespace: namespace(&self.namespace)?, stack, validate_only: self.validate_only })
            }

            fn take_wait(&mut self) -> Result<Duration, ApiError> {
                let sent = self.wait.take().map(|wait| (wait.seconds, wait.nanos));
                span("wait", sent, &WAITS).map(Option::unwrap_or_default)
            }

            fn resolve(&self, view: &State, subject: &Subject) -> Result<stack::Request, ApiError> {
                $method(self, view, subject)
            }

            fn forward(
                channel: Channel,
                request: Request<Self>,
            ) -> BoxFuture<'static, Result<Response<Self::Response>, Status>> {
                async move { StackServiceClient::new(channel).$method(request).await }.boxed()
            }

            fn respond(meta: ResponseMeta, operation: pb::StackOperation) -> Self::Response {
                pb::$response { meta: Some(meta), operation: Some(operation) }
            }

            fn operation(response: &Self::Response) -> Option<&pb::StackOperation> {
                response.operation.as_ref()
            }
        }
    )+};
}

operations! {
    stop_stack(StopStackRequest) -> StopStackResponse;
    start_stack(StartStackRequest) -> StartStackResponse;
    restart_stack(RestartStackRequest) -> RestartStackResponse;
    kill_stack(KillStackRequest) -> KillStackResponse;
    scale_stack(ScaleStackRequest) -> ScaleStackResponse;
    pause_stack(PauseStackRequest) -> PauseStackResponse;
    unpause_stack(UnpauseStackRequest) -> UnpauseStackResponse;
    cancel_stack(CancelStackRequest) -> CancelStackResponse;
    remove_stack(RemoveStackRequest) -> RemoveStackResponse;
    remove_stack_services(RemoveStackServicesRequest) -> RemoveStackServicesResponse;
}

type Resolved = Result<stack::Request, ApiError>;

fn stop_stack(sent: &pb::StopStackRequest, _: &State, subject: &Subject) -> Resolved {
    subject.request(&sent.services, sent.grace.map(|grace| (grace.seconds, grace.nanos)), Verb::Stop)
}

fn start_stack(sent: &pb::StartStackRequest, _: &State, subject: &Subject) -> Resolved {
    subject.request(&sent.services, None, Verb::Start { no_deps: sent.no_deps })
}

fn restart_stack(sent: &pb::RestartStackRequest, _: &State, subject: &Subject) -> Resolved {
    let grace = sent.grace.map(|grace| (grace.seconds, grace.nanos));
    subject.request(&sent.services, grace, Verb::Restart { no_deps: sent.no_deps })
}

fn kill_stack(sent: &pb::KillStackRequest, _: &State, subject: &Subject) -> Resolved {
    let signal = if sent.signal.is_empty() { KILL.to_owned() } else { signal_name("signal", &sent.signal)? };
    subject.request(&sent.services, None, Verb::Kill { signal })
}

fn scale_stack(sent: &pb::ScaleStackRequest, _: &State, subject: &Subject) -> Resolved {
    if !(1..=MAX_SERVICES).contains(&sent.replicas.len()) {
        return Err(invalid(Invalid::new(
            "replicas",
            format!("give the counts of 1 to {MAX_SERVICES} services"),
        )));
    }
    subject.request(&[], None, Verb::Scale { replicas: sent.replicas.clone(), no_deps: sent.no_deps })
}

fn pause_stack(sent: &pb::PauseStackRequest, _: &State, subject: &Subject) -> Resolved {
    subject.request(&sent.services, None, Verb::Pause)
}

fn unpause_stack(sent: &pb::UnpauseStackRequest, _: &State, subject: &Subject) -> Resolved {
    subject.request(&sent.services, None, Verb::Unpause)
}

fn cancel_stack(_: &pb::CancelStackRequest, _: &State, subject: &Subject) -> Resolved {
    subject.request(&[], None, Verb::Cancel)
}

fn remove_stack(sent: &pb::RemoveStackRequest, view: &State, subject: &Subject) -> Resolved {
    let Subject { namespace, stack, .. } = subject;
    let checked =
        subject.request(&sent.services, sent.grace.map(|grace| (grace.seconds, grace.nanos)), Verb::Stop)?;
    let services = stack::without_guests(view, namespace, stack.as_str(), &sent.services);
    let request = pb::PlanStackRemovalRequest {
        stack: stack.to_string(),
        services: services.map_err(|refusal| subject.refused(refusal))?,
        volumes: sent.volumes,
        directories: sent.directories,
        ..Default::default()
    };
    let pb::PlanStackRemovalResponse { waves, secrets, configs, networks, mut volumes, .. } =
        removal::decide(view, namespace, stack, &request)?;
    if sent.volumes || sent.directories {
        volumes = subject.with_unerased(view, volumes);
    }
    let waves = waves.into_iter().map(|wave| wave.jobs).collect();
    Ok(stack::Request {
        verb: Verb::Down { waves, deletions: Deletions { secrets, configs, networks, volumes } },
        ..checked
    })
}

fn remove_stack_services(sent: &pb::RemoveStackServicesRequest, view: &State, subject: &Subject) -> Resolved {
    let verb = |volumes| Verb::Remove { stop: sent.stop, require_stopped: sent.require_stopped, volumes };
    let request = subject.request(&sent.services, None, verb(Vec::new()))?;
    if !sent.volumes {
        return Ok(request);
    }
    // Only the plan tells which of the services are removed.
    let planned = stack::plan(view, &request).map_err(|refusal| subject.refused(refusal))?;
    let purges = planned
        .intent
        .iter()
        .flat_map(|intent| &intent.steps)
        .filter(|step| step.action() == IntentAction::Purge);
    let jobs: Vec<Name> = purges.filter_map(|step| step.name.parse().ok()).collect();
    let volumes = anonymous_volumes::of_jobs(view, &subject.namespace, &subject.stack, &jobs);
    Ok(stack::Request { verb: verb(subject.with_unerased(view, volumes)), ..request })
}
