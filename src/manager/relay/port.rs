//! `ForwardPort`.

use std::convert::Infallible;

use futures::stream;
use prost::Message as _;
use quorate_base::tasks::TaskKind;
use quorate_model::Invalid;
use quorate_state::State;
use quorate_wire::{
    agent::{PortOrder, relay_order::Order, relay_request, relay_response},
    api::{self as pb, forward_port_request, forward_port_response, task_service_client::TaskServiceClient},
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    Placed, Relays, STALL_TIMEOUT,
    forward::{StreamKind, first_message},
    node_permit, overloaded, running,
};
use crate::{
    access,
    agents::dispatcher::relay::{Link, Listener, Speaker},
    request::{
        invalid,
        output::{Output, ResponseStream},
    },
};

/// The bytes that the task has sent, or an error. `None` if the client has disconnected.
type Outcome = Option<Result<u64, ApiError>>;

impl Relays {
    /// Carries one TCP connection to a port of a task, through the leader.
    pub(crate) async fn forward_port(
        &self,
        request: Request<Streaming<pb::ForwardPortRequest>>,
    ) -> Result<Response<ResponseStream<pb::ForwardPortResponse>>, Status> {
        let leader = self.router.leader(&request).await?;
        let mut inbound = request.into_inner();
        let Some(forward_port_request::Body::Start(start)) = first_message(&mut inbound).await?.body else {
            return Err(invalid(Invalid::new("body", "the first message must be a start message")).into());
        };
        if !(1..=u32::from(u16::MAX)).contains(&start.port) {
            return Err(invalid(Invalid::new("start.port", "must be from 1 to 65535")).into());
        }
        match leader {
            Some(leader) => {
                let first = pb::ForwardPortRequest { body: Some(forward_port_request::Body::Start(start)) };
                let request = self.router.forwarded(self.forward_input(first, inbound));
                let call = async |channel| TaskServiceClient::new(channel).forward_port(request).await;
                leader.stream(StreamKind::Connection, call).await
            }
            None => Ok(Response::new(self.connect_port(start, inbound).await?)),
        }
    }

    async fn connect_port(
        &self,
        start: pb::ForwardPortStart,
        inbound: Streaming<pb::ForwardPortRequest>,
    ) -> Result<ResponseStream<pb::ForwardPortResponse>, ApiError> {
        let leading = self.on_duty().await?;
        let (placed, meta) = {
            let view = self.core.view(None).await?;
            (reachable(&view, &start.task)?, Some(self.core.meta(&view)))
        };
        let opened =
            pb::ForwardPortOpened { meta, task: placed.task.id.to_string(), node: placed.name.to_string() };
        let opened = pb::ForwardPortResponse { body: Some(forward_port_response::Body::Opened(opened)) };
        if start.validate_only {
            return Ok(Box::pin(stream::iter([Ok(opened)])));
        }
        let caller = access::caller_key();
        let what = "forwarded connections";
        let permit =
            self.connections.acquire(caller.clone()).map_err(|limit| overloaded(limit.describe(what)))?;
        let on_node = node_permit(&self.node_connections, caller.as_deref(), &placed.name, what)?;
        self.router.audit_start().await?;
        let call = access::current();
        let order = Order::Port(PortOrder { task_id: placed.task.id.0, port: start.port });
        let link = self.dispatcher.open_relay(placed.node, &placed.name, order).await?;
        let (mut output, responses) = Output::new(STALL_TIMEOUT);
        leading.group.spawn(TaskKind::best_effort("forwarded connection"), async move {
            if let Some(outcome) = relay_connection(link, inbound, &mut output, opened).await {
                if let Some(call) = call {
                    call.finish(outcome.as_ref().map(|bytes| format!("{bytes} bytes from the task")));
                }
                output.end(outcome.err());
            }
            drop((permit, on_node));
            Ok::<(), Infallible>(())
        });
        Ok(responses)
    }
}

/// The task that `text` names, if it has ports of its own.
fn reachable(view: &State, text: &str) -> Result<Placed, ApiError> {
    let placed = running(view, text)?;
    let task = placed.task.id;
    if view.spec_of(&placed.task).is_none_or(|spec| spec.shares_node_network()) {
        let text = format!(
            "task {task} shares the network of node {}, so its ports cannot be distinguished from the node's: connect to the \
             node directly or over SSH",
            placed.name
        );
        return Err(ApiError::new(Reason::WrongState, text).with("task", task));
    }
    // The slot may have a newer task than the one that was authorized.
    let start = pb::ForwardPortStart { task: task.to_string(), ..Default::default() };
    let request = pb::ForwardPortRequest { body: Some(forward_port_request::Body::Start(start)) };
    access::authorize_step(view, "TaskService/ForwardPort", request.encode_to_vec(), "")?;
    Ok(placed)
}

async fn relay_connection(
    link: Link,
    inbound: Streaming<pb::ForwardPortRequest>,
    output: &mut Output<pb::ForwardPortResponse>,
    opened: pb::ForwardPortResponse,
) -> Outcome {
    let (speaker, listener) = link.split();
    tokio::select! {
        outcome = relay_output(listener, output, opened) => outcome,
        () = relay_input(&speaker, inbound) => None,
    }
}

async fn relay_output(
    mut listener: Listener,
    output: &mut Output<pb::ForwardPortResponse>,
    opened: pb::ForwardPortResponse,
) -> Outcome {
    use quorate_wire::common::tunnel_frame::Body as Frame;
    let mut bytes = 0;
    loop {
        let received = tokio::select! {
            received = listener.hear() => received,
            () = output.closed() => return None,
        };
        let response = match received {
            Ok(Some(relay_request::Body::Started(_))) => opened.clone(),
            Ok(Some(relay_request::Body::Tunnel(frame))) => {
                if let Some(Frame::Data(data)) = &frame.body {
                    bytes += data.len() as u64;
                }
                pb::ForwardPortResponse { body: Some(forward_port_response::Body::Frame(frame)) }
            }
            Ok(Some(_)) => continue,
            Ok(None) => return Some(Ok(bytes)),
            Err(error) => return Some(Err(error)),
        };
        output.send(response).await.ok()?;
    }
}

/// Returns when the client disconnects, but not when it has sent everything.
async fn relay_input(speaker: &Speaker, mut inbound: Streaming<pb::ForwardPortRequest>) {
    loop {
        match inbound.message().await {
            Ok(Some(pb::ForwardPortRequest { body: Some(forward_port_request::Body::Frame(frame)) })) => {
                // The agent's response says why it has stopped reading.
                speaker.say(relay_response::Body::Tunnel(frame)).await;
            }
            Ok(Some(_)) => {}
            Ok(None) => return std::future::pending().await,
            Err(_) => return,
        }
    }
}
