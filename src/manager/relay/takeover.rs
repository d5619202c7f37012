//! Passes a step of a takeover to its node, and streams the node's reports.

use std::{convert::Infallible, time::Duration};

use quorate_base::tasks::TaskKind;
use quorate_model::{ContainerSpec, JobSpec, Node};
use quorate_wire::{
    agent::{CopyProgress, PullPurpose, TakeoverOrder, relay_order::Order, relay_request::Body},
    api::{self as pb, stack_service_client::StackServiceClient},
    common::TakeoverStatus,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use super::{
    Relays,
    copies::{Copies, Progress},
    forward::{StreamKind, interrupted},
    local_images::task_of_one,
    pull::Upcoming,
};
use crate::{
    access,
    request::output::{Output, ResponseStream},
};

/// How long a client may not read.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

type Responses = Output<pb::TakeOverStackResponse>;

/// A step that the leader has checked.
pub(crate) struct Step {
    pub(crate) node: Node,
    pub(crate) order: TakeoverOrder,
    /// The jobs whose images the node must have when the step ends.
    pub(crate) jobs: Vec<JobSpec>,
}

impl Relays {
    /// Serves `TakeOverStack`. `check` runs on the leader.
    pub(crate) async fn take_over<F: Future<Output = Result<Step, ApiError>>>(
        &self,
        request: Request<pb::TakeOverStackRequest>,
        check: impl FnOnce(pb::TakeOverStackRequest) -> F,
    ) -> Result<Response<ResponseStream<pb::TakeOverStackResponse>>, Status> {
        if let Some(leader) = self.router.leader(&request).await? {
            let request = self.router.forwarded(request.into_inner());
            let call = async |channel| StackServiceClient::new(channel).take_over_stack(request).await;
            return Box::pin(leader.stream(StreamKind::Transfer, call)).await;
        }
        let leading = self.on_duty().await?;
        let permit = self.permit()?;
        self.router.audit_start().await?;
        let step = check(request.into_inner()).await?;
        let copies = self.copies();
        let call = access::current();
        let (mut output, responses) = Output::or_else(STALL_TIMEOUT, || interrupted("leadership was lost"));
        leading.group.spawn(TaskKind::best_effort("takeover"), async move {
            let outcome = Box::pin(run(&copies, step, &mut output)).await;
            if let Some(call) = &call {
                call.finish(outcome.as_ref().map(|status| status.phase().as_str_name().to_owned()));
            }
            output.end(outcome.err());
            drop(permit);
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(responses))
    }
}

async fn run(copies: &Copies, step: Step, output: &mut Responses) -> Result<TakeoverStatus, ApiError> {
    let Step { node, order, jobs } = step;
    let mut link = copies.open(node.name.as_str(), Order::Takeover(order)).await?;
    let status = loop {
        let Some(Body::Takeover(status)) = link.hear().await? else {
            return Err(ApiError::new(
                Reason::AgentUnreachable,
                format!("node {} has stopped reporting", node.name),
            ));
        };
        if !status.is_busy() {
            break status;
        }
        send(output, pb::TakeOverStackResponse { status: Some(status), ..Default::default() }).await?;
    };
    let report = pb::TakeOverStackResponse { status: Some(status.clone()), ..Default::default() };
    for (image, task) in images(&jobs).into_iter().filter(|_| status.error.is_empty()) {
        send(output, pb::TakeOverStackResponse { fetching: image.clone(), ..report.clone() }).await?;
        let progress = Progress::new(CopyProgress::default());
        let pulled = tokio::select! {
            pulled = Box::pin(copies.pull(&node, &task, PullPurpose::Run, &progress)) => pulled?,
            () = output.closed() => return Err(client_left()),
        };
        if let Some(failure) = pulled.pull_failure {
            let message = format!("node {} cannot get image {image}: {}", node.name, failure.reason);
            return Err(ApiError::new(Reason::TransferFailed, message));
        }
    }
    send(output, pb::TakeOverStackResponse { done: true, ..report }).await?;
    Ok(status)
}

/// For each image, a task that needs nothing but that. The rest of a task may not exist before the stack is applied.
fn images(jobs: &[JobSpec]) -> Vec<(String, Upcoming)> {
    let mut images = Vec::new();
    for spec in jobs {
        for container in spec.containers.values() {
            let Some(image) = container.image.clone() else { continue };
            let mut bare = ContainerSpec {
                image: Some(image.clone()),
                digest: container.digest.clone(),
                pull: container.pull,
                ..ContainerSpec::default()
            };
            bare.options.image_pull.clone_from(&container.options.image_pull);
            bare.options.engine.get_or_insert_default().platform = container.platform().to_owned();
            images.push((image, task_of_one(spec, bare)));
        }
    }
    images
}

async fn send(output: &mut Responses, message: pb::TakeOverStackResponse) -> Result<(), ApiError> {
    output.send(message).await.map_err(|_| client_left())
}

fn client_left() -> ApiError {
    interrupted("the client closed the stream before its end")
}
